package target

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"scstore"
)

// amazonGlobal is the endpoint that stands for all of Amazon's regions.
const amazonGlobal = "s3.amazonaws.com"

// Inspect is that of Store.
func (b *bucket) Inspect(ctx context.Context) (t Traits, err error) {
	if err := b.checkAddress(ctx); err != nil {
		return t, err
	}
	if err := askSetting(ctx, func() error {
		state, _, count, unit, err := b.client.GetObjectLockConfig(ctx, b.name)
		t.CanLock = state == "Enabled"
		t.DefaultRetention = retentionOf(count, unit)
		return err
	}); err != nil {
		return t, err
	}
	err = askSetting(ctx, func() error {
		config, err := b.client.GetBucketVersioning(ctx, b.name)
		t.Versions = t.CanLock || config.Enabled() || config.Suspended()
		return err
	})
	return t, err
}

// askSetting makes a request for a setting of the bucket. Servers without that setting refuse the question in many ways,
// so only a server that does not answer is an error.
func askSetting(ctx context.Context, call func() error) error {
	err := request(ctx, func() error {
		err := call()
		if _, otherDocument := errors.AsType[xml.UnmarshalError](err); otherDocument {
			return nil
		}
		return err
	})
	if errors.Is(err, scstore.ErrUnreachable) || ctx.Err() != nil {
		return err
	}
	return nil
}

func retentionOf(count *uint, unit *minio.ValidityUnit) time.Duration {
	const day, year = 24 * time.Hour, 365 * 24 * time.Hour
	switch {
	case count == nil || unit == nil:
		return 0
	case *unit == minio.Years:
		return time.Duration(*count) * year
	}
	return time.Duration(*count) * day
}

// checkAddress returns an error if the client would contact another host than the endpoint (I3). For Amazon it derives the
// host from the region by a table of its own. Signing a URL shows the result without a request.
func (b *bucket) checkAddress(ctx context.Context) error {
	endpoint := b.client.EndpointURL()
	if !s3utils.IsAmazonEndpoint(*endpoint) || endpoint.Hostname() == amazonGlobal {
		return nil
	}
	signed, err := b.client.PresignedGetObject(ctx, b.name, "object", time.Minute, nil)
	if err != nil { // without a region it has asked the server
		return explainAnswer(err)
	}
	host := strings.TrimPrefix(signed.Hostname(), b.name+".")
	if host == endpoint.Hostname() {
		return nil
	}
	return scstore.Hint(fmt.Errorf("for this region the S3 client would contact %s instead of the endpoint: %w", host, scstore.ErrInvalid),
		"give the endpoint of the bucket's region in the form https://s3.REGION.amazonaws.com, and no other region; if it has that form, this release does not know the region yet")
}
