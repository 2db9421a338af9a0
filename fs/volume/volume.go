package volume

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"scstore"
)

// MaxRequestBytes bounds one read or write.
const MaxRequestBytes = 32 << 20

// Reader is a readable table, or a view of one: *block.Table, *block.View and *block.Pin.
type Reader interface {
	// ReadBlocks fills p with whole blocks from first on and appends the runs without data
	// to gaps: holes, where p is zeroed, and absent and remote blocks, where p is
	// undefined. If now is set and it would have to wait for the device, ok is false.
	ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, now bool) (_ []scstore.Piece, ok bool, err error)
	// Status appends pieces that cover the extent in order. After block.MaxStatusPieces it
	// stops and covers only the beginning.
	Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error)
	// SizeBytes returns the size; blocks beyond it are absent.
	SizeBytes() int64
}

// View is a Reader of one moment, valid until Release.
type View interface {
	Reader
	Release()
}

// Table has a volume's own blocks. *block.Table implements it, except that its At returns a
// type of its own.
type Table interface {
	Reader
	WriteBlocks(first scstore.BlockIndex, p []byte) error
	ZeroBlocks(e scstore.Extent, discard bool) error
	Publish() error
	Sync(ctx context.Context) error
	// Writes grows with each write and zeroing that changes a block.
	Writes() uint64

	// Mark keeps the current content under a tag; durable with the next Sync.
	Mark(tag scstore.Tag) error
	// Unmark removes a tag.
	Unmark(tag scstore.Tag) error
	// Marks returns the tags, oldest first.
	Marks() []scstore.Tag
	// Marked reports whether the tag is in use.
	Marked(tag scstore.Tag) bool
	// At returns a view of the content under a tag.
	At(tag scstore.Tag) (View, error)
	// Changed returns the blocks that were written between two marks, ascending from start
	// on, in at most limit extents. The zero tag means the beginning as from, and the head
	// as to.
	Changed(ctx context.Context, from, to scstore.Tag, start scstore.BlockIndex, limit int) ([]scstore.Extent, error)
}

// Options configures a Volume.
type Options struct {
	ID scstore.VolumeID
	// Table has the volume's own blocks if the volume is writable, View if it is read-only.
	// Set exactly one.
	Table Table
	View  Reader
	// Base has the readers that supply blocks absent from the volume's own, nearest first:
	// tables, or views of them at a mark.
	Base []Reader
	// Fence is the fence under which the volume is written. The next sealed epoch has it in
	// its position.
	Fence scstore.Fence
	// Head is the position of the last committed epoch, under this fence or an older one.
	// The next epoch has it as parent. Zero: none.
	Head scstore.Position
}

// FencedError reports the higher fence that ended a writer's right. It wraps ErrFenced.
type FencedError struct {
	Held, Current scstore.Fence
}

// Error names both fences.
func (e *FencedError) Error() string {
	return fmt.Sprintf("fence %d was superseded by %d: %v", e.Held, e.Current, scstore.ErrFenced)
}

// Unwrap returns ErrFenced.
func (e *FencedError) Unwrap() error { return scstore.ErrFenced }

// MissingError reports that an operation needs blocks whose newest content is at another
// host. Fetch them into the table that lacks them, and retry. It wraps ErrAbsent.
type MissingError struct {
	Level   int              // 0: the volume's own table; n: its n-th base
	Extents []scstore.Extent // in that level, ascending; other levels may lack more
}

// Error says how many blocks are missing, and where the first is.
func (e *MissingError) Error() string {
	return fmt.Sprintf("%d blocks from block %d on, level %d: %v", scstore.CountBlocks(e.Extents), e.Extents[0].First, e.Level, scstore.ErrAbsent)
}

// Unwrap returns ErrAbsent.
func (e *MissingError) Unwrap() error { return scstore.ErrAbsent }

