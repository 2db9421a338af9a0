package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sort"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/errgroup"

	"scstore"
)

const (
	frameBlocks  = 256      // the most blocks in a frame
	pageEntries  = 2048     // the most entries in a page
	tableEntries = 64 << 10 // the most packs in one list
	maxBlocks    = scstore.MaxVolumeBytes / scstore.BlockSize
)

// Ref identifies some bytes of a pack, usually one frame.
type Ref struct {
	Pack           PackID
	Offset, Length uint32
	Sum            Sum
}

func (r Ref) valid() bool { return r.Length > 0 && r.end() <= packBytes+maxSealedBytes }

func (r Ref) end() int64 { return int64(r.Offset) + int64(r.Length) }

func (r Ref) damage(series SeriesID) error { return &DamageError{Object: r.Pack.name(series)} }

// MarshalText is that of encoding.TextMarshaler.
func (r Ref) MarshalText() ([]byte, error) { return []byte(encodeName(r)), nil }

// UnmarshalText is that of encoding.TextUnmarshaler.
func (r *Ref) UnmarshalText(text []byte) error { return unmarshalName(text, r) }

// entry says where some blocks of a disk are. A page is a list of them, in ascending order.
type entry struct {
	scstore.Extent
	Skip  uint16 // the blocks that come before them in their frame
	Frame Ref    // zero: they are zeros
}

// pageRef is an element of a run's directory.
type pageRef struct {
	scstore.Extent // from the page's first block to its last
	Page           Ref
}

// packInfo describes a pack from its beginning. Only lists of packInfo may follow that part.
type packInfo struct {
	Content Ref
	Blocks  uint32 // the length of its frames before they were compressed
}

func encodeList[T any](list []T) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, list) // all records have a fixed size
	return b
}

func parseList[T any](plain []byte, limit int, valid func(T) bool) ([]T, bool) {
	size := binary.Size(*new(T))
	if len(plain)%size != 0 || len(plain)/size > limit {
		return nil, false
	}
	list := make([]T, len(plain)/size)
	_, err := binary.Decode(plain, binary.BigEndian, list)
	return list, err == nil && all(list, valid)
}

// ascending checks extents one by one.
type ascending struct{ end scstore.BlockIndex }

func (a *ascending) next(e scstore.Extent) bool {
	ok := e.First >= a.end && e.First < maxBlocks && e.Count > 0 && e.Count <= maxBlocks-uint64(e.First)
	a.end = e.End()
	return ok
}

func parsePage(plain []byte) ([]entry, bool) {
	var order ascending
	return parseList(plain, pageEntries, func(e entry) bool {
		return order.next(e.Extent) && (e.Frame == Ref{} || e.Frame.valid() && uint64(e.Skip)+e.Count <= frameBlocks)
	})
}

func parseDirectory(plain []byte) ([]pageRef, bool) {
	var order ascending
	return parseList(plain, MaxFrameBytes, func(p pageRef) bool { return order.next(p.Extent) && p.Page.valid() })
}

func parsePacks(plain []byte) ([]packInfo, bool) {
	return parseList(plain, tableEntries, func(p packInfo) bool { return p.Content.valid() })
}

// readList reads a frame that is a list. Errors: those of Archive.fetch.
func readList[T any](ctx context.Context, a *Archive, series SeriesID, ref Ref, parse func([]byte) ([]T, bool)) ([]T, error) {
	plain, err := a.frame(ctx, series, ref)
	if err != nil {
		return nil, err
	}
	list, ok := parse(plain)
	if !ok {
		return nil, ref.damage(series)
	}
	return list, nil
}

// packsOf returns everything that a run needs. The lists themselves are among the result, without blocks.
func (a *Archive) packsOf(ctx context.Context, r placedRun) (list []packInfo, err error) {
	for _, ref := range r.Packs {
		some, err := readList(ctx, a, r.series, ref, parsePacks)
		if err != nil {
			return nil, err
		}
		list = append(append(list, some...), packInfo{Content: ref})
	}
	return list, nil
}

// openRun is a run whose directory was read.
type openRun struct {
	series SeriesID
	pages  []pageRef
	// tolerant makes a damaged page a lost piece instead of an error, so that the rest of the disk can be read.
	tolerant bool
}

