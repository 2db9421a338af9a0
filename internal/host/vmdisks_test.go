package host

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/files"
	"scstore/internal/storage/mount"
	"scstore/internal/storage/volumes"
	"scstore/internal/testkit"
	"scstore/vmm"
	"scstore/vmm/qemu"
)

// pretended is a hypervisor whose guests are as the test says.
type pretended struct {
	vmm.Hypervisor // says what guests can have here

	mu    sync.Mutex
	guest vmm.Process // of each process
	runs  map[meta.VMID]uint64
}

func pretend(t *testing.T) *pretended {
	t.Helper()
	real := qemu.New(qemu.Options{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	return &pretended{Hypervisor: real, guest: vmm.Process{Phase: vmm.Running}, runs: map[meta.VMID]uint64{}}
}

func (*pretended) Accel(meta.VMID) vmm.Accel                                       { return vmm.Accel{} }
func (*pretended) Pause(context.Context, meta.VMID) error                          { return nil }
func (*pretended) Continue(context.Context, meta.VMID) error                       { return nil }
func (*pretended) Wake(context.Context, meta.VMID) error                           { return nil }
func (*pretended) ResizeDisk(context.Context, meta.VMID, int, string, int64) error { return nil }

func (p *pretended) Machines() (list []meta.VMID, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.runs {
		list = append(list, id)
	}
	return list, nil
}

func (p *pretended) Process(_ context.Context, id meta.VMID) (vmm.Process, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	run, ok := p.runs[id]
	if !ok {
		return vmm.Process{}, nil
	}
	guest := p.guest
	guest.Run = run
	return guest, nil
}

func (p *pretended) Start(_ context.Context, s vmm.Spec) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.runs[s.ID] = s.Run
	return nil
}

func (p *pretended) Kill(_ context.Context, id meta.VMID) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.runs, id)
	return nil
}

// be changes all guests.
func (p *pretended) be(guest vmm.Process) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.guest = guest
}

// uses are all ways to change or take the volume "disk", at a host, with the words of the answer while
// its VM m1 is stopped, in use and moving; empty: it is done.
var uses = []struct {
	name                   string
	stopped, running, move string
	do                     func(ctx context.Context, h running, m mount.Files) error
}{
	{"snapshot", "", "", "", func(ctx context.Context, h running, _ mount.Files) error {
		if _, err := h.CreateSnapshot(ctx, "disk@new", nil); err != nil {
			return err
		}
		_, err := h.Remove(ctx, api.KindVolume, "disk@new", api.RemoveOptions{})
		return err
	}},
	{"rollback", "", "vm stop m1", "has moved", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Rollback(ctx, "disk@s", api.RemoveOptions{}, nil)
		return err
	}},
	{"rollback --force", "", "vm stop m1", "has moved", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Rollback(ctx, "disk@s", api.RemoveOptions{Force: true}, nil)
		return err
	}},
	{"rm --force", "vm rm m1", "vm rm m1", "vm rm m1", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Remove(ctx, api.KindVolume, "disk", api.RemoveOptions{Force: true})
		return err
	}},
	{"shrink", "only grow", "only grow", "only grow", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Resize(ctx, "disk", 1<<20)
		return err
	}},
	{"grow", "", "", "another command is moving", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Resize(ctx, "disk", h.mustSize(ctx)+1<<20)
		return err
	}},
	{"promote", "volume move", "vm migrate m1", "vm migrate m1", func(ctx context.Context, h running, _ mount.Files) error {
		_, err := h.Promote(ctx, "disk", api.Promote{To: "lon"})
		return err
	}},
	{"move", "", "vm migrate m1", "vm migrate m1", func(ctx context.Context, h running, _ mount.Files) error {
		if _, err := h.Move(ctx, "disk", api.Move{To: "fra"}, nil); err != nil {
			return err
		}
		_, err := h.Move(ctx, "disk", api.Move{To: "ams"}, nil)
		return err
	}},
	{"write through the mount", "", "vm stop m1", "has moved", func(ctx context.Context, h running, m mount.Files) error {
		f, err := m.Open(ctx, h.diskID(), true)
		if err != nil {
			return h.handBack(ctx, err)
		}
		return h.handBack(ctx, f.Close())
	}},
	{"truncate in the mount", "", "vm stop m1", "has moved", func(ctx context.Context, h running, m mount.Files) error {
		size := h.mustSize(ctx)
		_, err := m.Set(ctx, h.diskID(), fusefs.Change{Size: &size})
		return h.handBack(ctx, err)
	}},
	{"rm in the mount", "vm rm m1", "vm rm m1", "vm rm m1", func(ctx context.Context, _ running, m mount.Files) error {
		return m.Remove(ctx, scstore.RootFolder, "disk", false)
	}},
	{"replace in the mount", "vm rm m1", "vm rm m1", "vm rm m1", func(ctx context.Context, _ running, m mount.Files) error {
		return m.Rename(ctx, scstore.RootFolder, "other", scstore.RootFolder, "disk", fusefs.RenameReplace)
	}},
}