// Volume is an open volume. All methods are safe for concurrent use.
type Volume struct {
	id      scstore.VolumeID
	table   Table    // nil: read-only
	chain   []Reader // the volume's own blocks, then its bases
	fence   scstore.Fence
	current atomic.Uint64 // the highest known fence; if above fence: fenced out
	closed  atomic.Bool

	// sealing has a token while no Seal is running. Whoever took it may use leaves.
	sealing chan struct{}
	leaves  leafCache
	// seal is held shared by writers, and exclusively by Seal while it ends the epoch.
	seal sync.RWMutex
	head scstore.Position // of the last manifest; guarded by seal

	// ragged is held shared by writes of whole blocks, and exclusively by writes that read
	// a block to change a part of it.
	ragged sync.RWMutex
}

// Open returns the volume. Errors: ErrInvalid.
func Open(o Options) (*Volume, error) {
	if (o.Table == nil) == (o.View == nil) || o.ID.IsZero() {
		return nil, fmt.Errorf("open volume %s: no table: %w", o.ID, scstore.ErrInvalid)
	}
	if o.Table != nil && o.Fence < o.Head.Fence {
		return nil, fmt.Errorf("open volume %s under fence %d: its head is %s: %w", o.ID, o.Fence, o.Head, scstore.ErrInvalid)
	}
	v := &Volume{id: o.ID, table: o.Table, fence: o.Fence, head: o.Head, sealing: make(chan struct{}, 1)}
	v.chain = append(v.chain, o.View)
	if o.Table != nil {
		v.chain[0] = o.Table
	}
	v.chain = append(v.chain, o.Base...)
	v.sealing <- struct{}{}
	v.current.Store(uint64(v.fence))
	return v, nil
}

// ID returns the volume's id.
func (v *Volume) ID() scstore.VolumeID { return v.id }

// Size returns the size in bytes, a multiple of 4096.
func (v *Volume) Size() int64 { return v.chain[0].SizeBytes() }

// ReadOnly reports whether writes are refused.
func (v *Volume) ReadOnly() bool { return v.table == nil }

// Fence returns the fence under which the volume is written.
func (v *Volume) Fence() scstore.Fence { return v.fence }

// Writes returns a number that grows with each request that changes a block. It is 0 for a
// read-only volume.
func (v *Volume) Writes() uint64 {
	if v.table == nil {
		return 0
	}
	return v.table.Writes()
}

// Head returns the position of the last epoch that has a manifest.
func (v *Volume) Head() scstore.Position {
	v.seal.RLock()
	defer v.seal.RUnlock()
	return v.head
}

// Revoke reports that fence was granted. If it is higher than the volume's own, all later
// writes and flushes fail.
func (v *Volume) Revoke(fence scstore.Fence) {
	for {
		old := v.current.Load()
		if uint64(fence) <= old || v.current.CompareAndSwap(old, uint64(fence)) {
			return
		}
	}
}

// Close ends the use of the volume. It does not make writes more durable.
func (v *Volume) Close() error {
	v.closed.Store(true)
	v.forgetLeaves()
	return nil
}

// forgetLeaves frees the cached trees of a closed volume.
func (v *Volume) forgetLeaves() {
	select {
	case <-v.sealing:
		v.leaves.forget()
		v.sealing <- struct{}{}
	default: // the running Seal does it when it ends
	}
}

// writable does the checks of step W2.
func (v *Volume) writable() error {
	switch {
	case v.closed.Load():
		return fmt.Errorf("volume %s: %w", v.id, scstore.ErrClosed)
	case v.table == nil:
		return fmt.Errorf("volume %s: %w", v.id, scstore.ErrReadOnly)
	case v.current.Load() != uint64(v.fence):
		return fmt.Errorf("volume %s: %w", v.id, &FencedError{v.fence, scstore.Fence(v.current.Load())})
	}
	return nil
}

