package block

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/testkit"
)

const (
	fullBlocks   = 3072 // of each volume
	fullVolumes  = 2    // beside their clones
	fullCapacity = 32 << 20
	// ballastExtents make the map larger than the spare segments that a small map gets.
	ballastExtents = 150_000
	ballastID      = 1000
)

// fullView names the head of a volume, or one of its marks.
type fullView struct {
	volume uint64
	mark   scstore.Tag
}

// fullModel has the version of each block in each view. 0 is a block of zeros.
type fullModel map[fullView]*[fullBlocks]uint64

func (m fullModel) equal(o fullModel) bool {
	return maps.EqualFunc(m, o, func(a, b *[fullBlocks]uint64) bool { return *a == *b })
}

func (m fullModel) copyView(from, to fullView) { m[to] = new(*m[from]) }

func (m fullModel) dropVolume(volume uint64) {
	maps.DeleteFunc(m, func(v fullView, _ *[fullBlocks]uint64) bool { return v.volume == volume })
}

// fullWorld fills a small disk, frees some of it, and loses power.
type fullWorld struct {
	t          *testing.T
	rng        *rand.Rand
	runEntries uint64
	d          *crashdisk.Disk
	index      *syncedIndex
	store      *Store
	next       uint64 // version, tag or volume

	durable fullModel
	pending []func(fullModel) // a power loss leaves a prefix of them

	mu      sync.Mutex
	crashIn int         // operations of the disk; 0: never
	crashed *crashPoint // the disk at the moment of the power loss
	crashes *rand.Rand
}

var errPowerLost = errors.New("the power is lost")

func (w *fullWorld) hook(crashdisk.Op) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.crashIn--; w.crashIn == 0 {
		index := w.index.copy()
		w.crashed = &crashPoint{d: w.d.Crash(w.crashes), index: index}
	}
	return nil
}

func (w *fullWorld) open() {
	w.t.Helper()
	w.d.Fail(w.hook)
	var err error
	w.store, err = Open(w.t.Context(), Options{
		FS: w.d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, MapMemoryBytes: 1 << 20, index: w.index, runEntries: w.runEntries,
	})
	if err != nil {
		w.t.Fatalf("open: %v", err)
	}
}

func (w *fullWorld) table(volume uint64) *Table {
	tab, err := w.store.Table(testID(volume))
	if err != nil {
		w.t.Fatal(err)
	}
	return tab
}

