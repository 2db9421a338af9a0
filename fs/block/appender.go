package block

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"scstore"
)

const (
	// directWriteBytes is the size from which a write goes directly from the caller's
	// buffer to the file. Smaller writes are copied to the group's buffer first.
	directWriteBytes = 64 << 10
	// After smallSyncs syncs in a row of at most smallSyncBytes, the log writes zeros ahead of itself.
	smallSyncBytes = 32 << 10
	smallSyncs     = 8
)

// appender is one append stream: the open group at the end of the active segment. It has no
// lock of its own. Store.logMu guards the log's appender, Store.ckptMu the two others.
type appender struct {
	store  *Store
	stream stream
	seg    *segment // nil before the first append

	// The open group. buf holds its header page and the data pages of small writes, each at
	// the offset of its slot.
	buf    []byte
	header groupHeader
	open   bool
	last   record // the last record; a contiguous write extends it
	lastAt int    // its place in header.body

	// seq is that of the next record. It stays 0 in the cold stream: replay follows no such
	// header, and none proves anything to it.
	seq     uint64
	written int  // slots below this are in the file
	dirty   bool // the header in buf is newer than the one in the file
	chain   uint32
	started int64 // bytes of seg for which writeback was started

	unsynced []*segment // written to since their last sync, oldest first
	taken    []*segment // by the current draft of a checkpoint
}

func newAppender(s *Store, kind stream) *appender {
	return &appender{store: s, stream: kind, seq: 1, buf: make([]byte, (1+maxGroupBlocks)*scstore.BlockSize),
		header: groupHeader{body: make([]byte, 0, recordRoom)}}
}

// append writes as much of r as fits at the end of the stream. It returns the number of
// blocks written (0 for a record without slots) and their location. data holds r.count
// blocks, or nothing. Errors: errNeedSegment if the caller has to supply a segment first;
// nothing was written then.
func (a *appender) append(r record, data []byte) (int, loc, error) {
	if r.kind.hasSlots() && a.extends(&r) {
		if n := min(int(r.count), (recordRoom-len(a.header.body))/4, a.seg.tableSlot-a.seg.next); n > 0 {
			at := a.seg.next
			a.last.count += uint64(n)
			binary.BigEndian.PutUint16(a.header.body[a.lastAt+14:], uint16(a.last.count))
			return n, makeLoc(a.seg.id, at), a.place(data[:n*scstore.BlockSize])
		}
	}
	need := recordSize + r.kind.extraSize(min(r.count, 1))
	for !a.fits(need, r.kind.hasSlots()) {
		if err := a.openGroup(r.kind.hasSlots()); err != nil {
			return 0, 0, err
		}
	}
	n := 0
	if r.kind.hasSlots() {
		n = min(int(r.count), (recordRoom-len(a.header.body)-recordSize)/4, a.seg.tableSlot-a.seg.next)
		r.count, r.sums = uint64(n), nil
	}
	if r.kind != recordRootPage { // which has the number of its checkpoint there
		r.seq = a.seq
	}
	if a.seq != 0 {
		a.seq++
	}
	at := a.seg.next
	a.last, a.lastAt = r, len(a.header.body)
	a.header.body = r.appendTo(a.header.body)
	a.header.records++
	a.dirty = true
	if n == 0 {
		return 0, 0, nil
	}
	return n, makeLoc(a.seg.id, at), a.place(data[:n*scstore.BlockSize])
}

// extends reports whether r continues the group's last record.
func (a *appender) extends(r *record) bool {
	return a.open && a.header.records > 0 && a.last.kind == r.kind && a.last.table == r.table &&
		a.last.gen == r.gen && a.last.first+a.last.count == r.first && r.kind == recordData
}

func (a *appender) fits(need int, slots bool) bool {
	return a.open && len(a.header.body)+need <= recordRoom && (!slots || a.seg.next < a.seg.tableSlot)
}

// place puts whole blocks into the next slots and records their checksums.
func (a *appender) place(data []byte) error {
	first := a.seg.next
	n := len(data) / scstore.BlockSize
	for i := range n {
		block := data[i*scstore.BlockSize : (i+1)*scstore.BlockSize]
		sum := a.seg.seed.sum(block, first+i)
		a.seg.setSum(first+i, sum)
		a.header.body = binary.BigEndian.AppendUint32(a.header.body, sum)
	}
	a.seg.next += n
	a.header.dataSlots += n
	a.seg.live.Add(int64(n))
	a.dirty = true
	if len(data) < directWriteBytes {
		copy(a.buf[(first-a.header.slot)*scstore.BlockSize:], data)
		return nil
	}
	if err := a.writePending(first); err != nil {
		return err
	}
	if _, err := a.seg.file.WriteAt(data, int64(first)*scstore.BlockSize); err != nil {
		return fmt.Errorf("append to segment %x: %w", a.seg.id, err)
	}
	a.written = a.seg.next
	a.seg.visible.Store(int32(a.written))
	return nil
}

// writePending writes the buffered slots below end to the file.
func (a *appender) writePending(end int) error {
	if a.written >= end {
		return nil
	}
	from, to := (a.written-a.header.slot)*scstore.BlockSize, (end-a.header.slot)*scstore.BlockSize
	if _, err := a.seg.file.WriteAt(a.buf[from:to], int64(a.written)*scstore.BlockSize); err != nil {
		return fmt.Errorf("append to segment %x: %w", a.seg.id, err)
	}
	a.written = end
	a.seg.visible.Store(int32(end))
	return nil
}