// openedBefore are the ways to have the disk open when its VM starts, with the words of the answer to the
// start; empty: it starts.
var openedBefore = []struct {
	name, words string
	open        func(ctx context.Context, h running, m mount.Files) (io.Closer, error)
}{
	{"NBD connection", "disk\": it is open for writing by host.test (pid ", func(ctx context.Context, h running, _ mount.Files) (io.Closer, error) {
		return h.tryDial(ctx, "disk")
	}},
	{"file of the mount", "disk\": it is open for writing by a program that uses /mnt/test/disk", func(ctx context.Context, h running, m mount.Files) (io.Closer, error) {
		return m.Open(ctx, h.diskID(), true)
	}},
	{"file of the mount, for reading", "", func(ctx context.Context, h running, m mount.Files) (io.Closer, error) {
		return m.Open(ctx, h.diskID(), false)
	}},
}

// handBack moves the disk back after a writer in the mount of another host has fetched it, which
// takes a VM along that is stopped. After ESTALE the kernel repeats the request.
func (r running) handBack(ctx context.Context, err error) error {
	if r.o.Name != "a" && (err == nil || errors.Is(err, syscall.ESTALE)) {
		_, err = r.Move(ctx, "disk", api.Move{To: "ams"}, nil)
	}
	return err
}

func (r running) mustSize(ctx context.Context) int64 {
	v, err := r.Get(ctx, api.KindVolume, "disk")
	if err != nil {
		panic(err)
	}
	return v.SizeBytes
}

func (r running) diskID() scstore.VolumeID {
	inode, _ := r.names.Lookup(scstore.RootFolder, "disk") // without an id the use fails
	return inode.ID
}

// answered reports whether an error and its hint contain some words; without words, whether there is no
// error.
func answered(err error, words string) bool {
	if err == nil || words == "" {
		return err == nil && words == ""
	}
	text := err.Error()
	if hint, ok := errors.AsType[*scstore.HintError](err); ok {
		text += ": " + hint.Hint
	}
	return strings.Contains(text, words)
}

