package volumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/replica"
)

// uses opens volumes and counts their users, so that a command can wait for them or end them (I2).
type uses struct {
	*state
	guests *guests.Registry

	mu        sync.Mutex
	slots     map[slotKey]*slot
	conns     int             // of all slots
	connected map[*use]string // the exports of NBD clients; without the VMs of this host
}

// slot is the state of one volume in this process, open or not.
type slot struct {
	// mu is held while the volume is being opened, drained or removed.
	mu      sync.Mutex
	removed bool

	// Guarded by uses.mu.
	users   int             // uses without a release
	conns   int             // of these, NBD connections
	revoked context.Context // ends the connections when it is done
	revoke  context.CancelFunc
	writers map[*use]string // who can write over NBD; without the volume's VM
	idle    chan struct{}   // closed when users becomes 0; nil if no one waits
}

// use is one use of an open volume.
type use struct {
	all     *uses
	s       *slot
	device  blockdev.Device
	gate    *blockdev.Gate // nil: always open
	freeze  func(context.Context) (replica.Device, error)
	conn    bool
	revoked context.Context
	end     func() // of the device, or nil
	once    sync.Once
}

// slot returns the slot of an id.
func (us *uses) slot(id slotKey) *slot {
	us.mu.Lock()
	defer us.mu.Unlock()
	s := us.slots[id]
	if s == nil {
		s = &slot{}
		s.revoked, s.revoke = context.WithCancel(context.Background())
		us.slots[id] = s
	}
	return s
}

// dropSlot deletes a removed volume's slot. Precondition: s.mu is held.
func (us *uses) dropSlot(id slotKey, s *slot) {
	s.removed = true
	us.mu.Lock()
	defer us.mu.Unlock()
	delete(us.slots, id)
	s.revoke()
}

// join counts a use, until its release. Errors: ErrNotFound.
func (us *uses) join(p place, conn bool) (*use, error) {
	s := &slot{revoked: context.Background()} // no command waits for the users of a restore point
	if !p.point {
		s = us.slot(p.key())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.removed {
		return nil, fmt.Errorf("%q: %w", p.name(), scstore.ErrNotFound)
	}
	us.mu.Lock()
	defer us.mu.Unlock()
	s.users++
	if conn {
		s.conns++
		us.conns++
	}
	return &use{all: us, s: s, conn: conn, revoked: s.revoked}, nil
}

// release ends the use. Idempotent.
func (u *use) release() error {
	u.once.Do(func() {
		if u.end != nil {
			u.end()
		}
		u.all.mu.Lock()
		defer u.all.mu.Unlock()
		u.s.users--
		delete(u.s.writers, u)
		delete(u.all.connected, u)
		if u.conn {
			u.s.conns--
			u.all.conns--
		}
		if u.s.users == 0 && u.s.idle != nil {
			close(u.s.idle)
			u.s.idle = nil
		}
	})
	return nil
}

// drain waits until a place is unused. With force it first closes the connections, and
// returns their number. A virtual machine has to stop in any case. Precondition: s is the slot of
// p, and s.mu is held, so no new use begins.
func (us *uses) drain(ctx context.Context, p place, s *slot, force bool) (closed int, err error) {
	if !p.readOnly() {
		if err := us.Machines.CheckUnused(ctx, p.ID, p.group); err != nil {
			return 0, err
		}
		if err := us.checkNotAnnounced(p.entry); err != nil {
			return 0, err
		}
		if err := us.checkNoIdleGuest(p.ID); err != nil && !force {
			return 0, scstore.Hint(err, "shut that guest down, or take the disk from it: run scstore volume rollback (or rm) with --force")
		}
		defer func() {
			if err == nil {
				us.guests.Displace(p.ID)
			}
		}()
	}
	us.mu.Lock()
	closed = s.conns
	if closed > 0 && !force {
		us.mu.Unlock()
		return 0, scstore.Hint(fmt.Errorf("%d NBD connections: %w", closed, scstore.ErrBusy), "disconnect the clients, or close their connections: run scstore volume rollback (or rm) with --force")
	}
	if s.users == 0 {
		us.mu.Unlock()
		return 0, nil
	}
	if s.users > s.conns {
		us.mu.Unlock()
		return 0, scstore.Hint(fmt.Errorf("it is being exported: %w", scstore.ErrBusy), "wait for the export to end")
	}
	s.revoke()
	s.revoked, s.revoke = context.WithCancel(context.Background())
	idle := make(chan struct{})
	s.idle = idle
	us.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	select {
	case <-idle:
		return closed, nil
	case <-ctx.Done():
		return 0, fmt.Errorf("connections did not end within %s: %w", drainTimeout, scstore.ErrBusy)
	}
}

// checkNoIdleGuest returns an error if a guest has a volume as its disk, and has not connected since a restart of this
// host. Errors: ErrBusy.
func (us *uses) checkNoIdleGuest(id scstore.VolumeID) error {
	for _, u := range us.guests.Find(func(u guests.Use) bool { return u.Volume == id && u.Connections == 0 }) {
		if !u.Displaced {
			return fmt.Errorf("it is a disk of %s: %w", u.Process, scstore.ErrBusy)
		}
	}
	return nil
}

// clients names the NBD clients that can write a volume.
func (us *uses) clients(id scstore.VolumeID) []string {
	us.mu.Lock()
	defer us.mu.Unlock()
	if s := us.slots[slotKey{id: id}]; s != nil {
		return slices.Collect(maps.Values(s.writers))
	}
	return nil
}

// Conns returns the number of all NBD connections.
func (us *uses) Conns() int {
	us.mu.Lock()
	defer us.mu.Unlock()
	return us.conns
}

// writes records that a connection can write the volume, until the release.
func (u *use) writes(client string) {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	if u.s.writers == nil {
		u.s.writers = map[*use]string{}
	}
	u.s.writers[u] = client
}

// connects records that an NBD client has an export open, until the release.
func (u *use) connects(export string) {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	u.all.connected[u] = export
}

// connections returns the open NBD connections of a slot.
func (us *uses) connections(id slotKey) int {
	us.mu.Lock()
	defer us.mu.Unlock()
	if s := us.slots[id]; s != nil {
		return s.conns
	}
	return 0
}

// closePatience is how long a command that needs an unused volume waits for the last user. This
// host notices a little late that a program has closed a file or disconnected.
const closePatience = time.Second

// ends reports whether the last use of a place ends by itself within closePatience.
func (us *uses) ends(ctx context.Context, p place) bool {
	s := us.slot(p.key())
	s.mu.Lock()
	defer s.mu.Unlock()
	return us.unused(ctx, s)
}

// unused waits closePatience until a slot is unused. Precondition: s.mu is held.
func (us *uses) unused(ctx context.Context, s *slot) bool {
	us.mu.Lock()
	if s.users == 0 {
		us.mu.Unlock()
		return true
	}
	idle := make(chan struct{})
	s.idle = idle
	us.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, closePatience)
	defer cancel()
	select {
	case <-idle:
		return true
	case <-ctx.Done():
		return false
	}
}

