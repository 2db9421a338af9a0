package target

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"

	"scstore"
)

// versioning is what a bucket has shown of its versions. Versioning can be switched on at any time, and credentials need
// not have the right to ask for it. So a version id in any answer is a reason to list versions. Some servers send such ids
// without keeping versions, and refuse that listing as not implemented. It is safe for concurrent use.
type versioning struct {
	known         bool // by the configuration
	seen, missing atomic.Bool
	failure       atomic.Pointer[error] // of the last listing of versions
}

func (v *versioning) notice(id string) {
	if id != "" && id != "null" {
		v.seen.Store(true)
	}
}

func (v *versioning) worthListing() bool { return v.known || v.seen.Load() && !v.missing.Load() }

// learn takes the outcome of a listing of versions. It returns why a plain listing may lack some; nil if the server has none.
func (v *versioning) learn(err error) error {
	missing := !v.known && errors.Is(err, scstore.ErrInvalid)
	v.missing.Store(missing)
	if err == nil || missing {
		v.failure.Store(nil)
		return nil
	}
	err = fmt.Errorf("the bucket keeps versions of its objects, and they cannot be listed: %w", err)
	if errors.Is(err, scstore.ErrDenied) {
		err = scstore.Hint(err, "allow the credentials s3:ListBucketVersions, s3:GetObjectVersion and s3:DeleteObjectVersion")
	}
	v.failure.Store(&err)
	return err
}

func (v *versioning) shortfall() error { return *cmp.Or(v.failure.Load(), new(error)) }
