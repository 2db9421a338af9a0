package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/tls"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"scstore"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"scstore/internal/base/retry"
)

const (
	s3Scheme = "s3://"

	// The client repeats a request, such as one page of a listing, a few times by itself. After that the whole call
	// is repeated with longer pauses.
	clientAttempts = 3
	shortPatience  = 5 * time.Second
	longPatience   = 2 * time.Minute
	firstPause     = 200 * time.Millisecond
	longestPause   = 10 * time.Second
)

type patientKey struct{}

// Patient returns a context for requests in the middle of long work. They outlast a longer failure of the server.
func Patient(ctx context.Context) context.Context { return context.WithValue(ctx, patientKey{}, true) }

// bucket is a Store at an S3 server.
type bucket struct {
	client       *minio.Client
	transport    transport
	name, prefix string
	versions     bool
}

func openBucket(c Config, m *Meter) (*bucket, error) {
	name, prefix, _ := strings.Cut(strings.TrimPrefix(c.URL, s3Scheme), "/")
	if err := s3utils.CheckValidBucketName(name); err != nil || strings.Contains(name, ":") {
		return nil, scstore.Hint(fmt.Errorf("the name of the bucket: %w", scstore.ErrInvalid), "give the bucket and its server separately: scstore backup target add NAME s3://BUCKET/PREFIX --endpoint URL")
	}
	endpoint, err := url.Parse(c.Endpoint)
	if err != nil || endpoint.Scheme != "https" && endpoint.Scheme != "http" || endpoint.Scheme+"://"+endpoint.Host != strings.TrimSuffix(c.Endpoint, "/") {
		return nil, scstore.Hint(fmt.Errorf("a bucket needs the address of its server, without a path: %w", scstore.ErrInvalid), "give the server's URL: scstore backup target add NAME s3://BUCKET --endpoint https://s3.example.com")
	} else if c.AccessKey == "" || c.SecretKey == "" {
		return nil, scstore.Hint(fmt.Errorf("a bucket needs an access key and a secret key: %w", scstore.ErrInvalid), "run scstore backup target add with --credentials-file FILE, or with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY set")
	}
	b := &bucket{name: name, prefix: strings.TrimLeft(path.Clean("/"+prefix)+"/", "/"), versions: c.Versions}
	if b.transport, err = newTransport(c, m); err != nil {
		return nil, err
	}
	if b.client, err = minio.New(endpoint.Host, &minio.Options{
		Creds: credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""), Secure: endpoint.Scheme == "https", Region: c.Region, Transport: b.transport, MaxRetries: clientAttempts,
	}); err != nil {
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	b.client.SetS3EnableDualstack(false)
	return b, nil
}

// repeat makes a call until it succeeds, is refused, or has failed for too long.
func repeat(ctx context.Context, call func() error) error {
	patience := shortPatience
	if ctx.Value(patientKey{}) != nil {
		patience = longPatience
	}
	var since time.Time
	for failures := 1; ; failures++ {
		err := explainAnswer(call())
		if ctx.Err() != nil { // the client then ends a listing without an error (I2)
			return context.Cause(ctx)
		}
		if since = cmp.Or(since, time.Now()); !errors.Is(err, scstore.ErrUnreachable) || time.Since(since) > patience {
			return err
		}
		select {
		case <-time.After(retry.Delay(firstPause, longestPause, failures)):
		case <-ctx.Done():
		}
	}
}

// explainAnswer gives an error of the client its sentinel.
func explainAnswer(err error) error {
	answer, answered := errors.AsType[minio.ErrorResponse](err)
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // the URL is long, and says nothing new
	}
	sentinel := scstore.ErrInvalid
	switch {
	case err == nil, errors.Is(err, errManyObjects):
		return err
	case untrusted:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrDenied), "give the server's certificate authority: run scstore backup target add (or set) with --ca-file FILE")
	case !answered:
		return fmt.Errorf("%w: %w", err, scstore.ErrUnreachable)
	case answer.Code == minio.NoSuchKey, answer.Code == minio.NoSuchVersion:
		sentinel = scstore.ErrNotFound
	case answer.StatusCode == http.StatusInsufficientStorage, answer.Code == "QuotaExceeded":
		sentinel = scstore.ErrNoSpace
	case mayPass(answer.StatusCode), slices.Contains([]string{"RequestTimeout", "InternalError", "SlowDown", "BadDigest"}, answer.Code):
		sentinel = scstore.ErrUnreachable
	case answer.StatusCode == http.StatusForbidden, answer.StatusCode == http.StatusUnauthorized, answer.Code == minio.AccessDenied:
		sentinel = scstore.ErrDenied
	}
	return fmt.Errorf("the server answers %.60q (%.200q): %w", answer.Code, answer.Message, sentinel)
}

