package volumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/blockdev"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/replica"
)

// uses opens volumes and counts their users, so that a command can wait for them or end them (I2).
type uses struct {
	*state
	guests *guests.Registry

	mu       sync.Mutex
	slots    map[slotKey]*slot
	conns    int                                // of all slots
	byVolume map[scstore.VolumeID]map[*use]bool // with those of its snapshots and restore points
}

// slot is the state of one volume in this process, open or not.
type slot struct {
	// mu is held while the volume is being opened, drained or removed.
	mu      sync.Mutex
	removed bool

	// Guarded by uses.mu.
	users int           // uses without a release
	conns int           // of these, NBD connections
	idle  chan struct{} // closed when users becomes 0; nil if no one waits
}

// use is one use of an open volume.
type use struct {
	all     *uses
	s       *slot
	device  blockdev.Device
	gate    *blockdev.Gate // nil: always open
	freeze  func(context.Context) (replica.Device, error)
	at      scstore.Position // see replica.Device
	fence   scstore.Fence    // see replica.Device
	user    api.VolumeUser   // guarded by uses.mu
	revoked context.Context
	revoke  context.CancelFunc
	taken   atomic.Bool // a forced removal has ended it
	end     func()      // of the device, or nil
	once    sync.Once
}

// slot returns the slot of an id.
func (us *uses) slot(id slotKey) *slot {
	us.mu.Lock()
	defer us.mu.Unlock()
	s := us.slots[id]
	if s == nil {
		s = &slot{}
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
}

// join counts a use, until its release. Errors: ErrNotFound.
func (us *uses) join(p place, user api.VolumeUser) (*use, error) {
	s := &slot{} // no command waits for the users of a restore point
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
	s.conns += user.Connections
	us.conns += user.Connections
	user.Volume, user.Snapshot = p.key().id, p.key().snap
	u := &use{all: us, s: s, user: user}
	u.revoked, u.revoke = context.WithCancel(context.Background())
	if us.byVolume[user.Volume] == nil {
		us.byVolume[user.Volume] = map[*use]bool{}
	}
	us.byVolume[user.Volume][u] = true
	return u, nil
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
		u.s.conns -= u.user.Connections
		u.all.conns -= u.user.Connections
		delete(u.all.byVolume[u.user.Volume], u)
		if len(u.all.byVolume[u.user.Volume]) == 0 {
			delete(u.all.byVolume, u.user.Volume)
		}
		if u.s.users == 0 && u.s.idle != nil {
			close(u.s.idle)
			u.s.idle = nil
		}
	})
	return nil
}

// disconnect ends the NBD connections to a place, and marks its guests, so that they get errors from then on. With
// parts, which a removal sets, it does so for the snapshots and restore points of a volume too, and for their readers in
// a mount. It does not wait.
func (us *uses) disconnect(key slotKey, parts bool) {
	all := parts && key.snap == ""
	us.guests.Displace(func(u guests.Use) bool {
		return u.Volume == key.id && (all || u.Writes() && key.snap == "" || u.Fixed.Snapshot == guests.ExportSum(key.snap))
	})
	us.mu.Lock()
	defer us.mu.Unlock()
	for u := range us.byVolume[key.id] {
		if !all && u.user.Snapshot != key.snap {
			continue
		}
		if parts {
			u.taken.Store(true)
		}
		if u.user.Connections > 0 {
			u.revoke()
		}
	}
}

// users returns the user of each use of a volume, or of all volumes if id is zero.
func (us *uses) users(id scstore.VolumeID) (list []api.VolumeUser) {
	us.mu.Lock()
	defer us.mu.Unlock()
	sets := []map[*use]bool{us.byVolume[id]}
	if id.IsZero() {
		sets = slices.Collect(maps.Values(us.byVolume))
	}
	for _, set := range sets {
		for u := range set {
			list = append(list, u.user)
		}
	}
	return list
}

// Conns returns the number of all NBD connections.
func (us *uses) Conns() int {
	us.mu.Lock()
	defer us.mu.Unlock()
	return us.conns
}

// writes records whether a connection can write the volume.
func (u *use) writes(can bool) {
	u.all.mu.Lock()
	defer u.all.mu.Unlock()
	u.user.Writes = can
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

// finishPatience takes its place for a file that is known to be closed. Its length still needs an entry of the log.
const finishPatience = 5 * time.Second

// unused waits at most drainTimeout until a slot is unused. Precondition: s.mu is held.
func (us *uses) unused(ctx context.Context, s *slot) bool {
	us.mu.Lock()
	if s.users == 0 {
		us.mu.Unlock()
		return true
	}
	idle := make(chan struct{})
	s.idle = idle
	us.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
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
func (us *uses) open(ctx context.Context, p place, user api.VolumeUser) (*use, error) {
	u, err := us.join(p, user)
	if err != nil {
		return nil, err
	}
	d, err := us.device(ctx, p, user)
	if err != nil {
		return nil, errors.Join(err, u.release())
	}
	u.bind(ctx, p, d)
	return u, nil
}

// bind gives a use its device.
func (u *use) bind(ctx context.Context, p place, d replica.Device) {
	u.device, u.gate, u.freeze = d.For(blockdev.PresenceOf(ctx)), d.Gate(), d.Freeze
	u.fence = d.Fence()
	if u.at = d.Position(); u.at != (scstore.Position{}) {
		u.all.mu.Lock()
		u.user.Position = new(u.at)
		u.all.mu.Unlock()
	}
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
func (us *uses) device(ctx context.Context, p place, user api.VolumeUser) (replica.Device, error) {
	if p.branch == nil && p.snap == nil && p.Kind == meta.KindVolume {
		if user.Kind == api.UserMount { // a program cannot be told that it reads an older state
			return us.live(ctx, p, us.Replicas.OpenCurrent)
		}
		return us.live(ctx, p, us.Replicas.OpenNewest)
	}
	id, at := p.baseOf()
	d, err := us.Replicas.OpenAt(ctx, id, at)
	if errors.Is(err, scstore.ErrNotFound) { // the name shows that it exists on other hosts
		err = fmt.Errorf("%s %q is not at this host: %w", p.kind(), p.name(), scstore.ErrAbsent)
	}
	if errors.Is(err, scstore.ErrAbsent) && p.branch != nil && p.branch.Life == meta.Trash {
		return nil, scstore.Hint(err, "use the branch on a host that has it: scstore volume ls --trash")
	}
	if errors.Is(err, scstore.ErrAbsent) && p.branch != nil {
		return nil, scstore.Hint(err, "use the branch on the host that has saved it, which scstore volume info %s names",
			shell.Operand(p.Name))
	}
	if errors.Is(err, scstore.ErrAbsent) {
		return nil, scstore.Hint(err, "use it at a host that has it (scstore volume info %s), or place it at this site: scstore placement set --replicas SITE,... %s", shell.Operand(p.Name), shell.Operand(p.Name))
	}
	return d, err
}

// opener opens a volume wherever it is written.
type opener func(context.Context, scstore.VolumeID) (replica.Device, error)

// live opens a volume in its current state, wherever it is written. If this host has just become its owner, it
// waits briefly until the volume is open for writing; otherwise that would soon end the
// connection.
func (us *uses) live(ctx context.Context, p place, open opener) (replica.Device, error) {
	again := time.NewTicker(ownerPeriod)
	defer again.Stop()
	for until := time.Now().Add(ownerPatience); ; {
		d, err := open(ctx, p.ID)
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