// publish writes everything appended so far to the file, so that it survives the death of
// this process. The header is written last, or together with the data.
func (a *appender) publish() error {
	if !a.dirty {
		return nil
	}
	a.header.revision++
	a.header.synced = a.store.synced.Load()
	a.header.sum = a.header.encode(a.store.id, a.buf[:scstore.BlockSize])
	headerWritten := a.written > a.header.slot
	if err := a.writePending(a.seg.next); err != nil {
		return err
	}
	if headerWritten {
		if _, err := a.seg.file.WriteAt(a.buf[:scstore.BlockSize], int64(a.header.slot)*scstore.BlockSize); err != nil {
			return fmt.Errorf("append to segment %x: %w", a.seg.id, err)
		}
	}
	a.dirty = false
	return nil
}

// behind returns how many bytes of the active segment still await the start of writeback.
func (a *appender) behind() int64 {
	if a.seg == nil {
		return 0
	}
	return int64(a.written)*scstore.BlockSize - a.started
}

// writeBack has the kernel start writing what is behind. It is not for the log, whose lock must
// not be held meanwhile. An error shows at the next sync.
func (a *appender) writeBack() {
	if length := a.behind(); length > 0 {
		_ = a.seg.file.WriteBack(a.started, length)
		a.started += length
	}
}

// zeroAhead fills the next slots of the active segment with zeros, if they were never written.
// The sync that follows takes longer, and the small ones after it need not allocate.
func (a *appender) zeroAhead() error {
	g := a.seg
	if g == nil || g.allocated > g.next+smallSyncBytes/scstore.BlockSize || max(g.allocated, g.next) >= g.tableSlot {
		return nil
	}
	from := max(g.allocated, g.next)
	g.allocated = min(from+minSlots, g.tableSlot)
	if err := zeroSlots(g.file, from, g.allocated); err != nil {
		return fmt.Errorf("append to segment %x: %w", g.id, err)
	}
	return nil
}

// room returns how many blocks the active segment still takes, if each has a record.
func (a *appender) room() int {
	if a.seg == nil {
		return 0
	}
	return blocksIn(a.seg.tableSlot - a.seg.next - 1)
}

// blocksIn returns how many of some slots are left for blocks, if each has a record in a header.
func blocksIn(slots int) int {
	const recordsPerGroup = recordRoom / (recordSize + 4)
	return max(slots, 0) * recordsPerGroup / (recordsPerGroup + 1)
}

// abandon returns the segments that the current draft took, and forgets them. The next append
// begins another one.
func (a *appender) abandon() (taken []*segment) {
	if taken, a.taken = a.taken, nil; len(taken) > 0 {
		a.seg, a.open, a.dirty = nil, false, false
		a.unsynced = slices.DeleteFunc(a.unsynced, func(g *segment) bool { return slices.Contains(taken, g) })
	}
	return taken
}

// closeGroup publishes the open group. Later records go to a new one.
func (a *appender) closeGroup() error {
	if !a.open {
		return nil
	}
	if err := a.publish(); err != nil {
		return err
	}
	a.open = false
	a.chain = chainSum(a.header.sum, a.header.records)
	return nil
}

// openGroup closes the open group and begins the next one. Errors: errNeedSegment if the
// active segment is full.
func (a *appender) openGroup(slots bool) error {
	if err := a.closeGroup(); err != nil {
		return err
	}
	if a.seg == nil || a.seg.next >= a.seg.tableSlot || slots && a.seg.next+1 >= a.seg.tableSlot {
		return errNeedSegment
	}
	a.header = groupHeader{
		slot: a.seg.next, segment: a.seg.id, incarnation: a.store.incarnation, seq: a.seq,
		chain: a.chain, stream: a.stream, body: a.header.body[:0],
	}
	a.open, a.written = true, a.seg.next
	a.seg.next++
	return nil
}

// use makes g the active segment and retires the one before it. begin was called on g.
func (a *appender) use(g *segment) error {
	if err := a.leave(); err != nil {
		return err
	}
	a.seg, a.written, a.started = g, 0, 0
	a.unsynced = append(a.unsynced, g)
	return nil
}

// leave retires the active segment, if there is one.
func (a *appender) leave() error {
	if err := a.closeGroup(); err != nil || a.seg == nil {
		return err
	}
	g := a.seg
	a.seg = nil
	return g.retire(a.store.cache)
}

// sync makes the whole stream durable, oldest segment first. It is the other streams' form of
// Store.Sync. No append may run at the same time.
func (a *appender) sync() error {
	if err := a.closeGroup(); err != nil {
		return err
	}
	for _, g := range a.unsynced {
		if err := g.file.Datasync(); err != nil {
			return fmt.Errorf("sync segment %x: %w", g.id, err)
		}
	}
	a.unsynced = a.unsynced[:0]
	if a.seg != nil {
		a.unsynced = append(a.unsynced, a.seg)
	}
	return nil
}

// chainSum is how the next group's header refers to this one: the header's checksum, mixed
// with the number of its records that count.
func chainSum(headerSum uint32, records int) uint32 {
	var b [6]byte
	binary.BigEndian.PutUint32(b[:], headerSum)
	binary.BigEndian.PutUint16(b[4:], uint16(records))
	return crc32.Checksum(b[:], castagnoli)
}