// Put is that of Store. It uses neither multipart uploads nor chunked signatures, which some providers refuse.
func (b *bucket) Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error {
	o, sum := minio.PutObjectOptions{DisableContentSha256: true}, md5.Sum(content) // Object Lock requires this checksum
	if !lockedUntil.IsZero() {
		o.Mode, o.RetainUntilDate = minio.Compliance, lockedUntil.UTC()
	}
	return repeat(ctx, func() error {
		_, err := minio.Core{Client: b.client}.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(content), int64(len(content)), base64.StdEncoding.EncodeToString(sum[:]), "", o)
		return err
	})
}

// Get is that of Store.
func (b *bucket) Get(ctx context.Context, o Object, offset, length int64) (content []byte, err error) {
	options := minio.GetObjectOptions{VersionID: o.Version}
	if err := options.SetRange(offset, offset+length-1); err != nil {
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	err = repeat(ctx, func() error {
		body, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+o.Name, options)
		if content = nil; minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
			return nil
		} else if err != nil {
			return err
		}
		received := bytes.NewBuffer(make([]byte, 0, min(info.Size, length)+bytes.MinRead))
		_, err = received.ReadFrom(io.LimitReader(body, length))
		content = received.Bytes()
		return errors.Join(err, body.Close())
	})
	return content, err
}

// List is that of Store.
func (b *bucket) List(ctx context.Context, prefix string) ([]Object, error) {
	return b.list(ctx, prefix, false)
}

// Folders is that of Store.
func (b *bucket) Folders(ctx context.Context, folder string) (names []string, err error) {
	list, err := b.list(ctx, folder, true)
	for _, o := range list {
		names = append(names, path.Base(o.Name))
	}
	return names, err
}

func (b *bucket) list(ctx context.Context, prefix string, folders bool) (list []Object, err error) {
	err = repeat(ctx, func() error {
		list = nil
		for info := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: b.prefix + prefix, WithVersions: b.versions, FetchOwner: new(false)}) {
			switch {
			case info.Err != nil:
				return info.Err
			case len(list) == MaxListed:
				return errManyObjects
			case !info.IsDeleteMarker && strings.HasSuffix(info.Key, "/") == folders:
				list = append(list, Object{strings.TrimPrefix(info.Key, b.prefix), info.VersionID, info.Size, info.LastModified})
			}
		}
		return nil
	})
	return list, err
}

// Remove is that of Store.
func (b *bucket) Remove(ctx context.Context, objects []Object) (locked []Object, err error) {
	const mostInOneRequest = 1000
	for some := range slices.Chunk(objects, mostInOneRequest) {
		var refused []Object
		if err := repeat(ctx, func() (err error) {
			refused, err = b.removeBatch(ctx, some)
			return err
		}); err != nil {
			return nil, err
		}
		locked = append(locked, refused...)
	}
	return locked, nil
}

func (b *bucket) removeBatch(ctx context.Context, objects []Object) (locked []Object, err error) {
	queue := make(chan minio.ObjectInfo, len(objects))
	for _, o := range objects {
		queue <- minio.ObjectInfo{Key: b.prefix + o.Name, VersionID: o.Version}
	}
	close(queue)
	for failed := range b.client.RemoveObjects(ctx, b.name, queue, minio.RemoveObjectsOptions{}) {
		switch answer := minio.ToErrorResponse(failed.Err); {
		case answer.Code == minio.NoSuchKey:
		case b.versions && answer.StatusCode == 0 && (answer.Code == minio.AccessDenied || answer.Code == "InvalidRequest"): // about this object alone
			locked = append(locked, Object{Name: strings.TrimPrefix(failed.ObjectName, b.prefix), Version: failed.VersionID})
		default:
			err = cmp.Or(err, failed.Err)
		}
	}
	return locked, err
}

// Lock is that of Store.
func (b *bucket) Lock(ctx context.Context, o Object, until time.Time) error {
	return repeat(ctx, func() error {
		options := minio.PutObjectRetentionOptions{Mode: new(minio.Compliance), RetainUntilDate: new(until.UTC()), VersionID: o.Version}
		refusal := b.client.PutObjectRetention(ctx, b.name, b.prefix+o.Name, options)
		if refusal == nil {
			return nil
		}
		mode, present, err := b.client.GetObjectRetention(ctx, b.name, b.prefix+o.Name, o.Version)
		if err == nil && *mode == minio.Compliance && present != nil && !present.Before(until) {
			return nil
		}
		return refusal
	})
}

// CanLock is that of Store. Servers without Object Lock refuse the question in many ways.
func (b *bucket) CanLock(ctx context.Context) (yes bool, err error) {
	err = repeat(ctx, func() error {
		state, _, _, _, err := b.client.GetObjectLockConfig(ctx, b.name)
		if _, otherDocument := errors.AsType[xml.UnmarshalError](err); otherDocument {
			return nil
		}
		yes = state == "Enabled"
		return err
	})
	if errors.Is(err, scstore.ErrUnreachable) || ctx.Err() != nil {
		return false, err
	}
	return yes, nil
}

// Close is that of Store.
func (b *bucket) Close() { b.transport.CloseIdleConnections() }
