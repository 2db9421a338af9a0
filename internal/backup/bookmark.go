package backup

import (
	"context"
	"fmt"
	"time"

	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
)

const (
	// bookmarkEvery is the most work that the interruption of a verification costs.
	bookmarkEvery = 3 * time.Second
	// bookmarkLife is how long an interrupted verification can be continued.
	bookmarkLife = 24 * time.Hour
)

// bookmark says how far a verification has come. It goes through the shelves in the order of shelfKey, and through the packs of
// each in the order of their names. It is stored as JSON, so the names of its fields there must not change.
type bookmark struct {
	Request string `json:"request"` // only the same request continues from it
	BegunMs int64  `json:"begun_ms"`
	SavedMs int64  `json:"saved_ms"`
	Shelf   string `json:"shelf"`
	Pack    string `json:"pack,omitempty"`
}

func shelfKey(s *archive.Shelf) string {
	return fmt.Sprintf("%v %x", s.Newest().Series, s.Newest().Label)
}

// hasRead reports whether the verification had passed a pack of a shelf.
func (b bookmark) hasRead(shelf, pack string) bool {
	return shelf < b.Shelf || shelf == b.Shelf && pack <= b.Pack
}

// bookmarker keeps the bookmark of one verification in the verdict on its target.
type bookmarker struct {
	state *state
	place *place
	slot  func(*verdict) *bookmark

	earlier bookmark // from which it continues; zero if it has begun anew
	now     bookmark
	savedAt time.Time
	stored  bool
}

// newBookmarker continues from the bookmark of the same request, if there is one. The schedule has a bookmark of its own.
func (v *verification) newBookmarker(ctx context.Context, name string) *bookmarker {
	b := &bookmarker{state: v.state, place: v.place, savedAt: time.Now(), slot: func(v *verdict) *bookmark { return &v.Requested }}
	if v.scheduled {
		b.slot = func(v *verdict) *bookmark { return &v.Scheduled }
	}
	nowMs, stored := v.wallClock().UnixMilli(), *b.slot(&v.before)
	// A verification that was asked for since then, as after a move, has to see everything.
	b.now = bookmark{Request: fmt.Sprintf("%q %q %v %d", caller.Of(ctx), name, v.percent, v.before.Asked), BegunMs: nowMs}
	if b.stored = stored.Request == b.now.Request; b.stored && milliseconds(nowMs-stored.SavedMs).Abs() < bookmarkLife {
		b.earlier, b.now = stored, stored
	}
	return b
}

// reach notes that the packs of a shelf have been read up to one, and those of all earlier shelves.
func (b *bookmarker) reach(ctx context.Context, shelf, pack string) {
	if b.now.hasRead(shelf, pack) {
		return
	}
	b.now.Shelf, b.now.Pack = shelf, pack
	if time.Since(b.savedAt) < bookmarkEvery {
		return
	}
	b.now.SavedMs, b.savedAt, b.stored = b.state.wallClock().UnixMilli(), time.Now(), true
	b.store(ctx, b.now)
}

// end follows the last shelf.
func (b *bookmarker) end(ctx context.Context) error {
	if !b.stored {
		return nil
	}
	return b.state.changeVerdict(ctx, b.place, func(v *verdict) { *b.slot(v) = bookmark{} })
}

func (b *bookmarker) store(ctx context.Context, mark bookmark) {
	soon, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	_ = b.state.changeVerdict(soon, b.place, func(v *verdict) { *b.slot(v) = mark }) // otherwise an interruption costs more
}