// Whatever changes or takes a disk asks its VM, whether the guest has a connection or not. Here
// it never has one.
//
//test:slow
func TestDisks_OfMachinesAreLeftAloneWhileTheyAreUsed(t *testing.T) {
	t.Parallel()
	guests := pretend(t)
	a, b, c := threeWith(t, guests)
	ctx := t.Context()
	try := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := a.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: 4 << 20})
	try(err)
	_, err = a.CreateSnapshot(ctx, "disk@s", nil)
	try(err)
	vm, err := a.CreateVM(ctx, api.CreateVM{Name: "m1", Volumes: []string{"disk"}, CPUs: 1, MemoryBytes: 1 << 20})
	try(err)

	mounts := map[string]mount.Files{}
	for _, h := range []running{a, c} {
		fs, err := files.New(ctx, files.Options{Catalog: h.names, Volumes: h.FileVolumes, Dir: t.TempDir(), Logger: h.log})
		try(err)
		defer fs.Close()
		mounts[h.o.Name] = h.Attach(fs, "/mnt/test")
	}
	all := func(state string, want func(i int) string) {
		for _, h := range []running{a, c} { // where the VM is, and at another host
			_, err := h.Names.Ready(ctx, "disk")
			try(err)
			for i, use := range uses {
				if err := use.do(ctx, h, mounts[h.o.Name]); !answered(err, want(i)) {
					t.Errorf("%s at host %s while the VM is %s: got %v, want %q", use.name, h.o.Name, state, err, want(i))
				}
			}
		}
	}
	writable := func(state string, want bool) {
		t.Helper()
		if guest := a.dial(t, "disk"); guest.ReadOnly() == want {
			t.Errorf("others can write the disk while the VM is %s: %v", state, !want)
		} else if err := guest.Close(); err != nil {
			t.Error(err)
		}
	}
	all("stopped", func(i int) string { return uses[i].stopped })
	writable("stopped", true)

	for _, before := range openedBefore {
		user, err := before.open(ctx, a, mounts["a"])
		try(err)
		one, err := a.StartVM(ctx, "m1")
		if !answered(err, before.words) || before.words != "" && !errors.Is(err, scstore.ErrBusy) {
			t.Errorf("start with %s open: %+v, %v; want %q", before.name, one, err, before.words)
		}
		if one, err := a.VM(ctx, "m1"); err != nil || (one.State == api.VMStopped) != (before.words != "") {
			t.Errorf("then the VM is %+v, %v", one, err)
		}
		try(user.Close())
	}
	for state, guest := range map[api.VMState]vmm.Process{
		api.VMRunning: {Phase: vmm.Running}, api.VMAsleep: {Phase: vmm.Running, Asleep: true}, api.VMPaused: {Phase: vmm.Waiting, Detail: "no space"},
	} {
		guests.be(guest)
		for _, h := range []running{a, c} {
			list, err := h.VMs(ctx)
			try(err)
			if one, err := h.VM(ctx, "m1"); err != nil || one.State != state || len(list) != 1 || list[0].State != state || (state == api.VMRunning) != (one.Detail == "") {
				t.Errorf("at host %s the VM is %+v, and %+v in the list; %v; want it %s", h.o.Name, one, list, err, state)
			}
		}
		all(string(state), func(i int) string { return uses[i].running })
		writable(string(state), false)
	}

	disk, group, err := a.Disks.Find(ctx, "disk")
	try(err)
	machine, _ := a.MachineOf(disk.ID, group)
	want := func(state meta.RunState) {
		_, err := a.cluster.Propose(retry.Ensure(ctx), group, meta.SetVM{ID: machine.ID, Wanted: state})
		try(err)
	}
	try(a.ResizeDisk(ctx, disk.ID, group, disk.SizeBytes, func() error { // keeps other commands away, as one that moves it does
		want(meta.VMMigrating)
		all("moving", func(i int) string { return uses[i].move })
		want(meta.VMRunning)
		return nil
	}))

	// Its host is gone: only a promote takes the disk, and ends the run.
	_, err = a.SetPlacement(ctx, "disk", api.Placement{Sites: []string{"lon"}})
	try(err)
	testkit.Eventually(t, "c has a copy", func() bool { return copyAt(a.mustGet(t, "disk"), "c").Current })
	a.stopFor(t, b, c)
	for _, use := range uses[1:3] {
		if err := use.do(ctx, b, mounts["c"]); !errors.Is(err, scstore.ErrUnreachable) || !answered(err, "volume promote") {
			t.Errorf("%s while the VM's host is gone: %v", use.name, err)
		}
	}
	if one, err := c.VM(ctx, "m1"); err != nil || !strings.Contains(one.Detail, "does not answer") {
		t.Errorf("the VM of a host that is gone: %+v, %v", one, err)
	}
	testkit.Eventually(t, "c can take the disk", func() bool {
		_, err := c.Promote(ctx, "disk", api.Promote{To: "lon"})
		return err == nil
	})
	testkit.Eventually(t, "the VM is at c, and has failed", func() bool {
		one, err := c.VM(ctx, "m1")
		return err == nil && one.ID == vm.ID && one.State == api.VMFailed && one.Host == "lon/c"
	})
	if c.dial(t, "disk").ReadOnly() {
		t.Error("after the run has ended, the disk is read-only")
	}
}

// overtaking has a VM on each volume. It is stopped at the two questions before the intent, and migrates from then on.
type overtaking struct {
	volumes.Machines
	asked atomic.Int32
}

func (m *overtaking) MachinesUsing(meta.Record, meta.GroupID) []api.VolumeUser {
	return []api.VolumeUser{{Kind: api.UserVM, Name: `virtual machine "m1"`, Writes: m.asked.Add(1) > 2}}
}

// The log accepts the hand-off of a migrating VM's disk, whoever began it.
//
//test:slow
func TestMove_GivesWayToAMigrationThatBeganAfterIt(t *testing.T) {
	t.Parallel()
	a, _, _ := three(t)
	if _, err := a.CreateVolume(t.Context(), api.CreateVolume{Name: "disk", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	o := a.Mover.Options
	o.Machines = &overtaking{Machines: o.Machines}
	if _, err := volumes.New(o).Move(t.Context(), "disk", api.Move{To: "fra"}, nil); !errors.Is(err, scstore.ErrBusy) || !answered(err, `"m1" runs on it`) {
		t.Errorf("got %v, want a refusal that names the VM", err)
	}
	if owner := a.mustGet(t, "disk").Where.Owner; owner != "a" {
		t.Errorf("the disk is at host %s, want a", owner)
	}
	write(t, a.dial(t, "disk"), fill(1, 4096), 0)
}
