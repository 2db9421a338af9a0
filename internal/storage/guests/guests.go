// Package guests remembers which QEMU processes of other platforms use the volumes of this host.
//
// A connection is not enough to tell. After a restart of scstore, QEMU connects again only with its guest's next request,
// so an idle guest would look like none, and another host could take its disks. So a use lasts until QEMU itself closes
// the disk, or until its process ends.
//
// Each use is an empty file whose name has its fields (see fileName), which needs no block of a full disk. Nothing is
// synced, because a loss of power ends the processes too.
package guests

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"scstore"
)

// Use is one volume as a disk of one process.
type Use struct {
	Process
	Volume      scstore.VolumeID
	Export      uint64        // ExportSum of the name by which the process opens it
	Fence       scstore.Fence // of the volume when the process last opened it
	Displaced   bool          // the volume has been at another host since, or was rolled back or removed
	Managed     bool          // it came through the socket for libvirt
	Migrated    bool          // an announced move has ended its connection; a restart forgets that
	Fixed       Fixed         // zero unless the process can only read
	Connections int
	Reconnected time.Time // when it last connected after an interruption; zero if it never has
}

// Fixed identifies content that never changes. Its fields are ExportSums, which are short enough for a file's name.
type Fixed struct {
	Snapshot uint64 // of the snapshot's name, which is empty for an image
	Position uint64 // a later snapshot may get the same name
}

// Writes reports whether the use is that of a writable volume.
func (u Use) Writes() bool { return u.Fixed == Fixed{} }

// Taken reports whether a command has taken the disk away, so that no fence describes what the guest knows of it.
func (u Use) Taken() bool { return u.Displaced && u.Fence == 0 }

// ExportSum returns a checksum of an export's name, which may be too long for the name of a file.
func ExportSum(name string) uint64 {
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint64(sum[:])
}

func (u Use) fileName() string {
	name := fmt.Sprintf("%s_%d_%s_%d_%d_%t_%t", u.Volume, u.PID, u.Birth, u.Export, u.Fence, u.Displaced, u.Managed)
	if u.Writes() {
		return name
	}
	return fmt.Sprintf("%s%s_%d_%d", readerPrefix, name, u.Fixed.Snapshot, u.Fixed.Position)
}

// readerPrefix makes release 0.4 ignore the file of a use that it would take for a writer's.
const readerPrefix = "reads_"

func parseFileName(name string) (u Use, ok bool) {
	var volume string
	fields := []any{&volume, &u.PID, &u.Birth, &u.Export, &u.Fence, &u.Displaced, &u.Managed}
	name, reads := strings.CutPrefix(name, readerPrefix)
	if reads {
		fields = append(fields, &u.Fixed.Snapshot, &u.Fixed.Position)
	}
	_, err := fmt.Sscan(strings.ReplaceAll(name, "_", " "), fields...)
	ok = err == nil && u.Volume.UnmarshalText([]byte(volume)) == nil
	return u, ok
}

type key struct {
	volume scstore.VolumeID
	pid    int
	birth  string
	fixed  Fixed
}

func (u Use) key() key { return key{u.Volume, u.PID, u.Birth, u.Fixed} }

// Registry has the uses of a host. It is safe for concurrent use.
type Registry struct {
	dir       string
	displaced func(scstore.VolumeID, scstore.Fence) bool
	log       *slog.Logger

	arrived chan struct{}

	mu   sync.Mutex
	uses map[key]*Use
	runs map[string]run // by name, the latest of each domain
}

// Open reads the uses from a folder, which is created with the first one. displaced reports whether another host may have
// written a volume since a fence.
func Open(dir string, displaced func(scstore.VolumeID, scstore.Fence) bool, log *slog.Logger) *Registry {
	r := &Registry{dir: dir, displaced: displaced, log: log, arrived: make(chan struct{}, 1), uses: map[key]*Use{}, runs: map[string]run{}}
	files, err := os.ReadDir(dir)
	if !os.IsNotExist(err) {
		r.warn(err)
	}
	for _, file := range files {
		u, ok := parseFileName(file.Name())
		if !ok {
			continue
		}
		if p, _ := Identify(u.PID); p.Birth == u.Birth {
			u.Process = p
		}
		r.uses[u.key()] = &u
		r.noteInRun(&u)
	}
	return r
}

func (r *Registry) warn(err error) {
	if err != nil {
		r.log.Warn("a restart would not know which guests use the volumes", "err", err)
	}
}

func (r *Registry) path(u *Use) string { return filepath.Join(r.dir, u.fileName()) }

// Arrived returns a channel, for one receiver, that gets an element when there is a new use.
func (r *Registry) Arrived() <-chan struct{} { return r.arrived }

// Attach records a connection. The use outlasts it, unless detach is told that the process has closed it.
func (r *Registry) Attach(use Use) (detach func(left, migrated bool)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := &use
	if known := r.uses[u.key()]; known != nil {
		u, known.Reconnected = known, time.Now()
		r.set(u, max(u.Fence, use.Fence), use.Displaced) // the state may be an old one after a start
	} else {
		r.uses[u.key()] = u
		r.noteInRun(u)
		r.warn(os.MkdirAll(r.dir, 0o700))
		r.warn(os.WriteFile(r.path(u), nil, 0o600))
		select {
		case r.arrived <- struct{}{}:
		default:
		}
	}
	u.Connections++
	return func(left, migrated bool) {
		r.mu.Lock()
		defer r.mu.Unlock()
		u.Migrated = u.Migrated || migrated
		if u.Connections--; left && u.Connections == 0 {
			r.forget(u)
		}
	}
}

func (r *Registry) set(u *Use, fence scstore.Fence, displaced bool) {
	if old := r.path(u); fence != u.Fence || displaced != u.Displaced {
		u.Fence, u.Displaced = fence, displaced
		r.warn(os.Rename(old, r.path(u)))
		r.noteInRun(u)
	}
}

func (r *Registry) forget(u *Use) {
	delete(r.uses, u.key())
	_ = os.Remove(r.path(u)) // else the next start finds that the process has ended
}

// Find returns the uses of running processes for which match returns true.
func (r *Registry) Find(match func(Use) bool) (list []Use) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range r.uses {
		if match(*u) && r.check(u) {
			list = append(list, *u)
		}
	}
	return list
}

// Displace records that the content of some uses changes or goes away under their guests.
func (r *Registry) Displace(match func(Use) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range r.uses {
		if match(*u) {
			r.set(u, 0, true)
		}
	}
}

// Sweep forgets the processes that have ended without a connection, and returns their uses.
func (r *Registry) Sweep() (ended []Use) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range r.uses {
		if !r.check(u) {
			r.forget(u)
			ended = append(ended, *u)
		}
	}
	return ended
}

// check reports whether the process of a use still runs. It records a displacement, which the log may forget.
func (r *Registry) check(u *Use) (alive bool) {
	if u.Connections > 0 {
		return true
	}
	if !u.Displaced && u.Writes() && r.displaced(u.Volume, u.Fence) {
		r.set(u, u.Fence, true)
	}
	return u.Alive()
}

type managedKey struct{}

// Managed marks the context of the NBD connections that come through the socket for libvirt.
func Managed(ctx context.Context) context.Context { return context.WithValue(ctx, managedKey{}, true) }

// IsManaged reports whether Managed has marked a context.
func IsManaged(ctx context.Context) bool { return ctx.Value(managedKey{}) != nil }