// flush makes the pending changes durable. Errors: errPowerLost.
func (w *fullWorld) flush() error {
	if err := w.store.Sync(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.crashed != nil {
		return errPowerLost
	}
	for _, change := range w.pending {
		change(w.durable)
	}
	w.pending = nil
	return nil
}

// did records a change of one record, if it succeeded, and flushes.
func (w *fullWorld) did(err error, change func(fullModel)) error {
	if err != nil {
		return err
	}
	w.pending = append(w.pending, change)
	return w.flush()
}

func (w *fullWorld) volumes() (ids []uint64) {
	for _, info := range w.store.Tables() {
		if id := binary.BigEndian.Uint64(info.ID[8:]); id != ballastID {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids) // clones after their bases
	return ids
}

func (w *fullWorld) write(volume uint64) error {
	block, p := w.rng.Uint64N(fullBlocks), make([]byte, scstore.BlockSize)
	w.next++
	version := w.next
	if w.rng.IntN(30) == 0 {
		version = 0 // the cleaner makes a hole of it
	} else {
		fillBlock(p, block, version)
	}
	if err := w.table(volume).WriteBlocks(scstore.BlockIndex(block), p); err != nil {
		return err
	}
	w.pending = append(w.pending, func(m fullModel) { m[fullView{volume: volume}][block] = version })
	return nil
}

func (w *fullWorld) trim(volume, first, count uint64) error {
	for b := first; b < first+count; b++ {
		w.pending = append(w.pending, func(m fullModel) { m[fullView{volume: volume}][b] = 0 })
	}
	return w.table(volume).ZeroBlocks(scstore.Extent{First: scstore.BlockIndex(first), Count: count}, true)
}

// step does one random operation.
func (w *fullWorld) step() error {
	ids := w.volumes()
	volume := ids[w.rng.IntN(len(ids))]
	tab, head := w.table(volume), fullView{volume: volume}
	tags := tab.Marks()
	w.next++
	switch k := w.rng.IntN(1000); {
	case k < 10:
		return w.flush()
	case k < 20:
		return w.trim(volume, w.rng.Uint64N(fullBlocks-8), 1+w.rng.Uint64N(8))
	case k < 22 && len(tags) < 3:
		tag := numberedTag(int(w.next))
		return w.did(tab.Mark(tag), func(m fullModel) { m.copyView(head, fullView{volume, tag}) })
	case k == 22 && len(tags) > 0 && len(ids) < fullVolumes+2:
		clone := ballastID + w.next
		_, err := w.store.Create(CreateOptions{ID: testID(clone), SizeBytes: tab.SizeBytes(), Base: tab.ID(), BaseMark: tags[0]})
		return w.did(err, func(m fullModel) { m.copyView(fullView{volume, tags[0]}, fullView{volume: clone}) })
	case k == 23 && len(tags) > 0 && w.rng.IntN(3) == 0:
		last := tags[len(tags)-1]
		return w.did(tab.Rollback(last), func(m fullModel) { m.copyView(fullView{volume, last}, head) })
	}
	return w.write(volume)
}

// fill works until the disk refuses a write.
func (w *fullWorld) fill() error {
	for range 100_000 {
		if err := w.step(); errors.Is(err, scstore.ErrNoSpace) {
			return w.flush()
		} else if err != nil {
			return err
		}
	}
	return errors.New("the disk does not fill up")
}

// free removes the clones and marks, and then one of the volumes or half of each.
func (w *fullWorld) free() error {
	victim := 1 + w.rng.Uint64N(2*fullVolumes)
	for _, volume := range slices.Backward(w.volumes()) {
		if volume > fullVolumes || volume == victim {
			if err := w.did(w.store.Delete(testID(volume)), func(m fullModel) { m.dropVolume(volume) }); err != nil {
				return fmt.Errorf("remove a volume: %w", err)
			}
			continue
		}
		for _, tag := range w.table(volume).Marks() {
			if err := w.did(w.table(volume).Unmark(tag), func(m fullModel) { delete(m, fullView{volume, tag}) }); err != nil {
				return fmt.Errorf("remove a mark: %w", err)
			}
		}
		if victim > fullVolumes {
			if err := errors.Join(w.trim(volume, 0, fullBlocks/2), w.flush()); err != nil {
				return fmt.Errorf("trim: %w", err)
			}
		}
	}
	return nil
}

// createMissing creates the volumes that do not exist.
func (w *fullWorld) createMissing() error {
	for volume := uint64(1); volume <= fullVolumes; volume++ {
		if slices.Contains(w.volumes(), volume) {
			continue
		}
		_, err := w.store.Create(CreateOptions{ID: testID(volume), SizeBytes: fullBlocks * scstore.BlockSize})
		if err = w.did(err, func(m fullModel) { m[fullView{volume: volume}] = new([fullBlocks]uint64) }); err != nil {
			return fmt.Errorf("create a volume: %w", err)
		}
	}
	return nil
}

// relieve removes something. Then two segments of writes must succeed at the first attempt.
func (w *fullWorld) relieve() error {
	if err := w.free(); err != nil {
		return err
	}
	if err := w.createMissing(); err != nil {
		return err
	}
	for n := range 2 * testSlots {
		if err := w.write(1 + w.rng.Uint64N(fullVolumes)); err != nil {
			return fmt.Errorf("write %d after a removal: %w", n, err)
		}
	}
	return w.flush()
}

// observe reads every view.
func (w *fullWorld) observe() fullModel {
	m := fullModel{}
	for _, volume := range w.volumes() {
		tab := w.table(volume)
		m[fullView{volume: volume}] = w.versions(&View{table: tab, gen: headGen})
		for _, tag := range tab.Marks() {
			pin, err := tab.At(tag)
			if err != nil {
				w.t.Fatal(err)
			}
			m[fullView{volume, tag}] = w.versions(&pin.View)
			pin.Release()
		}
	}
	return m
}

func (w *fullWorld) versions(v *View) *[fullBlocks]uint64 {
	out, p := new([fullBlocks]uint64), make([]byte, fullBlocks*scstore.BlockSize)
	gaps, _, err := v.ReadBlocks(0, p, nil, false)
	if err != nil {
		w.t.Fatal(err)
	}
	for b := range uint64(fullBlocks) {
		end := p[(b+1)*scstore.BlockSize-16:]
		if out[b] = binary.BigEndian.Uint64(end[8:]); out[b] != 0 && binary.BigEndian.Uint64(end) != b {
			w.t.Fatalf("block %d has the data of block %d", b, binary.BigEndian.Uint64(end))
		}
	}
	if base := v.table.BaseView(); base != nil {
		below := w.versions(base)
		for _, gap := range gaps {
			if gap.State == scstore.PieceAbsent {
				copy(out[gap.First:gap.End()], below[gap.First:])
			}
		}
	}
	return out
}

// restart opens the disk as the power loss left it, and checks that it shows the flushed state
// with a prefix of the later changes.
func (w *fullWorld) restart() {
	w.t.Helper()
	w.d.Fail(nil)
	w.store.abandon()
	w.d, w.index, w.crashed = w.crashed.d, w.crashed.index, nil
	w.open()
	got := w.observe()
	for ; !got.equal(w.durable); w.pending = w.pending[1:] {
		if len(w.pending) == 0 {
			w.t.Fatalf("no prefix of the changes explains the content; recovery: %+v", w.store.Recovery())
		}
		w.pending[0](w.durable)
	}
	w.pending = nil
	for _, d := range w.store.Damage() {
		if !d.Healed {
			w.t.Fatalf("damage without rot: %+v", d)
		}
	}
	extents, err := w.table(ballastID).Remote(w.t.Context(), 0, 2*ballastExtents)
	if err != nil || len(extents) != ballastExtents {
		w.t.Fatalf("%d extents of the ballast: %v", len(extents), err)
	}
}

// addBallast gives the map entries that take no slots.
func addBallast(t testing.TB, s *Store, extents int) {
	t.Helper()
	tab := mustCreate(t, s, CreateOptions{ID: testID(ballastID), SizeBytes: 2 * int64(extents) * scstore.BlockSize})
	for n := range scstore.BlockIndex(extents) {
		if err := tab.MarkRemote([]scstore.Extent{{First: 2 * n, Count: 1}}, scstore.Tag{}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.GC(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// A disk whose map is larger than its spare segments is filled with writes, marks, clones and
// trims, and loses power at any moment. Each time it opens, has the right data, and takes writes
// again after a removal.
func TestFull_OpensAndIsFreedAfterEveryPowerLoss(t *testing.T) {
	first := testkit.Seed(t)
	seeds := testkit.Cases(1, uint64(12))
	if testkit.Race {
		seeds = min(seeds, 3) // One seed takes a minute there. Three reach each length of a run.
	}
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := &fullWorld{
				t: t, rng: rand.New(rand.NewPCG(seed, 1)), crashes: rand.New(rand.NewPCG(seed, 2)), runEntries: []uint64{0, 2000, 500}[seed%3],
				d: crashdisk.New(crashdisk.Options{Seed: seed, CapacityBytes: fullCapacity}), index: &syncedIndex{}, durable: fullModel{},
			}
			w.open()
			defer func() { w.store.abandon() }()
			addBallast(t, w.store, ballastExtents)
			if st := w.store.Stats(); st.MapBytes <= reserveDiscards*w.store.segmentBytes() {
				t.Fatalf("the map has only %d bytes", st.MapBytes)
			}
			for range testkit.Cases(2, 10) {
				w.round()
			}
		})
	}
}

// round checks that a removal lets writes continue, and then fills and frees until the power is lost.
func (w *fullWorld) round() {
	err := w.relieve()
	atTheBrim := w.rng.IntN(2) == 0 // most operations of the disk happen before it is full
	if err == nil && atTheBrim {
		err = w.fill()
	}
	w.mu.Lock()
	if w.crashIn = 1 + w.rng.IntN(3000); atTheBrim {
		w.crashIn = 1 + w.rng.IntN(200)
	}
	w.mu.Unlock()
	for err == nil {
		if err = w.fill(); err == nil {
			err = w.relieve()
		}
	}
	if !errors.Is(err, errPowerLost) {
		w.t.Fatalf("%v; %+v", err, w.store.Stats())
	}
	w.restart()
}
