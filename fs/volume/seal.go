package volume

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"scstore"
)

// changedBatch is how many extents one call requests from the table.
const changedBatch = 4096

// Manifest lists the changes of one epoch.
type Manifest struct {
	Volume    scstore.VolumeID
	Position  scstore.Position // of the sealed epoch
	Parent    scstore.Position // the epoch before it, possibly under an older fence
	SizeBytes int64
	Extents   []scstore.Extent // changed blocks, ascending; may include unchanged ones
	Root      scstore.Digest   // over the spans that Extents touch, with their content at Position
}

// Tag returns the tag of the mark that preserves the epoch.
func (m Manifest) Tag() scstore.Tag { return scstore.PositionTag(scstore.TagSealed, m.Position) }

// Seal ends the open epoch: step W5. New writes go to the next epoch at once. The sealed
// content stays readable through its mark. It is hashed and made durable, together with the
// mark, before Seal returns. A seal without changes still creates a new position. Seal may
// take long; it calls progress, if not nil, with the bytes hashed and the total. Seals run
// one at a time.
//
// The changes are those in the table's map between the parent's mark and this epoch's, so
// the list is complete even after a restart. If the parent's mark is gone, the manifest
// covers the whole volume.
//
// Errors: ErrFenced, ErrReadOnly, ErrCorrupt, ErrPoisoned, ErrBusy (too many marks); a
// *MissingError if a changed span has blocks at another host: fetch them and seal again.
// After an error the epoch is still open: the next Seal gets the same position and parent,
// and includes all changes since that parent.
func (v *Volume) Seal(ctx context.Context, progress func(done, total int64)) (Manifest, error) {
	return v.SealWith(ctx, SealOptions{Progress: progress})
}

// SealOptions says how to seal.
type SealOptions struct {
	Unhashed bool // as in SealUnhashed
	// Unsynced leaves the sync to the caller, who must not tell anybody of the epoch before it.
	Unsynced bool
	Progress func(done, total int64)
	// Meet, if not nil, is called at the point in write order at which the epoch ends. No write begins or ends until
	// it returns. If the seals of several volumes wait for each other there, their epochs end at one moment.
	Meet func()
}

// SealWith is Seal with options.
func (v *Volume) SealWith(ctx context.Context, o SealOptions) (Manifest, error) {
	if o.Progress == nil {
		o.Progress = func(int64, int64) {}
	}
	return v.sealBy(ctx, o, func(m *Manifest) error {
		if o.Unhashed {
			v.leaves.forget() // the trees lack the changes of this epoch
			return nil
		}
		return v.describe(ctx, m, o.Progress)
	})
}

// SealUnhashed is Seal without the hashing. However much was written, it takes the same time. Its
// manifest has neither Extents nor Root. Errors: those of Seal, but no *MissingError.
func (v *Volume) SealUnhashed(ctx context.Context) (Manifest, error) {
	return v.SealWith(ctx, SealOptions{Unhashed: true})
}

// sealBy ends the open epoch, and calls describe while the disk syncs.
func (v *Volume) sealBy(ctx context.Context, o SealOptions, describe func(*Manifest) error) (Manifest, error) {
	select {
	case <-v.sealing:
	case <-ctx.Done():
		return Manifest{}, fmt.Errorf("seal %s: %w", v.id, context.Cause(ctx))
	}
	defer func() {
		v.sealing <- struct{}{}
		if v.closed.Load() {
			v.forgetLeaves()
		}
	}()
	m, err := v.endEpoch(o.Meet)
	if err != nil {
		return Manifest{}, fmt.Errorf("seal %s: %w", v.id, err)
	}
	var syncing errgroup.Group
	if !o.Unsynced {
		syncing.Go(func() error { return v.Flush(ctx) })
	}
	err = describe(&m)
	if syncErr := syncing.Wait(); syncErr != nil {
		err = syncErr
	}
	if err == nil {
		err = v.writable()
	}
	if err != nil {
		v.leaves.forget()
		return Manifest{}, fmt.Errorf("seal %s@%s: %w", v.id, m.Position, err)
	}
	v.seal.Lock()
	v.head = m.Position
	v.seal.Unlock()
	return m, nil
}

