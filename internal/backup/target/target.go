// Package target stores the objects of backups in a folder or in an S3 bucket. It does not look into them.
//
// Invariants:
//
//	I1 An object is visible completely or not at all, and it is durable when Put returns.
//	I2 A listing that is known to have broken off is an error. A server can still leave objects out without saying so,
//	   so callers must not conclude from a listing that an object does not exist.
//	I3 No address is contacted but that of the configured endpoint: no proxy, redirect or metadata service. Amazon's
//	   global endpoint stands for that of the bucket's region.
//	I4 A call that names a folder with a landmark has its effect in that folder, or fails.
//
// Concurrency: all methods are safe for concurrent use, and return soon after their context has ended.
package target

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"scstore"
)

// MaxListed limits the objects of one listing.
const MaxListed = 1 << 22

var (
	errManyObjects = fmt.Errorf("there are more than %d objects: %w", MaxListed, scstore.ErrNoSpace)
	errFull        = scstore.Hint(fmt.Errorf("the target is full: %w", scstore.ErrNoSpace), "free space on the target, or delete backups with scstore backup rm")
)

// ErrAway says that the location of a target is empty, or has something else.
var ErrAway = scstore.Hint(fmt.Errorf("the target is not mounted, was emptied, or was replaced by another one: %w", scstore.ErrUnreachable),
	"check that the right directory is mounted at this host; if the target was emptied, remove it and add it again")

// Object is one version of a stored object.
type Object struct {
	Name     string // with slashes between its parts
	Version  string // empty: the current one
	Bytes    int64
	Modified time.Time // by the clock of the target, which may be wrong
	Replaced bool      // it is a version that a later one hides

	// withoutVersions says why its listing has shown only the current objects of a bucket that keeps versions. Such an object
	// can be read, but deleting it would only hide it.
	withoutVersions error
}

// Traits say what kind of place a target is.
type Traits struct {
	Versions bool // it keeps overwritten and deleted objects until their versions are deleted
	CanLock  bool // it has Object Lock
	// DefaultRetention is the time for which it locks objects that are stored without a lock.
	DefaultRetention time.Duration
	Device           uint64 // of a folder's file system
}

// Store is a place for objects. Each method may fail with ErrUnreachable or ErrDenied.
type Store interface {
	// Put stores an object. Nobody can delete it before lockedUntil, unless that is zero. Errors: ErrNoSpace.
	Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error
	// Get reads a part of an object. The result is shorter if the object ends earlier. Errors: ErrNotFound.
	Get(ctx context.Context, o Object, offset, length int64) ([]byte, error)
	// List returns the objects of one folder whose names have a prefix. If the target keeps versions it returns each of
	// them, also those that an overwrite or a delete marker hides.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Shortfall says why the last listing has had to leave out those hidden versions; nil if it has not.
	Shortfall() error
	// Folders returns the names of the folders directly below one, whose name ends with a slash.
	Folders(ctx context.Context, folder string) ([]string, error)
	// Remove deletes listed objects for good, and returns those that a lock protects. A missing object is no error.
	Remove(ctx context.Context, objects []Object) (locked []Object, err error)
	// Lock extends the lock of an object. A longer lock stays as it is.
	Lock(ctx context.Context, o Object, until time.Time) error
	// Inspect asks the target for its traits. Errors: ErrInvalid if it cannot be used as it is configured.
	Inspect(ctx context.Context) (Traits, error)
	// Close ends idle connections.
	Close()
}

// Config says where a target is. It is stored as JSON, so the names of its fields there must not change.
type Config struct {
	URL string `json:"url"` // s3://BUCKET/PREFIX, or the absolute path of a folder

	Endpoint  string `json:"endpoint,omitempty"` // such as https://s3.example.com
	Region    string `json:"region,omitempty"`   // empty: the server is asked
	AccessKey string `json:"access_key,omitempty"`
	SecretKey string `json:"secret_key,omitempty"`
	Authority string `json:"authority,omitempty"` // certificates in PEM that replace the system's
	Versions  bool   `json:"versions,omitempty"`  // the bucket is known to keep versions, so objects are listed and deleted by version

	// Landmark names an object that tells a folder from the bare mount point beneath it, and from another mount (I4).
	// It is empty only while a target is being added.
	Landmark string `json:"-"`

	Stall time.Duration `json:"-"` // after which a connection without progress is given up; 0: defaultStall
	Guard Guard         `json:"-"` // may be nil
	// Network replaces the connections to the endpoint in simulations.
	Network http.RoundTripper `json:"-"`
}

// Guard knows the folders that a host must not use. It is asked before each call, because mounts and links can change.
type Guard interface {
	// Check returns why a folder must not be used. Errors: ErrInvalid.
	Check(folder string) error
}

// IsFolder reports whether the target is a folder.
func (c Config) IsFolder() bool { return filepath.IsAbs(c.URL) }

// Open returns a store without contacting it. Errors: ErrInvalid.
func Open(c Config, m *Meter) (Store, error) {
	switch {
	case strings.HasPrefix(c.URL, s3Scheme):
		return openBucket(c, m)
	case !c.IsFolder():
		return nil, scstore.Hint(fmt.Errorf("its location is neither a bucket nor a directory: %w", scstore.ErrInvalid),
			"write a location such as s3://BUCKET/PREFIX or /mnt/backup")
	case c != Config{URL: c.URL, Landmark: c.Landmark, Guard: c.Guard}:
		return nil, fmt.Errorf("a directory has no endpoint, region, credentials or certificate: %w", scstore.ErrInvalid)
	}
	calls := make(chan struct{}, MaxFolderCalls)
	return &folder{root: filepath.Clean(c.URL), landmark: c.Landmark, guard: c.Guard, meter: m, calls: calls}, nil
}
