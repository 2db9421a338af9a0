package table_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/storage/replica/table"
)

const blocks = 3000

// open returns an empty table in a store of its own.
func open(t *testing.T) (*block.Store, *table.Table) {
	t.Helper()
	store, err := block.Open(t.Context(), block.Options{FS: crashdisk.New(crashdisk.Options{Seed: 1}), IndexDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	tab, err := table.Create(store, scstore.VolumeID{1}, blocks*scstore.BlockSize, scstore.VolumeID{}, scstore.Position{})
	if err != nil {
		t.Fatal(err)
	}
	return store, tab
}

func content(t *testing.T, tab *table.Table) []byte {
	t.Helper()
	v, err := tab.OpenHead()
	if err != nil {
		t.Fatal(err)
	}
	p := make([]byte, tab.SizeBytes())
	if _, err := v.ReadAt(p, 0, nil); err != nil {
		t.Fatal(err)
	}
	return p
}

// scribble writes, zeros and discards blocks at random.
func scribble(t *testing.T, tab *table.Table, rng *rand.Rand) {
	t.Helper()
	for range 60 {
		e := scstore.Extent{First: scstore.BlockIndex(rng.Uint64N(blocks - 40)), Count: 1 + rng.Uint64N(40)}
		var err error
		switch rng.IntN(4) {
		case 0:
			err = tab.ZeroBlocks(e, false)
		default:
			p := make([]byte, e.Count*scstore.BlockSize)
			for i := range p {
				p[i] = byte(rng.Uint32())
			}
			err = tab.WriteBlocks(e.First, p)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestTable_HeadGoesBackToAnyMarkAndTheLaterOnesStay(t *testing.T) {
	_, tab := open(t)
	rng := rand.New(rand.NewPCG(1, 2))
	want := map[scstore.Position][]byte{}
	for epoch := range scstore.Epoch(6) {
		at := scstore.Position{Fence: 1, Epoch: epoch + 1}
		scribble(t, tab, rng)
		if err := tab.Mark(at); err != nil {
			t.Fatal(err)
		}
		want[at] = content(t, tab)
	}
	marks := tab.Marks()
	now := func(f func() error) error { return f() }
	for range 20 {
		at := marks[rng.IntN(len(marks))]
		scribble(t, tab, rng)
		if err := tab.RestoreToStage(t.Context(), at, now); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(content(t, tab), want[at]) || !tab.Restored(at) {
			t.Fatalf("the head does not show %s", at)
		}
		if err := tab.WriteBlocks(7, make([]byte, scstore.BlockSize)); err != nil {
			t.Fatal(err)
		}
		staged, err := tab.Staged(t.Context(), at, tab.Blocks())
		if err != nil || !slices.Equal(staged, []scstore.Extent{{First: 7, Count: 1}}) || tab.Restored(at) {
			t.Fatalf("above %s block 7 is staged, not %v, %v", at, staged, err)
		}
		if err := tab.DropRestored(); err != nil {
			t.Fatal(err)
		}
	}
	for at, p := range want {
		v, release, err := tab.Open(at)
		if err != nil {
			t.Fatal(err)
		}
		got := make([]byte, len(p))
		if _, err := v.ReadAt(got, 0, nil); err != nil || !bytes.Equal(got, p) {
			t.Errorf("%s has changed: %v", at, err)
		}
		release()
	}
}

func TestTable_EachLackFindsWhatIsRemote(t *testing.T) {
	_, tab := open(t)
	at := scstore.Position{Fence: 1, Epoch: 1}
	remote := []scstore.Extent{{First: 0, Count: 3}, {First: 700, Count: 900}, {First: blocks - 1, Count: 1}}
	if err := tab.MarkRemote(remote, table.Tag(at)); err != nil {
		t.Fatal(err)
	}
	var found []scstore.Extent
	if err := tab.EachLack(at, func(missing []scstore.Extent) error {
		found = append(found, missing...)
		return nil
	}); err != nil || !slices.Equal(found, remote) {
		t.Errorf("got %v, %v, want %v", found, err, remote)
	}
	stop := errors.New("stop")
	if err := tab.EachLack(at, func([]scstore.Extent) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("got %v, want the error of f", err)
	}
	if n, err := tab.BytesSince(t.Context(), scstore.Position{}, 0); err != nil || n != 904*scstore.BlockSize {
		t.Errorf("%d bytes, %v", n, err)
	}
}
