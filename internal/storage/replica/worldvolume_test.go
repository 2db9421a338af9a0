package replica

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// newID draws a volume's id.
func newID() (id scstore.VolumeID) {
	binary.BigEndian.PutUint64(id[:], rand.Uint64())
	binary.BigEndian.PutUint64(id[8:], rand.Uint64())
	return id
}

// create makes a volume at a host, and places it at the sites of hosts, if any are named.
func (w *world) create(at meta.DiskID, size int64, placed ...meta.DiskID) scstore.VolumeID {
	w.t.Helper()
	return w.createOn(at, meta.CreateVolume{ID: newID(), SizeBytes: size, CreatedAtMs: 1}, placed...)
}

func (w *world) createOn(at meta.DiskID, op meta.CreateVolume, placed ...meta.DiskID) scstore.VolumeID {
	w.t.Helper()
	if err := w.hosts[at].set.Create(w.t.Context(), testGroup, op); err != nil {
		w.t.Fatal(err)
	}
	if len(placed) > 0 {
		w.place(op.ID, placed...)
	}
	return op.ID
}

// smallBlocks is the size of a small volume: 4 MiB.
const smallBlocks = 1024

// createSmall is create for a small volume with a given id.
func (h *testHost) createSmall(id scstore.VolumeID, placed ...*testHost) {
	h.w.t.Helper()
	var disks []meta.DiskID
	for _, p := range placed {
		disks = append(disks, p.disk)
	}
	h.w.createOn(h.disk, meta.CreateVolume{ID: id, SizeBytes: smallBlocks * scstore.BlockSize, CreatedAtMs: 1}, disks...)
}

// place has a volume at the sites of hosts.
func (w *world) place(id scstore.VolumeID, hosts ...meta.DiskID) {
	w.t.Helper()
	w.placeIn(meta.ModeAsync, id, hosts...)
}

// placeIn is place with another mode.
func (w *world) placeIn(mode meta.Mode, id scstore.VolumeID, hosts ...meta.DiskID) {
	w.t.Helper()
	p := meta.Placement{Mode: mode, Failover: meta.FailoverManual}
	for _, d := range hosts {
		p.Sites = append(p.Sites, siteOf(d))
	}
	w.must(testGroup, meta.SetPlacement{ID: id, Placement: p})
}

// device opens a volume at a host.
func (h *testHost) device(id scstore.VolumeID) Device {
	h.w.t.Helper()
	d, err := h.set.Open(h.w.t.Context(), id)
	if err != nil {
		h.w.t.Fatalf("open at %s: %v", h.disk, err)
	}
	return d
}

// fill writes random bytes to a volume, whole, and returns them.
func (h *testHost) fill(id scstore.VolumeID, seed uint64) []byte {
	h.w.t.Helper()
	d := h.device(id)
	p := randomBytes(int(d.Size()), seed)
	for off := 0; off < len(p); off += 1 << 20 {
		if err := d.WriteAt(p[off:min(off+1<<20, len(p))], int64(off)); err != nil {
			h.w.t.Fatal(err)
		}
	}
	return p
}

func randomBytes(n int, seed uint64) []byte {
	p := make([]byte, n)
	var key [32]byte
	binary.BigEndian.PutUint64(key[:], seed)
	_, _ = rand.NewChaCha8(key).Read(p)
	return p
}

// read returns a volume's bytes as a host shows them.
func (h *testHost) read(id scstore.VolumeID) []byte {
	h.w.t.Helper()
	d := h.device(id)
	defer d.Release()
	return readDevice(h.w.t, d)
}

