package host

import (
	"bufio"
	"errors"
	"io"
	"net"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster/peers"
)

// echoing is a hypervisor whose guests repeat what is typed into their consoles.
type echoing struct{ *pretended }

func (echoing) Console(meta.VMID) (io.ReadWriteCloser, error) {
	viewer, guest := net.Pipe()
	go func() {
		_, _ = io.Copy(guest, guest) // ends with the viewer
		_ = guest.Close()
	}()
	return viewer, nil
}

// Both ends of the calls of release 0.1, whose hosts may be in the same cluster.
func TestOlder_HostsUseMachinesOfEachOther(t *testing.T) {
	t.Parallel()
	a := serveHost(t, Options{Site: "ams", Name: "a", hypervisor: echoing{pretend(t)}})
	ctx := t.Context()
	try := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	token, err := a.NewToken(ctx, api.NewToken{Site: "fra"})
	try(err)
	b := serveHost(t, Options{Name: "b", Join: token.Text})
	_, err = a.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: 1 << 20})
	try(err)
	_, err = a.CreateVM(ctx, api.CreateVM{Name: "m1", Volumes: []string{"disk"}, CPUs: 1, MemoryBytes: 1 << 20})
	try(err)
	_, err = b.VM(ctx, "m1") // so that b knows it
	try(err)

	host := peers.Older{Cluster: b.cluster, Disk: a.disk()}
	vm, err := host.StartVM(ctx, "m1")
	if err != nil || vm.State != api.VMRunning {
		t.Fatalf("started: %+v, %v", vm, err)
	}
	console, err := host.Console(ctx, "m1")
	try(err)
	_, err = io.WriteString(console, "hello\n")
	try(err)
	if line, err := bufio.NewReader(console).ReadString('\n'); line != "hello\n" {
		t.Errorf("the guest says %q, %v", line, err)
	}
	try(console.Close())
	if vm, err = host.VM(ctx, "m1"); err != nil || vm.Host != "ams/a" {
		t.Errorf("described: %+v, %v", vm, err)
	}
	try(host.FitVM(ctx, api.VMNeeds{MemoryBytes: 1 << 20, Model: vm.CPUModel}))
	if err := host.FitVM(ctx, api.VMNeeds{MemoryBytes: 1 << 60, Model: vm.CPUModel}); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("too large: %v", err)
	}
	if _, err := host.MigrateVM(ctx, "m1", api.Migrate{To: "nowhere"}, nil); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("moved to nowhere: %v", err)
	}
	if past, err := host.VMHistory(ctx, "m1"); err != nil || len(past.Migrations) != 0 {
		t.Errorf("its history: %+v, %v", past, err)
	}
	if vm, err = host.StopVM(ctx, "m1", true); err != nil || vm.State != api.VMStopped {
		t.Errorf("stopped: %+v, %v", vm, err)
	}
	if removed, err := host.RemoveVM(ctx, "m1", api.RemoveOptions{}); err != nil || len(removed.Kept) != 1 {
		t.Errorf("removed: %+v, %v", removed, err)
	}
}
