package target

import (
	"errors"
	"fmt"
	"sync/atomic"

	"scstore"
)

var errVersionsUnlistable = scstore.Hint(fmt.Errorf("the bucket keeps versions of deleted objects, and these credentials may not list them, so nothing would be freed: %w", scstore.ErrDenied),
	"allow the credentials s3:ListBucketVersions and s3:DeleteObjectVersion")

// versioning is what a bucket has shown of its versions. Versioning can be switched on at any time, and credentials need
// not have the right to ask for it. So a version id in any answer is a reason to list versions. Some servers send such ids
// without keeping versions, and refuse that listing as not implemented. It is safe for concurrent use.
type versioning struct {
	known           bool // by the configuration
	seen            atomic.Bool
	missing, denied atomic.Bool // the outcome of the last listing of versions
}

func (v *versioning) notice(id string) {
	if id != "" && id != "null" {
		v.seen.Store(true)
	}
}

func (v *versioning) worthListing() bool { return v.known || v.seen.Load() && !v.missing.Load() }

// learn takes the outcome of a listing of versions, and reports whether a plain listing should replace it.
func (v *versioning) learn(err error) bool {
	if v.known {
		return false
	}
	missing, denied := errors.Is(err, scstore.ErrInvalid), errors.Is(err, scstore.ErrDenied)
	v.missing.Store(missing)
	v.denied.Store(denied)
	return missing || denied
}

func (v *versioning) unlistable() bool { return v.denied.Load() }