// check bounds a request.
func (v *Volume) check(off, length int64) error {
	if off < 0 || length < 0 || off > v.Size() || length > v.Size()-off {
		return fmt.Errorf("volume %s: bytes %d+%d of %d: %w", v.id, off, length, v.Size(), scstore.ErrInvalid)
	}
	return nil
}

func aligned(off, length int64) bool { return (off|length)%scstore.BlockSize == 0 }

// cover returns the blocks that the bytes touch.
func cover(off, length int64) scstore.Extent {
	first := off / scstore.BlockSize
	end := (off + length + scstore.BlockSize - 1) / scstore.BlockSize
	return scstore.Extent{First: scstore.BlockIndex(first), Count: uint64(end - first)}
}

// within returns the blocks that lie completely within the bytes.
func within(off, length int64) scstore.Extent {
	first := (off + scstore.BlockSize - 1) / scstore.BlockSize
	end := (off + length) / scstore.BlockSize
	return scstore.Extent{First: scstore.BlockIndex(first), Count: uint64(max(end-first, 0))}
}

// Publish makes earlier writes survive the death of this process. Call it before
// acknowledging a write: guarantee G2 (a).
func (v *Volume) Publish() error {
	if v.table == nil {
		return nil
	}
	return v.table.Publish()
}

// Flush makes every write that returned before the call durable: step W4, guarantee G2 (b).
// Errors: ErrFenced, ErrPoisoned. After an error, nothing is known about unflushed writes.
func (v *Volume) Flush(ctx context.Context) error {
	if v.table == nil {
		return nil
	}
	if err := v.writable(); err != nil {
		return err
	}
	if err := v.table.Sync(ctx); err != nil {
		return fmt.Errorf("flush: %w", err)
	}
	return v.writable()
}

// ReadAt fills p from byte off and appends to holes the ranges without data, clipped to the
// request, in order: steps R2 to R6. Errors: ErrInvalid, ErrCorrupt for bytes that fail to
// verify, ErrClosed, a *MissingError for blocks at another host.
func (v *Volume) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	holes, _, err := v.read(p, off, holes, false)
	return holes, err
}

// ReadNowAt is ReadAt that waits neither for the device nor for another host. If it would
// have to, ok is false and p is undefined.
func (v *Volume) ReadNowAt(p []byte, off int64, holes []scstore.Range) (_ []scstore.Range, ok bool, err error) {
	return v.read(p, off, holes, true)
}

func (v *Volume) read(p []byte, off int64, holes []scstore.Range, now bool) ([]scstore.Range, bool, error) {
	if err := v.check(off, int64(len(p))); err != nil || len(p) == 0 {
		return holes, err == nil, err
	}
	if v.closed.Load() {
		return holes, false, fmt.Errorf("volume %s: %w", v.id, scstore.ErrClosed)
	}
	e, buf := cover(off, int64(len(p))), p
	if !aligned(off, int64(len(p))) {
		buf = make([]byte, e.Count*scstore.BlockSize)
	}
	var few [8]scstore.Piece
	pieces, ok, err := v.readBlocks(e.First, buf, few[:0], now)
	if err != nil || !ok {
		return holes, ok, err
	}
	if len(pieces) > 0 {
		if err := v.missing(pieces); err != nil {
			if now {
				return holes, false, nil
			}
			return holes, false, fmt.Errorf("read: %w", err)
		}
	}
	if !aligned(off, int64(len(p))) {
		copy(p, buf[off-e.First.Offset():])
	}
	for _, piece := range pieces {
		from, to := max(piece.First.Offset(), off), min(piece.End().Offset(), off+int64(len(p)))
		holes = appendRange(holes, scstore.Range{Offset: from, Length: to - from, State: scstore.RangeHole})
	}
	return holes, true, nil
}

// appendRange appends r and joins it to the last range if the two are adjacent and have the
// same state.
func appendRange(dst []scstore.Range, r scstore.Range) []scstore.Range {
	if n := len(dst); n > 0 && dst[n-1].State == r.State && dst[n-1].Offset+dst[n-1].Length == r.Offset {
		dst[n-1].Length += r.Length
		return dst
	}
	return append(dst, r)
}

