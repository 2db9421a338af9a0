// Package target stores the objects of backups in a folder or in an S3 bucket. It does not look into them.
//
// Invariants:
//
//	I1 An object is visible completely or not at all, and it is durable when Put returns.
//	I2 A listing is complete, or it is an error. The pruner deletes what a listing does not account for.
//	I3 No address is contacted but that of the configured endpoint: no proxy, redirect or metadata service.
//
// Concurrency: all methods are safe for concurrent use, and return soon after their context has ended.
package target

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"scstore"
)

// MaxListed limits the objects of one listing.
const MaxListed = 1 << 22

var errManyObjects = fmt.Errorf("there are more than %d objects: %w", MaxListed, scstore.ErrNoSpace)

// Object is one version of a stored object.
type Object struct {
	Name     string // with slashes between its parts
	Version  string // empty: the current one
	Bytes    int64
	Modified time.Time
}

// Store is a place for objects. Each method may fail with ErrUnreachable or ErrDenied.
type Store interface {
	// Put stores an object. Nobody can delete it before lockedUntil, unless that is zero. Errors: ErrNoSpace.
	Put(ctx context.Context, name string, content []byte, lockedUntil time.Time) error
	// Get reads a part of an object. The result is shorter if the object ends earlier. Errors: ErrNotFound.
	Get(ctx context.Context, o Object, offset, length int64) ([]byte, error)
	// List returns the objects of one folder whose names have a prefix. With Config.Versions it returns each version,
	// also those that an overwrite or a delete marker hides.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Folders returns the names of the folders directly below one, whose name ends with a slash.
	Folders(ctx context.Context, folder string) ([]string, error)
	// Remove deletes objects, and returns those that a lock protects. A missing object is no error.
	Remove(ctx context.Context, objects []Object) (locked []Object, err error)
	// Lock extends the lock of an object. A longer lock stays as it is.
	Lock(ctx context.Context, o Object, until time.Time) error
	// CanLock reports whether the place has Object Lock.
	CanLock(ctx context.Context) (bool, error)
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
	Versions  bool   `json:"versions,omitempty"`  // the bucket has Object Lock, so objects are listed and deleted by version

	Stall time.Duration `json:"-"` // after which a connection without progress is given up; 0: defaultStall
}

// IsFolder reports whether the target is a folder.
func (c Config) IsFolder() bool { return filepath.IsAbs(c.URL) }

// Open returns a store without contacting it. Errors: ErrInvalid.
func Open(c Config, m *Meter) (Store, error) {
	switch {
	case strings.HasPrefix(c.URL, s3Scheme):
		return openBucket(c, m)
	case !c.IsFolder():
		return nil, scstore.Hint(fmt.Errorf("its location is neither a bucket nor a folder: %w", scstore.ErrInvalid), "write a location such as s3://BUCKET/PREFIX or /mnt/backup")
	case c != Config{URL: c.URL}:
		return nil, fmt.Errorf("a folder has no endpoint, region, credentials or certificate: %w", scstore.ErrInvalid)
	}
	return &folder{root: filepath.Clean(c.URL), meter: m, calls: make(chan struct{}, MaxFolderCalls)}, nil
}