func (a *Archive) openRuns(ctx context.Context, runs []placedRun) ([]openRun, error) {
	list := make([]openRun, len(runs))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(requestsAtOnce)
	for i, r := range runs {
		reads.Go(func() error {
			pages, err := readList(ctx, a, r.series, r.Directory, parseDirectory)
			list[i] = openRun{series: r.series, pages: pages}
			return err
		})
	}
	return list, reads.Wait()
}

// cached returns a value from a cache, or loads it once for all who ask at the same time.
func cached[T any](ctx context.Context, a *Archive, cache *lru.Cache[Ref, T], ref Ref, load func() (T, error)) (value T, err error) {
	if value, known := cache.Get(ref); known {
		return value, nil
	}
	mine := false
	loaded, err, _ := a.flights.Do(string(ref.Sum[:]), func() (any, error) {
		value, err := load()
		if mine = true; err == nil {
			cache.Add(ref, value)
		}
		return value, err
	})
	value, ok := loaded.(T)
	if !ok || err != nil && !mine && ctx.Err() == nil { // the other caller may only have given up
		return load()
	}
	return value, err
}

// overlapping returns the elements of an ascending list that have a block of a window.
func overlapping[T any](list []T, window scstore.Extent, extent func(*T) scstore.Extent) []T {
	list = list[sort.Search(len(list), func(i int) bool { return extent(&list[i]).End() > window.First }):]
	return list[:sort.Search(len(list), func(i int) bool { return extent(&list[i]).First >= window.End() })]
}

// page reads one page of a run. Errors: those of Archive.fetch.
func (a *Archive) page(ctx context.Context, series SeriesID, p pageRef) ([]entry, error) {
	page, err := cached(ctx, a, a.pages, p.Page, func() ([]entry, error) { return readList(ctx, a, series, p.Page, parsePage) })
	if err == nil && (len(page) == 0 || page[0].First != p.First || page[len(page)-1].End() != p.End()) {
		return nil, p.Page.damage(series)
	}
	return page, err
}

// pagesAtOnce is how many pages of a run a scan reads together.
const pagesAtOnce = 8

// readPage is a page, or why it cannot be read.
type readPage struct {
	pageRef
	entries []entry
	damage  *DamageError
}

// readPages reads some pages of a run together. Damage is an error unless the run is tolerant.
func (a *Archive) readPages(ctx context.Context, r openRun, refs []pageRef) (pages []*readPage, _ error) {
	for _, ref := range refs {
		pages = append(pages, &readPage{pageRef: ref})
	}
	return pages, inParallel(ctx, len(pages), pages, func(ctx context.Context, p *readPage) (err error) {
		p.entries, err = a.page(ctx, r.series, p.pageRef)
		if p.damage, _ = errors.AsType[*DamageError](err); p.damage != nil && r.tolerant {
			return nil
		}
		return err
	})
}

// scan returns the entries of a run within a window. It keeps the pages that it has read ahead, since other scans could
// push them out of the cache.
func (a *Archive) scan(ctx context.Context, r openRun, window scstore.Extent) cursor {
	unread := overlapping(r.pages, window, func(p *pageRef) scstore.Extent { return p.Extent })
	var ahead []*readPage
	var entries []entry
	return func() (piece, error) {
		for len(entries) == 0 {
			if n := min(len(unread), pagesAtOnce); len(ahead) == 0 {
				pages, err := a.readPages(ctx, r, unread[:n])
				if n == 0 || err != nil {
					return piece{}, err
				}
				ahead, unread = pages, unread[n:]
			}
			p := ahead[0]
			ahead = ahead[1:]
			if p.damage != nil {
				return piece{Extent: p.Clamp(window), lost: p.damage}, nil
			}
			entries = overlapping(p.entries, window, func(e *entry) scstore.Extent { return e.Extent })
		}
		next := piece{entry: entries[0], series: r.series}
		entries = entries[1:]
		return next.from(window.First).before(window.End()), nil
	}
}

// scanAll returns what some runs show within a window, the lowest of which comes first.
func (a *Archive) scanAll(ctx context.Context, runs []openRun, window scstore.Extent) cursor {
	// The first pages are read together, so that a guest waits for one round trip and not for one for each run.
	err := inParallel(ctx, requestsAtOnce, runs, func(ctx context.Context, r openRun) error {
		_, err := a.scan(ctx, r, window)()
		return err
	})
	shown := cursor(func() (piece, error) { return piece{}, err })
	for _, r := range slices.Backward(runs) { // the largest runs pass through the fewest overlays
		shown = overlay(shown, a.scan(ctx, r, window))
	}
	return shown
}
