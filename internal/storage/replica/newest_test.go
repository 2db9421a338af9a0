package replica

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/readers"
)

// copies are what a host can have of a volume that A writes.
var copies = map[string]func(w *world, id scstore.VolumeID){
	"nothing": func(*world, scstore.VolumeID) {},
	"a leftover": func(w *world, id scstore.VolumeID) {
		w.move("A", "B", id)
		w.hosts["B"].fill(id, 7)
		w.move("B", "A", id)
		w.eventually("the log knows that A has all of it", func() (all bool) {
			w.hosts["A"].view(func(st *meta.State) { r, _ := st.Get(id); all = r.Phase == meta.PhaseNormal })
			return all
		})
	},
	"an old map": func(w *world, id scstore.VolumeID) { w.hosts["B"].newest(id) },
	"a lazy copy": func(w *world, id scstore.VolumeID) {
		w.must(testGroup, meta.SetPlacement{ID: id, Placement: meta.Placement{Mode: meta.ModeLazy, Failover: meta.FailoverManual, Sites: []meta.SiteID{"a", "b"}}})
	},
	"a placed copy": func(w *world, id scstore.VolumeID) { w.place(id, "A", "B") },
}

func (w *world) move(from, to meta.DiskID, id scstore.VolumeID) {
	w.t.Helper()
	if _, err := w.hosts[from].set.Move(w.t.Context(), id, to, MoveOptions{}, nil); err != nil {
		w.t.Fatal(err)
	}
	w.eventually("the new owner writes it", func() bool { return !w.hosts[to].device(id).ReadOnly() })
}

// newest returns a volume's bytes as a program sees them that opens it now.
func (h *testHost) newest(id scstore.VolumeID) []byte {
	h.w.t.Helper()
	d, err := h.set.OpenNewest(h.w.t.Context(), id)
	if err != nil {
		h.w.t.Fatalf("open at %s: %v", h.disk, err)
	}
	defer d.Release()
	return readDevice(h.w.t, d)
}

func TestOpenNewest_ShowsWhatWasAcknowledgedAndTakesNothing(t *testing.T) {
	t.Parallel()
	for has, prepare := range copies {
		t.Run(has, func(t *testing.T) {
			w := newWorld(t, "A", "B")
			a, b := w.hosts["A"], w.hosts["B"]
			id := w.create("A", testSize)
			a.fill(id, 1)
			prepare(w, id)
			var fence scstore.Fence
			a.view(func(st *meta.State) { t, _ := st.Holder(id); fence = t.Fence })
			var snapshot []byte
			for what, change := range []func(d Device) error{
				func(d Device) error { return d.WriteAt(randomBytes(5000, 2), 100) },
				func(d Device) error { return d.Discard(1<<20, 1<<20) },
				func(d Device) error {
					snapshot = readDevice(t, d)
					_, err := a.set.Snapshot(t.Context(), id, "s", nil)
					return errors.Join(err, d.WriteAt(randomBytes(5000, 3), 100))
				},
				func(Device) error {
					var at scstore.Position
					a.view(func(st *meta.State) { at = st.Snapshots(id)[0].Position })
					return a.set.RollBack(t.Context(), id, at, func(int64, int64) {})
				},
				func(d Device) error { return d.Zero(0, 10_000, false) },
			} {
				d := a.device(id)
				if err := change(d); err != nil {
					t.Fatal(err)
				}
				if want := readDevice(t, d); !bytes.Equal(b.newest(id), want) {
					t.Errorf("change %d: B shows something else than A", what)
				} else if what == 3 && !bytes.Equal(want, snapshot) {
					t.Error("A does not show the snapshot")
				}
			}
			a.view(func(st *meta.State) {
				if now, _ := st.Holder(id); now.Holder != "A" || now.Fence != fence {
					t.Errorf("reading has changed the owner: %+v", now)
				}
			})
		})
	}
}

// The reader's position is never the head when the log hears of it.
func TestOpenNewest_ALongReadOutlastsTheOwnersWrites(t *testing.T) {
	inVirtualTime(t, 3, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		a.createSmall(vol, a, w.hosts["C"])
		then := map[uint64]uint64{1: 1, 700: 2}
		a.write(vol, then)
		d, err := b.set.OpenNewest(t.Context(), vol)
		if err != nil {
			t.Fatal(err)
		}
		for n := range uint64(10) {
			a.write(vol, map[uint64]uint64{1: 10 + n, 700: 20 + n})
			a.seal(vol)
			time.Sleep(readers.LendTime / 2)
		}
		b.same(d, then)
		d.Release()
		time.Sleep(2 * readers.LendTime)
		a.write(vol, map[uint64]uint64{1: 30})
		w.eventually("the owner has dropped the position", func() bool { return !a.set.replica(vol).marked(d.Position()) })
	})
}