// readBlocks reads whole blocks through the base chain: step R3. It appends the runs
// without data at any level, where p is zeroed, and the runs that are remote at some level,
// where p is undefined, in order.
func (v *Volume) readBlocks(first scstore.BlockIndex, p []byte, pieces []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	pieces, ok, err := v.chain[0].ReadBlocks(first, p, pieces, now)
	if err != nil || !ok {
		return pieces, ok, err
	}
	absent := false
	for _, piece := range pieces {
		absent = absent || piece.State == scstore.PieceAbsent
	}
	if !absent {
		return pieces, true, nil
	}
	var out []scstore.Piece
	for _, piece := range pieces {
		if piece.State != scstore.PieceAbsent {
			out = append(out, piece)
			continue
		}
		part := p[(piece.First - first).Offset():][:piece.Count*scstore.BlockSize]
		if out, ok, err = readChain(v.chain[1:], piece.Extent, part, out, now); err != nil || !ok {
			return out, ok, err
		}
	}
	return out, true, nil
}

// readChain reads each block of an extent from the first reader of the chain that knows it.
func readChain(chain []Reader, e scstore.Extent, p []byte, out []scstore.Piece, now bool) ([]scstore.Piece, bool, error) {
	if len(chain) == 0 {
		clear(p)
		return append(out, scstore.Piece{Extent: e, State: scstore.PieceHole}), true, nil
	}
	size := scstore.Extent{Count: uint64(chain[0].SizeBytes()) / scstore.BlockSize}
	in := e.Clamp(size)
	inside := p[:in.Count*scstore.BlockSize]
	if in.Count > 0 {
		pieces, ok, err := chain[0].ReadBlocks(in.First, inside, nil, now)
		if err != nil || !ok {
			return out, ok, err
		}
		for _, piece := range pieces {
			if piece.State != scstore.PieceAbsent {
				out = append(out, piece)
				continue
			}
			part := inside[(piece.First - in.First).Offset():][:piece.Count*scstore.BlockSize]
			if out, ok, err = readChain(chain[1:], piece.Extent, part, out, now); err != nil || !ok {
				return out, ok, err
			}
		}
	}
	if rest := e.Count - in.Count; rest > 0 {
		clear(p[len(inside):])
		out = append(out, scstore.Piece{First: e.First + scstore.BlockIndex(in.Count), Count: rest, State: scstore.PieceHole})
	}
	return out, true, nil
}

// missing returns a *MissingError if one of the pieces is remote.
func (v *Volume) missing(pieces []scstore.Piece) error { return missing(v.chain, pieces) }

// missing returns a *MissingError with the remote pieces of a read through the chain. It
// covers only the first level at which any are remote.
func missing(chain []Reader, pieces []scstore.Piece) error {
	var remote []scstore.Extent
	for _, p := range pieces {
		if p.State == scstore.PieceRemote {
			remote = append(remote, p.Extent)
		}
	}
	for level := 0; level < len(chain) && len(remote) > 0; level++ {
		e := &MissingError{Level: level}
		blocks := scstore.Extent{Count: uint64(chain[level].SizeBytes()) / scstore.BlockSize}
		var found []scstore.Piece
		for _, x := range remote {
			if x = x.Clamp(blocks); x.Count == 0 {
				continue
			}
			var err error
			if found, err = chain[level].Status(x, found[:0]); err != nil {
				return err
			}
			for _, p := range found {
				if p.State == scstore.PieceRemote {
					e.Extents = append(e.Extents, p.Extent)
				}
			}
		}
		if len(e.Extents) > 0 {
			return e
		}
	}
	if len(remote) > 0 { // else they were filled meanwhile
		return &MissingError{Extents: remote}
	}
	return nil
}