// Committed reports that the epoch at p was committed: step W7. It removes the marks of
// earlier seals; to keep one of those positions, give it another tag first. Durable with
// the next Flush. Errors: those of the table.
func (v *Volume) Committed(p scstore.Position) error {
	if v.table == nil {
		return fmt.Errorf("volume %s: %w", v.id, scstore.ErrReadOnly)
	}
	for _, tag := range v.table.Marks() {
		if tag.Kind == scstore.TagSealed && tag.Position().Compare(p) < 0 {
			if err := v.table.Unmark(tag); err != nil {
				return fmt.Errorf("volume %s: %w", v.id, err)
			}
		}
	}
	return nil
}

// endEpoch ends the epoch. This is the point in write order that the seal captures.
func (v *Volume) endEpoch(meet func()) (Manifest, error) {
	v.seal.Lock()
	defer v.seal.Unlock()
	if meet != nil {
		meet()
	}
	if err := v.writable(); err != nil {
		return Manifest{}, err
	}
	if v.head.Epoch == math.MaxUint64 {
		return Manifest{}, fmt.Errorf("no epoch after %s: %w", v.head, scstore.ErrInvalid)
	}
	m := Manifest{Volume: v.id, Parent: v.head, SizeBytes: v.Size()}
	m.Position = scstore.Position{Fence: v.fence, Epoch: v.head.Epoch + 1}
	err := v.table.Mark(m.Tag())
	if errors.Is(err, scstore.ErrExists) { // from a Seal that failed
		if err = v.table.Unmark(m.Tag()); err == nil {
			err = v.table.Mark(m.Tag())
		}
	}
	return m, err
}

// describe completes the manifest of an ended epoch.
func (v *Volume) describe(ctx context.Context, m *Manifest, progress func(done, total int64)) error {
	view, err := v.table.At(m.Tag())
	if err != nil {
		return err
	}
	defer view.Release()
	if m.Extents, err = v.changed(ctx, m); err != nil {
		return err
	}
	chain := v.chainAt(view)
	h := spanHasher{chain: chain, sizeBytes: m.SizeBytes, cache: &v.leaves, at: m.Position}
	m.Root, err = h.root(ctx, m.Extents, progress)
	return err
}

// changed lists the blocks written between the parent and the epoch.
func (v *Volume) changed(ctx context.Context, m *Manifest) ([]scstore.Extent, error) {
	whole := scstore.Extent{Count: uint64(m.SizeBytes) / scstore.BlockSize}
	var from scstore.Tag // the table's beginning, if nothing was ever sealed
	if m.Parent != (scstore.Position{}) {
		from = scstore.PositionTag(scstore.TagSealed, m.Parent)
		if !v.table.Marked(from) {
			return []scstore.Extent{whole}, nil
		}
	}
	return Changed(ctx, v.table, from, m.Tag(), whole)
}

// Changes is the part of a Table that lists the changes between two marks.
type Changes interface {
	Changed(ctx context.Context, from, to scstore.Tag, start scstore.BlockIndex, limit int) ([]scstore.Extent, error)
}