func readDevice(t *testing.T, d Device) []byte {
	t.Helper()
	p := make([]byte, d.Size())
	for off := 0; off < len(p); off += 1 << 20 {
		if _, err := d.ReadAt(p[off:min(off+1<<20, len(p))], int64(off), nil); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// seal ends a volume's epoch at its owner and waits until it is in the history.
func (h *testHost) seal(id scstore.VolumeID) scstore.Position {
	h.w.t.Helper()
	r, _ := h.set.lookup(id)
	p, _, err := r.writer.seal(h.w.t.Context())
	if err != nil {
		h.w.t.Fatal(err)
	}
	h.set.reviewer.wakeUp()
	h.w.eventually("the epoch is committed", func() bool {
		var rec meta.Record
		h.view(func(st *meta.State) { rec, _ = st.Get(id) })
		return rec.Head.Compare(p.Position) >= 0
	})
	return p.Position
}

// holds reports whether a host has all of a volume at a position.
func (h *testHost) holds(id scstore.VolumeID, at scstore.Position) bool {
	r, ok := h.set.lookup(id)
	if !ok {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.facts.IsComplete(at)
}

// claims reports whether the log knows that a host has a volume at a position.
func (h *testHost) claims(id scstore.VolumeID, at scstore.Position) (yes bool) {
	h.view(func(st *meta.State) {
		for _, d := range st.CompleteHolders(id, at) {
			yes = yes || d == h.disk
		}
	})
	return yes
}

// contentFactor keeps the words of blocks with different numbers apart.
const contentFactor = 1_000_003

// content is what a block with a number holds.
func content(n uint64) []byte {
	b := make([]byte, scstore.BlockSize)
	if n != 0 {
		for i := 0; i < len(b); i += 8 {
			binary.BigEndian.PutUint64(b[i:], n*contentFactor+uint64(i))
		}
	}
	return b
}

// tryWrite writes numbers to blocks through a front end.
func (h *testHost) tryWrite(id scstore.VolumeID, blocks map[uint64]uint64) error {
	d, err := h.set.Open(h.w.t.Context(), id)
	if err != nil {
		return err
	}
	defer d.Release()
	for at, n := range blocks {
		if err := d.WriteAt(content(n), int64(at)*scstore.BlockSize); err != nil {
			return err
		}
	}
	return d.Flush(h.w.t.Context())
}

// write is tryWrite that has to succeed.
func (h *testHost) write(id scstore.VolumeID, blocks map[uint64]uint64) {
	h.w.t.Helper()
	if err := h.tryWrite(id, blocks); err != nil {
		h.w.t.Fatalf("write at %s: %v", h.site, err)
	}
}

// shows compares a volume with what is expected of some blocks.
func (h *testHost) shows(id scstore.VolumeID, blocks map[uint64]uint64) {
	h.w.t.Helper()
	d := h.device(id)
	defer d.Release()
	h.same(d, blocks)
}

func (h *testHost) same(d Device, blocks map[uint64]uint64) {
	h.w.t.Helper()
	got := make([]byte, scstore.BlockSize)
	for at, n := range blocks {
		if _, err := d.ReadAt(got, int64(at)*scstore.BlockSize, nil); err != nil {
			h.w.t.Fatalf("read block %d at %s: %v", at, h.site, err)
		}
		if !bytes.Equal(got, content(n)) {
			h.w.t.Errorf("block %d at %s does not hold %d", at, h.site, n)
		}
	}
}

// tenure returns what a host's state says of a volume's right.
func (h *testHost) tenure(id scstore.VolumeID) (t meta.Tenure) {
	h.view(func(st *meta.State) { t, _ = st.Holder(id) })
	return t
}

// copyAt returns where a disk has a complete copy, by the log.
func (h *testHost) copyAt(id scstore.VolumeID, disk meta.DiskID) (at, head scstore.Position) {
	h.view(func(st *meta.State) {
		rec, _ := st.Get(id)
		head = rec.Head
		for _, r := range st.Replicas(id) {
			if r.Disk == disk {
				at = r.Complete
			}
		}
	})
	return at, head
}

// merged returns what is there after all of these writes.
func merged(list ...map[uint64]uint64) map[uint64]uint64 {
	all := map[uint64]uint64{}
	for _, m := range list {
		maps.Copy(all, m)
	}
	return all
}
