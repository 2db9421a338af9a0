package target

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"scstore"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	s3Scheme = "s3://"

	// The client repeats a request, such as one page of a listing, a few times by itself. After that the whole call
	// is repeated with longer pauses.
	clientAttempts = 3
)

// bucket is a Store at an S3 server.
type bucket struct {
	client       *minio.Client
	transport    transport
	name, prefix string
	versioning   versioning

	accessKey, secretKey string
}

var errInvisibleCharacter = scstore.Hint(
	fmt.Errorf("its access key, secret key or region has a control character or another invisible one: %w", scstore.ErrInvalid),
	"copy the keys from the provider again")

func isInvisible(r rune) bool { return !unicode.IsPrint(r) }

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
	} else if strings.ContainsFunc(c.AccessKey+c.SecretKey+c.Region, isInvisible) {
		return nil, errInvisibleCharacter
	}
	b := &bucket{name: name, prefix: strings.TrimLeft(path.Clean("/"+prefix)+"/", "/"), accessKey: c.AccessKey, secretKey: c.SecretKey}
	b.versioning.known = c.Versions
	if b.transport, err = newTransport(c, m); err != nil {
		return nil, err
	}
	if b.client, err = minio.New(endpoint.Host, &minio.Options{
		Creds: credentials.NewStaticV4(c.AccessKey, c.SecretKey, ""), Secure: endpoint.Scheme == "https", Region: c.Region, Transport: b.transport, MaxRetries: clientAttempts,
	}); err != nil {
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	b.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	return b, nil
}

// request makes a call of the client until it succeeds, is refused, or has failed for too long.
func request(ctx context.Context, call func() error) error {
	return repeat(ctx, func() error { return explainAnswer(call()) })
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
	case err == nil, errors.Is(err, errManyObjects), errors.Is(err, errNoVersionListing):
		return err
	case untrusted:
		return scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrDenied), "give the server's certificate authority: run scstore backup target add (or set) with --ca-file FILE")
	case !answered:
		return fmt.Errorf("%w: %w", err, scstore.ErrUnreachable)
	case answer.Code == minio.NoSuchKey, answer.Code == minio.NoSuchVersion:
		sentinel = scstore.ErrNotFound
	case answer.StatusCode == http.StatusInsufficientStorage, strings.Contains(answer.Code, "QuotaExceeded"):
		sentinel = errFull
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
	return request(ctx, func() error {
		info, err := minio.Core{Client: b.client}.PutObject(ctx, b.name, b.prefix+name, bytes.NewReader(content), int64(len(content)), base64.StdEncoding.EncodeToString(sum[:]), "", o)
		b.versioning.notice(info.VersionID)
		return err
	})
}

// Get is that of Store.
func (b *bucket) Get(ctx context.Context, o Object, offset, length int64) (content []byte, err error) {
	options := minio.GetObjectOptions{VersionID: o.Version}
	if err := options.SetRange(offset, offset+length-1); err != nil {
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrInvalid)
	}
	err = request(ctx, func() error {
		body, info, _, err := minio.Core{Client: b.client}.GetObject(ctx, b.name, b.prefix+o.Name, options)
		if content = nil; minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
			return nil
		} else if err != nil {
			return err
		}
		b.versioning.notice(info.VersionID)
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

// list falls back to the current objects if the versions cannot be listed, because a restore needs no more. A server that has
// not answered for as long as the caller waits gets only one more request.
func (b *bucket) list(ctx context.Context, prefix string, folders bool) (list []Object, err error) {
	collect := func(each func(context.Context, string, func(Object) error) error) error {
		list = nil
		return explainAnswer(each(ctx, b.prefix+prefix, func(o Object) error {
			if len(list) == MaxListed {
				return errManyObjects
			} else if strings.HasSuffix(o.Name, "/") == folders {
				o.Name = strings.TrimPrefix(o.Name, b.prefix)
				list = append(list, o)
			}
			return nil
		}))
	}
	var failure error
	if b.versioning.worthListing() {
		failure = repeat(ctx, func() error { return collect(b.eachVersion) })
		if failure == nil || ctx.Err() != nil || errors.Is(failure, errManyObjects) {
			_ = b.versioning.learn(nil) // nothing is lacking then
			return list, failure
		}
	}
	if errors.Is(failure, scstore.ErrUnreachable) {
		if err = collect(b.eachCurrent); err == nil {
			err = context.Cause(ctx)
		}
	} else {
		err = repeat(ctx, func() error { return collect(b.eachCurrent) })
	}
	if err != nil {
		return nil, err
	} else if failure != nil {
		why := b.versioning.learn(failure)
		for i := range list {
			list[i].withoutVersions = why
		}
	}
	return list, nil
}

// eachCurrent is eachVersion for the current objects.
func (b *bucket) eachCurrent(ctx context.Context, prefix string, found func(Object) error) error {
	for info := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: prefix, FetchOwner: new(false)}) {
		if info.Err != nil {
			return info.Err
		} else if err := found(Object{Name: info.Key, Bytes: info.Size, Modified: info.LastModified}); err != nil {
			return err
		}
	}
	return nil
}

// Shortfall is that of Store.
func (b *bucket) Shortfall() error { return b.versioning.shortfall() }

// Remove is that of Store.
func (b *bucket) Remove(ctx context.Context, objects []Object) (locked []Object, err error) {
	const mostInOneRequest = 1000
	for _, o := range objects {
		if o.withoutVersions != nil {
			return nil, fmt.Errorf("nothing would be freed: %w", o.withoutVersions)
		}
	}
	for some := range slices.Chunk(objects, mostInOneRequest) {
		var refused []Object
		if err := request(ctx, func() (err error) {
			refused, err = b.removeBatch(ctx, some)
			return err
		}); err != nil {
			return nil, err
		}
		locked = append(locked, refused...)
	}
	if len(locked) == 0 {
		return nil, nil
	}
	// Servers refuse a locked version with the same code as a missing right. The oldest is the least likely to be locked.
	return locked, b.checkLocked(ctx, slices.MinFunc(locked, func(x, y Object) int { return x.Modified.Compare(y.Modified) }))
}

// removeBatch returns the versions that the server has refused to delete.
func (b *bucket) removeBatch(ctx context.Context, objects []Object) (refused []Object, err error) {
	queue := make(chan minio.ObjectInfo, len(objects))
	for _, o := range objects {
		queue <- minio.ObjectInfo{Key: b.prefix + o.Name, VersionID: o.Version}
	}
	close(queue)
	for failed := range b.client.RemoveObjects(ctx, b.name, queue, minio.RemoveObjectsOptions{}) {
		code := minio.ToErrorResponse(failed.Err).Code
		i := slices.IndexFunc(objects, func(o Object) bool {
			return b.prefix+o.Name == failed.ObjectName && cmp.Or(failed.VersionID, o.Version) == o.Version
		})
		switch {
		case code == minio.NoSuchKey:
		case i >= 0 && objects[i].Version != "" && slices.Contains([]string{minio.AccessDenied, "InvalidRequest", "RetentionPolicyNotMet"}, code):
			refused = append(refused, objects[i])
		default:
			err = cmp.Or(err, failed.Err)
		}
	}
	return refused, err
}

// Close is that of Store.
func (b *bucket) Close() { b.transport.closeIdleConnections() }