// Changed lists the blocks of window that were written between two marks of a table, in at
// most MaxManifestExtents extents; if there are more, neighbours are merged. The zero tag
// means the beginning as from, and the head as to. Errors: those of the table.
func Changed(ctx context.Context, t Changes, from, to scstore.Tag, window scstore.Extent) ([]scstore.Extent, error) {
	set := extentSet{blocks: uint64(window.End()), grain: 1, limit: MaxManifestExtents}
	for start := window.First; start < window.End(); {
		part, err := t.Changed(ctx, from, to, start, changedBatch)
		if err != nil {
			return nil, err
		}
		for _, e := range part {
			if e = e.Clamp(window); e.Count > 0 {
				set.add(e)
			}
		}
		if len(part) < changedBatch {
			break
		}
		start = part[len(part)-1].End()
	}
	if len(set.list) > 0 && set.list[0].First < window.First { // it was rounded to a grain
		set.list[0] = set.list[0].Clamp(window)
	}
	return set.list, nil
}

// Link is a base whose reads depend on the reader at the top of its chain.
type Link interface {
	Reader
	// Beneath returns the same base for a chain with another view at its top.
	Beneath(top Reader) Reader
}

// chainAt returns the chain of the volume with a view in place of its head.
func (v *Volume) chainAt(view Reader) []Reader {
	chain := []Reader{view}
	for _, base := range v.chain[1:] {
		if link, ok := base.(Link); ok {
			base = link.Beneath(view)
		}
		chain = append(chain, base)
	}
	return chain
}

// DigestExtents returns the root over the spans that the extents touch, as the chain shows
// them, nearest reader first. It equals the root in the manifest of an epoch that changed
// these extents. Errors: ErrCorrupt, a *MissingError.
func DigestExtents(ctx context.Context, chain []Reader, sizeBytes int64, extents []scstore.Extent) (scstore.Digest, error) {
	h := spanHasher{chain: chain, sizeBytes: sizeBytes}
	return h.root(ctx, extents, func(int64, int64) {})
}

// Digest returns the root over all spans of the volume that have data. It equals the root
// in the manifest of an epoch that wrote exactly those spans. It identifies an image.
// Errors: ErrCorrupt, a *MissingError.
func (v *Volume) Digest(ctx context.Context, progress func(done, total int64)) (scstore.Digest, error) {
	if progress == nil {
		progress = func(int64, int64) {}
	}
	var extents []scstore.Extent
	whole := scstore.Extent{Count: uint64(v.Size()) / scstore.BlockSize}
	if err := eachPiece(v.chain, whole, func(p scstore.Piece) {
		if p.State != scstore.PieceHole {
			extents = appendExtent(extents, p.Extent)
		}
	}); err != nil {
		return scstore.Digest{}, fmt.Errorf("digest %s: %w", v.id, err)
	}
	h := spanHasher{chain: v.chain, sizeBytes: v.Size()}
	d, err := h.root(ctx, extents, progress)
	if err != nil {
		return scstore.Digest{}, fmt.Errorf("digest %s: %w", v.id, err)
	}
	return d, nil
}

// SealedDigest returns the digest of a span at a position that this Volume has sealed, if
// it is cached. That saves reading and hashing the span again. The result equals that of
// DigestSpan on a view of the position.
func (v *Volume) SealedDigest(number uint64, at scstore.Position) (scstore.Digest, bool) {
	if at.Compare(v.Head()) > 0 {
		return scstore.Digest{}, false // the seal is in progress, and may fail
	}
	return v.leaves.digest(number, at)
}

// hashAhead is how many spans are hashed before their digests enter the root.
const hashAhead = 64

// spanHasher hashes spans, on all cores.
type spanHasher struct {
	chain     []Reader
	sizeBytes int64            // of the volume
	cache     *leafCache       // trees of the spans before the changes in extents; nil: none
	at        scstore.Position // position of the content, for the cache
}

// touched is a span that extents touch.
type touched struct {
	number uint64
	parts  []scstore.Extent // of the span
	digest scstore.Digest
}

// root returns the root over the spans that the extents touch.
func (h *spanHasher) root(ctx context.Context, extents []scstore.Extent, progress func(done, total int64)) (scstore.Digest, error) {
	root := newRootHash(h.sizeBytes)
	if err := h.extend(ctx, root, extents, progress); err != nil {
		return scstore.Digest{}, err
	}
	return root.sum(), nil
}

