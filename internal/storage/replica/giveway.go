package replica

import (
	"context"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// Past is the data that the log keeps only while there is space for them. *history.Sweeper says more about the methods.
// Each returns when this host has let the data go, and reports whether there were any.
type Past interface {
	// Any reports whether this host may have such data. It does not wait.
	Any() bool
	EmptyTrash(ctx context.Context, bytes int64) bool
	// Shorten drops restore points.
	Shorten(ctx context.Context, need Need) bool
}

// Need is a shortage of space.
type Need struct {
	Bytes        int64
	OnlyIfEnough bool // nothing shall go unless so many bytes can be freed
	Starved      bool // a write or a copy waits for them
}

// noPast is the Past of a Set without a history.
type noPast struct{}

func (noPast) Any() bool                              { return false }
func (noPast) EmptyTrash(context.Context, int64) bool { return false }
func (noPast) Shorten(context.Context, Need) bool     { return false }

// giveUpPast frees some of the trash, or else some restore points, and reports whether it did. spare says that the host
// has spare positions, which go before restore points. Neither can be replaced, so the shortage has to be certain.
func (sp *reclaimer) giveUpPast(ctx context.Context, urgent, spare bool) bool {
	past := sp.s.o.Past
	if !urgent && int64(sp.s.now()) < sp.nextPast.Load() || !past.Any() {
		return false
	}
	space := sp.count(ctx)
	sp.nextPast.Store(sp.nextCount.Load())
	if !space.Scarce() {
		return false
	}
	bytes, forCopy := space.ShortBytes(), !urgent && !core.Space{FreeBytes: space.FreeBytes, TotalBytes: space.TotalBytes}.Scarce()
	if forCopy { // one that would not fit anyway must not cost the whole history
		bytes = scstore.MaxVolumeBytes
		for _, l := range sp.s.Lacking() {
			bytes = min(bytes, l.LacksBytes)
		}
	}
	if !past.EmptyTrash(ctx, bytes) && (spare && !space.Drained || !past.Shorten(ctx, Need{bytes, forCopy, urgent || space.Starved})) {
		return false
	}
	sp.freed()
	sp.count(ctx)
	return true
}

// emptyTrashFor frees trash until copies have room for some bytes, and returns the space then.
func (sp *reclaimer) emptyTrashFor(ctx context.Context, needs int64) core.Space {
	space := sp.count(ctx)
	for needs > space.ForCopies() && sp.s.o.Past.EmptyTrash(ctx, needs-space.ForCopies()) {
		sp.freed()
		space = sp.count(ctx)
	}
	return space
}

// emptyTrashIfScarce comes before a command that writes only a few records. It may follow a removal that was meant to make
// room for it, and cannot wait for the next round.
func (sp *reclaimer) emptyTrashIfScarce(ctx context.Context) {
	if !sp.scarce() && !sp.s.o.Blocks.Stats().Full || sp.turn.lock(ctx) != nil {
		return
	}
	defer sp.turn.unlock()
	if space := sp.measure(); space.Scarce() && sp.s.o.Past.EmptyTrash(ctx, space.ShortBytes()) {
		sp.freed()
		sp.count(ctx)
	}
}

// emptyTrashAfterRefusal frees trash for bytes that the store has refused. It first waits for a round in the background,
// which may have purged something and not yet have counted that as a gain.
func (sp *reclaimer) emptyTrashAfterRefusal(ctx context.Context, bytes int64) {
	if sp.turn.lock(ctx) != nil {
		return
	}
	defer sp.turn.unlock()
	if sp.s.o.Past.EmptyTrash(ctx, bytes) {
		sp.freed()
	}
	sp.count(ctx)
}

// EmptyTrash frees some trash for a write that does not go through a Device, and that the store has refused. It reports
// whether another attempt may succeed.
func EmptyTrash(s *Set) bool {
	if !s.o.Past.EmptyTrash(s.ctx, s.space.measure().ShortBytes()) {
		return s.space.count(s.ctx).ForCopies() > 0 // a round in the background may have come first
	}
	s.space.freed()
	return true
}
