// The invariants check the whole state after each command, so their cost grows with it.
//go:build !invariants

package host

import (
	"fmt"
	"math"
	"runtime"
	"testing"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// allocated returns the bytes that the process allocates during a call. The least of several calls has the least of
// other work. Bytes are counted because a copy of all records may be a single allocation.
func allocated(t *testing.T, call func() error) uint64 {
	t.Helper()
	least := uint64(math.MaxUint64)
	for range 10 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if err := call(); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		least = min(least, after.TotalAlloc-before.TotalAlloc)
	}
	return least
}

func TestVMs_CostTheSameWithMoreVMs(t *testing.T) {
	h, ctx := serveHost(t, Options{hypervisor: pretend(t)}), t.Context()
	if _, err := h.CreateNetwork(ctx, api.CreateNetwork{Name: "blue", Subnet: "10.1.0.0/22"}); err != nil {
		t.Fatal(err)
	}
	create := func(name string) error {
		_, err := h.CreateVM(ctx, api.CreateVM{Name: name, SizeBytes: 1 << 20, CPUs: 1, MemoryBytes: 1 << 20, Kernel: []byte("k"), Networks: []string{"blue"}})
		return err
	}
	if err := create("first"); err != nil {
		t.Fatal(err)
	}
	if _, err := h.SnapshotVM(ctx, "first", api.SnapshotVM{Snapshot: "recorded"}); err != nil {
		t.Fatal(err)
	}
	if _, err := h.CreateSnapshot(ctx, "first@unrecorded", nil); err != nil {
		t.Fatal(err)
	}
	made := 0
	calls := map[string]func() error{
		"create":   func() error { made++; return create(fmt.Sprint("new", made)) },
		"info":     func() error { _, err := h.VM(ctx, "first"); return err },
		"findings": func() error { h.Findings(ctx); return nil },
		"CD": func() error {
			h.MachinesUsing(meta.Record{ID: scstore.VolumeID{1}, Kind: meta.KindImage}, 0)
			return nil
		},
		"figures": func() error { _, err := h.Measure(ctx, true); return err },
		"traffic": func() error { _, err := h.TakeTraffic(); return err },
	}
	few := map[string]uint64{}
	for what, call := range calls {
		few[what] = allocated(t, call)
	}
	const more, bytesEach = 150, 64 // a copy of a port has more
	var makers errgroup.Group
	makers.SetLimit(16)
	for i := range more {
		makers.Go(func() error { return create(fmt.Sprint("more", i)) })
	}
	if err := makers.Wait(); err != nil {
		t.Fatal(err)
	}
	for what, call := range calls {
		many := allocated(t, call)
		t.Logf("%s: %d bytes, and %d with %d more VMs", what, few[what], many, more)
		if many > few[what]+few[what]/8+more*bytesEach {
			t.Errorf("the cost of %s grows with the number of VMs", what)
		}
	}
}