// extend adds the spans that the extents touch to a root. It leaves out spans that have only zeros,
// so that the root does not depend on how zeros are stored. It finds runs of such spans in
// the map, without reading them.
func (h *spanHasher) extend(ctx context.Context, root rootHash, extents []scstore.Extent, progress func(done, total int64)) error {
	extents, zeros, err := splitZeros(h.chain, h.sizeBytes, extents)
	if err != nil {
		return err
	}
	h.cache.zeroSpans(zeros, h.at)
	var total, done int64
	for _, e := range extents {
		total += int64(e.Count) * scstore.BlockSize
	}
	var spans []touched
	for next := uint64(0); len(extents) > 0; {
		if spans, extents = nextSpans(spans[:0], &next, extents); len(spans) == 0 {
			break
		}
		if err := h.digests(ctx, spans); err != nil {
			return err
		}
		for _, s := range spans {
			if s.digest != HoleSpanDigest() {
				root.add(s.number, s.digest)
			}
			for _, e := range s.parts {
				done += int64(e.Count) * scstore.BlockSize
			}
		}
		progress(done, total)
	}
	return nil
}

// nextSpans appends the next spans that the extents touch, from number next on, and returns the
// extents that may reach later ones.
func nextSpans(list []touched, next *uint64, extents []scstore.Extent) (_ []touched, rest []scstore.Extent) {
	for len(extents) > 0 && len(list) < hashAhead {
		s := touched{number: max(*next, uint64(extents[0].First)/SpanBlocks)}
		s.parts, extents = partsOf(s.number, extents)
		if *next = s.number + 1; len(s.parts) > 0 {
			list = append(list, s)
		}
	}
	return list, extents
}

// digests hashes spans.
func (h *spanHasher) digests(ctx context.Context, spans []touched) error {
	var workers errgroup.Group
	var last atomic.Int64
	for range min(runtime.GOMAXPROCS(0), len(spans)) {
		workers.Go(func() (err error) {
			buf := spanBuffers.Get().(*[SpanBlocks * scstore.BlockSize]byte)
			defer spanBuffers.Put(buf)
			for i := int(last.Add(1)); i <= len(spans) && err == nil; i = int(last.Add(1)) {
				s := &spans[i-1]
				if err = ctx.Err(); err == nil {
					s.digest, err = h.digest(s.number, s.parts, buf[:])
				}
			}
			return err
		})
	}
	return workers.Wait()
}

var spanBuffers = sync.Pool{New: func() any { return new([SpanBlocks * scstore.BlockSize]byte) }}

// digest returns the digest of a span in which parts changed since it was cached. buf has room for
// a span.
func (h *spanHasher) digest(span uint64, parts []scstore.Extent, buf []byte) (scstore.Digest, error) {
	first := scstore.BlockIndex(span * SpanBlocks)
	known, fresh := h.cache.get(span), false
	if known == nil {
		known, fresh = &knownSpan{tree: holeTree()}, true
		parts = []scstore.Extent{{First: first, Count: SpanBlocks}}
	}
	for _, e := range parts {
		p, err := h.read(e, buf)
		if err != nil {
			return scstore.Digest{}, err
		}
		known.tree.set(int(e.First-first), p)
	}
	sum := known.tree.fold()
	h.cache.note(span, known, fresh, h.at, sum)
	return sum, nil
}

// read reads blocks, up to the volume's end, to the beginning of buf.
func (h *spanHasher) read(e scstore.Extent, buf []byte) ([]byte, error) {
	e = e.Clamp(scstore.Extent{Count: uint64(h.sizeBytes) / scstore.BlockSize})
	p := buf[:e.Count*scstore.BlockSize]
	pieces, _, err := readChain(h.chain, e, p, nil, false)
	if err == nil {
		err = missing(h.chain, pieces)
	}
	return p, err
}
