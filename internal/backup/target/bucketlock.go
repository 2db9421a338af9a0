package target

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/minio/minio-go/v7"

	"scstore"
)

// maxSkew is how far S3 lets the clock of a client differ from its own.
const maxSkew = 15 * time.Minute

var errMayNotDeleteVersions = scstore.Hint(fmt.Errorf("the server refuses to delete a version of an object, and shows no lock on it: %w", scstore.ErrDenied),
	"allow the credentials s3:DeleteObjectVersion, and with Object Lock also s3:GetObjectRetention")

// Lock is that of Store. An object that was stored without a lock may have the bucket's default retention in governance
// mode. Servers change that to compliance mode only for a request that bypasses governance, which takes a further right.
func (b *bucket) Lock(ctx context.Context, o Object, until time.Time) error {
	return request(ctx, func() error {
		options := minio.PutObjectRetentionOptions{Mode: new(minio.Compliance), RetainUntilDate: new(until.UTC()), VersionID: o.Version}
		refusal := b.client.PutObjectRetention(ctx, b.name, b.prefix+o.Name, options)
		if refusal == nil {
			return nil
		}
		mode, present, err := b.client.GetObjectRetention(ctx, b.name, b.prefix+o.Name, o.Version)
		switch {
		case err != nil || present == nil:
			return refusal
		case *mode == minio.Governance:
			if present.After(until) {
				options.RetainUntilDate = present
			}
			options.GovernanceBypass = true
			return b.client.PutObjectRetention(ctx, b.name, b.prefix+o.Name, options)
		case present.Before(until):
			return refusal
		}
		return nil
	})
}

// checkLocked returns an error unless a retention or a legal hold explains why a version could not be deleted.
func (b *bucket) checkLocked(ctx context.Context, o Object) error {
	var until *time.Time
	err := request(ctx, func() (err error) {
		_, until, err = b.client.GetObjectRetention(ctx, b.name, b.prefix+o.Name, o.Version)
		return err
	})
	if errors.Is(err, scstore.ErrUnreachable) || ctx.Err() != nil {
		return err
	} else if err == nil && until != nil && time.Until(*until) > -maxSkew {
		return nil
	}
	hold, err := b.client.GetObjectLegalHold(ctx, b.name, b.prefix+o.Name, minio.GetObjectLegalHoldOptions{VersionID: o.Version})
	if err == nil && *hold == minio.LegalHoldEnabled {
		return nil
	}
	return errMayNotDeleteVersions
}
