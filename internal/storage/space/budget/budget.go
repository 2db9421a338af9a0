// Package budget manages the disk space of one host. It reserves space for work that was accepted, asks package plan
// what has to go, and has the holders of these data carry that out.
//
//	gauge         measures the free space
//	reservations  have the space that running work may still take
//	relief        plans for one need, and carries the steps out
//	work          admits commands and copies
//	watch         reacts to the writes of guests
//	outlook       tells other hosts how much this one can take
//
// No timer drives it. A round begins when something was stored or refused, so a disk that other programs fill costs
// no data until this host needs the space.
//
// Invariants:
//
//	I1 Irreplaceable data go only after all other steps of a plan were tried, and a new count still calls for them.
//	I2 Work that may yet turn out not to fit causes no scarcity: its bytes count as free when that is judged.
//	I3 Reservations hold against copies, caches and other commands. Guests may use any free byte.
//	I4 A command that fits costs no restore points afterwards. If it leaves space scarce, that counts only once guests or
//	   copies have used half of the rest.
//	I5 Reads, and commands that may still be refused, cost nothing irreplaceable.
//
// Reservations are in memory. Work that goes on after a restart reserves again.
//
// Concurrency: all methods are safe for concurrent use. Those without a context wait for no holder, so a caller may
// hold the lock of a replica.
package budget

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	"golang.org/x/sync/singleflight"

	"scstore"
	"scstore/internal/storage/space/plan"
)

// ErrGuestsNeedSpace stops other work before the disk is full.
var ErrGuestsNeedSpace = fmt.Errorf("guests of this host need the space: %w", scstore.ErrNoSpace)

// Store is the data of the host.
type Store interface {
	Holder // of the data that no record of the log names
	// Measure returns the free space. It is too small by what was overwritten or removed since the last Recount.
	Measure() plan.Disk
	Recount(ctx context.Context) error
	// Count returns the tables of a volume, without what it cannot count. It also returns its own holdings in that volume
	// anew: their kinds change with every epoch, and have to match the keepers in the tables.
	Count(ctx context.Context, id scstore.VolumeID, purpose plan.Purpose) plan.Inventory
	// AwaitHoldings waits a few seconds at most until a host that has just started knows which data it may delete.
	AwaitHoldings(ctx context.Context)
	// AwaitRemoval returns when the host has deleted a position that nothing keeps, or with the zero position a volume.
	AwaitRemoval(ctx context.Context, ref plan.Ref) error
}

// Holder keeps data that the host can do without.
type Holder interface {
	// Holdings describes them. It reads no map, and may leave out what the purpose does not take.
	Holdings(purpose plan.Purpose) []plan.Holding
	// GiveUp carries out steps for its holdings. cause completes the sentence "The host needs space for", and names no
	// volume, because the members of other projects read it.
	GiveUp(ctx context.Context, steps []plan.Step, cause string) error
}

// Options are the options of New, which calls none of them.
type Options struct {
	Store   Store
	Holders []Holder // besides the store
	// CheckLog returns an error if the cluster's log lacks space for new things. It may be nil.
	CheckLog func() error
	// Spawn runs f in the background. It returns false if the host is closing.
	Spawn  func(f func(ctx context.Context)) bool
	Logger *slog.Logger
}

// Budget is the space of one host.
type Budget struct {
	o            Options
	gauge        gauge
	reservations reservations
	watch        watch
	outlook      outlook
	turn         *semaphore.Weighted // is held while a plan is made and carried out
	counting     singleflight.Group  // lets the parallel writes of copies share one count
	leftByWork   atomic.Int64        // the free space after the last work that has made it scarce, or 0 (I4)
	refusals     pace                // of the plans for copies that do not fit
}

// New returns the budget of a host. The caller runs Serve.
func New(o Options) *Budget {
	b := &Budget{o: o, turn: semaphore.NewWeighted(1)}
	b.gauge.store = o.Store
	b.refusals.share, b.outlook.recounts.share, b.outlook.counts.share = countShare, countShare, outlookShare
	b.watch.wake, b.watch.changed = make(chan struct{}, 1), make(chan struct{})
	return b
}

// SetHolders replaces Options.Holders. It is called before Serve, and before anything asks for space.
func (b *Budget) SetHolders(holders []Holder) { b.o.Holders = holders }

// Unreserved returns the disk as it will be once all accepted work is done, by a recent measurement.
func (b *Budget) Unreserved() plan.Disk { return b.gauge.recent().Without(b.ReservedBytes()) }

// ReservedBytes returns the space that accepted work still needs.
func (b *Budget) ReservedBytes() int64 { return b.reservations.reservedBeside(nil) }

// Admitted reports whether work that is known to fit has space left for a volume.
func (b *Budget) Admitted(id scstore.VolumeID) bool { return b.reservations.admitted(id) }

// Ample reports whether more blocks of a volume are reserved, or at least leave the headroom alone.
func (b *Budget) Ample(id scstore.VolumeID) bool {
	return b.Admitted(id) || b.Unreserved().Headroom().Bytes == 0
}

// Full reports whether the store has no room at all.
func (b *Budget) Full() bool { return b.gauge.recent().FreeBytes <= 0 }

// MayCache reports whether reads may store the blocks that they fetch. If not, the host tries to make room.
func (b *Budget) MayCache() bool {
	scarce := b.Unreserved().Scarce()
	if scarce {
		b.watch.wakeForCaches()
	}
	return !scarce
}

// RestoreHeadroom has the host evict caches soon, although no guest writes.
func (b *Budget) RestoreHeadroom() { b.watch.wakeForCaches() }

// HasRoom reports whether a copy or a command may store more blocks of a volume.
func (b *Budget) HasRoom(id scstore.VolumeID) bool {
	disk := b.gauge.recent()
	room := disk.ForWork() - b.reservations.reservedBeside(Sizes{id: 0})
	if b.reservations.admitted(id) { // an imprecise measurement must not stop it just before its end
		room = disk.ForWork() + disk.GuestReserve()/2
	}
	return room > 0
}

// CheckRoom is HasRoom, but counts before it refuses. Errors: ErrGuestsNeedSpace.
func (b *Budget) CheckRoom(ctx context.Context, id scstore.VolumeID) error {
	if b.HasRoom(id) {
		return nil
	}
	<-b.counting.DoChan("", func() (any, error) { return b.recount(ctx) })
	if !b.HasRoom(id) {
		return ErrGuestsNeedSpace
	}
	return nil
}

// Stored records bytes that a copy or a command has stored in a volume.
func (b *Budget) Stored(id scstore.VolumeID, bytes int64) {
	if b.count(id, bytes) {
		b.watch.wakeUp()
	}
}

// Fetched is Stored for missing blocks, which reads may have fetched. A copy that is completed this way ends with Work.Done.
func (b *Budget) Fetched(id scstore.VolumeID, bytes int64) {
	if b.count(id, bytes) {
		b.watch.wakeForCaches()
	}
}

// count records stored bytes, and reports whether the host has to restore its headroom.
func (b *Budget) count(id scstore.VolumeID, bytes int64) bool {
	due := b.gauge.add(bytes) // first, so that the bytes never count as free
	tentative := b.reservations.spend(id, bytes)
	return due && b.gauge.measure().Headroom().Bytes > 0 && !tentative
}

// Freed records that the host has deleted data. Refused writes are then tried again.
func (b *Budget) Freed() {
	b.watch.announce(func() { b.watch.gains.Add(1) })
}

// recount returns the exact free space.
func (b *Budget) recount(ctx context.Context) (plan.Disk, error) {
	err := b.o.Store.Recount(ctx)
	return b.gauge.measure(), err
}
