//go:build soak

package e2e_test

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/e2e"
	"scstore/internal/api"
)

// stoppedVMs creates and removes VMs at one host. Each has a disk, a seed, a port and a snapshot.
type stoppedVMs struct {
	t      *testing.T
	host   *e2e.Server
	client *api.Client
}

// TestAlone_ManyVMs prints the processor time of a host with more and more stopped VMs.
func TestAlone_ManyVMs(t *testing.T) {
	const idleFor = 12 * time.Second // longer than the periods of the regular checks
	dir := t.TempDir()
	s := serve(t, dir)
	addr, err := api.ParseAddr("unix:" + dir + "/api.sock")
	check(t, err)
	vms := stoppedVMs{t, s, api.NewClient(addr)}
	defer vms.client.Close()
	_, err = vms.client.CreateNetwork(t.Context(), api.CreateNetwork{Name: "blue", Subnet: "10.77.0.0/16"})
	check(t, err)
	check(t, vms.create("first")) // it asks QEMU what it can do

	t.Logf("| stopped VMs | create | info | idle, %% of a core | memory, MiB |")
	var fewCreate, fewInfo time.Duration
	for i, size := range [][2]int{{1, 30}, {30, 300}, {300, 3000}} {
		vms.fill(size[0], size[1])
		waitIdle(t, s)
		idle := 100 * hostTime(t, s, func() { time.Sleep(idleFor) }).Seconds() / idleFor.Seconds()
		_, memory := processUsage(t, s.PID())
		info, create := vms.infoCost(), vms.createCost()
		t.Logf("| %d | %s | %s | %.1f | %d |", size[1], create.Round(100*time.Microsecond), info.Round(10*time.Microsecond), idle, memory>>20)
		if i == 0 {
			fewCreate, fewInfo = create, info
		}
		if create > 2*fewCreate || info > 2*fewInfo || idle > 3 {
			t.Errorf("%d VMs: want at most twice the cost with 30, and 3 %% of a core when idle", size[1])
		}
	}
	check(t, s.Stop())
}

func (v stoppedVMs) create(name string) error {
	_, err := v.client.CreateVM(v.t.Context(), api.CreateVM{
		Name: name, SizeBytes: mib, CPUs: 1, MemoryBytes: 16 * mib, Kernel: []byte("never booted"), Networks: []string{"blue"},
	})
	return err
}

// fill adds VMs until there are a certain number.
func (v stoppedVMs) fill(from, to int) {
	var makers errgroup.Group
	makers.SetLimit(atOnce)
	for i := from; i < to; i++ {
		makers.Go(func() error {
			name := fmt.Sprint("vm", i)
			err := v.create(name)
			if err == nil {
				_, err = v.client.SnapshotVM(v.t.Context(), name, api.SnapshotVM{Snapshot: "s"})
			}
			return err
		})
	}
	check(v.t, makers.Wait())
}

func (v stoppedVMs) infoCost() time.Duration {
	const calls = 5000
	return hostTime(v.t, v.host, func() {
		for i := range calls {
			_, err := v.client.VM(v.t.Context(), fmt.Sprint("vm", 1+i%29))
			check(v.t, err)
		}
	}) / calls
}

// createCost creates VMs and removes them again. There are enough for the work that is done once for many.
func (v stoppedVMs) createCost() time.Duration {
	const calls = 70
	cost := hostTime(v.t, v.host, func() {
		for i := range calls {
			check(v.t, v.create(fmt.Sprint("new", i)))
		}
	})
	for i := range calls {
		_, err := v.client.RemoveVM(v.t.Context(), fmt.Sprint("new", i), api.RemoveOptions{})
		check(v.t, err)
	}
	return cost / calls
}