const (
	// ownerPatience is how long opening a volume waits until this host can serve it, if the
	// log already says that this host owns it.
	ownerPatience = 2 * time.Second
	ownerPeriod   = 10 * time.Millisecond
	// drainTimeout is how long a forced removal waits for connections to end.
	drainTimeout = 15 * time.Second
)

// open opens a place for one use.
func (us *uses) open(ctx context.Context, p place, conn bool) (*use, error) {
	u, err := us.join(p, conn)
	if err != nil {
		return nil, err
	}
	d, err := us.device(ctx, p)
	if err != nil {
		return nil, errors.Join(err, u.release())
	}
	u.bind(ctx, p, d)
	return u, nil
}

// bind gives a use its device.
func (u *use) bind(ctx context.Context, p place, d replica.Device) {
	u.device, u.gate, u.freeze = d.For(blockdev.PresenceOf(ctx)), d.Gate(), d.Freeze
	if p.readOnly() {
		u.device = sized{d, p.capacity()} // the volume may have grown since
	}
	// A connection ends when this host stops owning the volume, and when the volume is
	// removed.
	revoked, cancel := context.WithCancel(d.Revoked())
	stop := context.AfterFunc(u.revoked, cancel)
	u.revoked = revoked
	u.end = func() {
		stop()
		cancel()
		d.Release()
	}
}

// device opens a place: a volume in its current state, everything else at its position.
func (us *uses) device(ctx context.Context, p place) (replica.Device, error) {
	if p.branch == nil && p.snap == nil && p.Kind == meta.KindVolume {
		return us.live(ctx, p)
	}
	id, at := p.baseOf()
	d, err := us.Replicas.OpenAt(ctx, id, at)
	if errors.Is(err, scstore.ErrNotFound) { // the name shows that it exists on other hosts
		err = fmt.Errorf("%s %q is not at this host: %w", p.kind(), p.name(), scstore.ErrAbsent)
	}
	if errors.Is(err, scstore.ErrAbsent) && p.branch != nil && p.branch.Life == meta.Trash {
		return nil, scstore.Hint(err, "use the branch on a host that has it: scstore volume ls --trash")
	}
	if errors.Is(err, scstore.ErrAbsent) {
		return nil, scstore.Hint(err, "use it at a host that has it (scstore volume info %s), or place it at this site: scstore placement set --replicas SITE,... %s", shell.Operand(p.Name), shell.Operand(p.Name))
	}
	return d, err
}

// live opens a volume in its current state, wherever it is written. If this host has just become its owner, it
// waits briefly until the volume is open for writing; otherwise that would soon end the
// connection.
func (us *uses) live(ctx context.Context, p place) (replica.Device, error) {
	again := time.NewTicker(ownerPeriod)
	defer again.Stop()
	for until := time.Now().Add(ownerPatience); ; {
		d, err := us.Replicas.OpenNewest(ctx, p.ID)
		if err != nil || !d.ReadOnly() || time.Now().After(until) {
			return d, err
		}
		var t meta.Tenure
		if err := us.Log.View(p.group, func(s *meta.State) { t, _ = s.Holder(p.ID) }); err != nil || t.Holder != us.Here || t.Phase == meta.PhaseRevoked {
			return d, nil // as far as this host knows, another host owns it
		}
		d.Release()
		select {
		case <-again.C:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
