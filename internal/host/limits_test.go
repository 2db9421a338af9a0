package host

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/compute/lifecycle"
	"scstore/internal/storage/limits"
	"scstore/internal/testkit"
	"scstore/vmm"
)

// Under the limit crawl, a request of heldBytes takes eight minutes. So no test depends on the speed of its machine.
const heldBytes = 32 << 20

var crawl = &api.Rates{BytesPerSecond: limits.MinBytesPerSecond}

// holdsBack reports whether a request of n bytes for an export would wait now. If not, it uses up that allowance.
func (r running) holdsBack(t *testing.T, export string, n int64) bool {
	t.Helper()
	x := sure(r.Exports.Open(t.Context(), export))(t)
	defer func() { _ = x.Close() }() // nothing was written
	return x.Throttle.Wait(n, nil, func() error { return io.EOF }) != nil
}

func (r running) counter(t *testing.T, name string) (sum float64) {
	t.Helper()
	for _, family := range sure(r.registry.Gather())(t) {
		for _, m := range family.GetMetric() {
			if family.GetName() == name {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

// heldRead returns when a read over NBD has reached the host. The channel gets its result.
func (r running) heldRead(t *testing.T, export string) <-chan error {
	t.Helper()
	const requests = "scstore_nbd_requests_total"
	c, result, before := r.dial(t, export), make(chan error, 1), r.counter(t, requests)
	go func() { result <- c.ReadAt(t.Context(), make([]byte, heldBytes), 0) }()
	testkit.Eventually(t, "the host has the request", func() bool { return r.counter(t, requests) > before })
	return result
}

func awaitResult(t *testing.T, what string, result <-chan error) error {
	t.Helper()
	testkit.Eventually(t, what, func() bool { return len(result) > 0 })
	return <-result
}

//test:slow
func TestLimits_FollowNamesHostsAndRestartsAndDelayNoCommand(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1", "b1"), t.Context()
	a1, b1 := f.hosts["a1"], f.hosts["b1"]
	sure(a1.CreateVolume(ctx, api.CreateVolume{Name: "db", SizeBytes: heldBytes}))(t)
	write(t, a1.dial(t, "db"), fill(7, scstore.BlockSize), 0)
	open := sure(a1.Exports.Open(ctx, "db"))(t)
	sure(b1.SetLimit(ctx, api.SetLimit{Folder: "slow/", Rates: crawl}))(t)
	if open.Throttle.Limited() {
		t.Error("a volume outside of the folder is limited")
	}
	sure(b1.Rename(ctx, api.KindVolume, "db", "slow/deep/db"))(t)
	testkit.Eventually(t, "the volume is limited while it is open", open.Throttle.Limited)
	f.try(open.Close())

	read := a1.heldRead(t, "slow/deep/db")
	sure(a1.CreateSnapshot(ctx, "slow/deep/db@s", nil))(t)
	if len(read) > 0 || !a1.holdsBack(t, "slow/deep/db@s", heldBytes) {
		t.Fatal("a read of the volume or of its snapshot is not held back")
	}
	sure(b1.Rename(ctx, api.KindVolume, "slow/deep", "fast"))(t)
	f.try(awaitResult(t, "the read ends once its folder has left the limited one", read))
	if n, waited := a1.counter(t, "scstore_limit_delayed_requests_total"), a1.counter(t, "scstore_limit_wait_seconds_total"); n != 2 || waited == 0 {
		t.Errorf("%v requests have waited for %v s, want 2", n, waited)
	}

	sure(a1.SetLimit(ctx, api.SetLimit{Volume: "fast/db", Rates: crawl}))(t)
	read = a1.heldRead(t, "fast/db")
	soon, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sure(a1.Move(soon, "fast/db", api.Move{To: "b"}, nil))(t)
	_ = awaitResult(t, "the read ends with the hand-off", read) // its client repeats it at the new owner
	if !b1.holdsBack(t, "fast/db", heldBytes) {
		t.Error("the new owner does not limit the volume")
	}
	read = b1.heldRead(t, "fast/db")
	f.offAndBack("b1")()
	_ = awaitResult(t, "the read ends with its host", read)
	if !f.hosts["b1"].holdsBack(t, "fast/db", heldBytes) {
		t.Error("the volume is not limited after a restart")
	}
}

func TestLimits_AreSharedByTheVolumesOfAFolderAndTheDisksOfAVM(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1"), t.Context()
	h := f.any()
	for _, name := range []string{"p/a", "p/deep/b", "one", "two", "three"} {
		sure(h.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: diskBytes}))(t)
	}
	f.vm("a1", api.CreateVM{Name: "vm", Volumes: []string{"one", "two"}})
	saved := &api.Rates{BytesPerSecond: limits.MinBytesPerSecond, BurstMs: limits.MaxBurst.Milliseconds()}
	const most = 200 << 20 // of the burst
	sure(h.SetLimit(ctx, api.SetLimit{Folder: "p/", Rates: saved}))(t)
	sure(h.SetLimit(ctx, api.SetLimit{VM: "vm", Rates: saved}))(t)
	for _, pair := range [][2]string{{"p/a", "p/deep/b"}, {"one", "two"}} {
		if h.holdsBack(t, pair[0], most) || !h.holdsBack(t, pair[1], most) {
			t.Errorf("%q do not share one burst", pair)
		}
	}
	sure(h.ChangeVM(ctx, "vm", api.ChangeVM{Attach: []string{"three"}, Detach: []string{"two"}}))(t)
	testkit.Eventually(t, "the limit follows the disks", func() bool { return h.holdsBack(t, "three", most) && !h.holdsBack(t, "two", most) })
	sure(h.RemoveVM(ctx, "vm", api.RemoveOptions{}))(t)
	f.vm("a1", api.CreateVM{Name: "vm", Volumes: []string{"one"}})
	testkit.Eventually(t, "the limit ends with its VM", func() bool { return !h.holdsBack(t, "one", most) })
}

func TestLimits_HoldForTheFilesOfAMount(t *testing.T) {
	t.Parallel()
	f, ctx := newFleet(t, "a1"), t.Context()
	h, content := f.any(), make([]byte, heldBytes)
	sure(h.SetLimit(ctx, api.SetLimit{Folder: "slow/", Rates: crawl}))(t)
	tree := mountAt(t, h)
	slow := sure(h.names.Resolve("slow"))(t).ID
	made := sure(tree.Make(ctx, slow, "new", fusefs.New{Mode: syscall.S_IFREG | 0o644}))(t)
	file := sure(tree.Open(ctx, made.ID, true))(t)
	defer file.Close()
	// A request whose context has ended fails only if it meets a limit.
	ended, end := context.WithCancelCause(ctx)
	end(io.ErrNoProgress)
	want := func(what string, err error, limited bool) {
		t.Helper()
		if errors.Is(err, io.ErrNoProgress) != limited {
			t.Errorf("%s: %v; want it limited: %v", what, err, limited)
		}
	}
	want("the first write", file.WriteAt(ended, content[:1<<20], 0), true)
	want("an append", file.(fusefs.SharedFile).Append(ended, content[:1<<20], 0), true)
	if n := h.counter(t, "scstore_limit_delayed_requests_total"); n != 2 {
		t.Errorf("%v writes were delayed, want 2", n)
	}
	written := make(chan error, 1)
	go func() { written <- file.WriteAt(ctx, content, 0) }()
	f.try(tree.Rename(ctx, slow, "new", tree.Root(), "free", 0))
	f.try(awaitResult(t, "the write ends outside of the folder", written))

	sure(tree.Link(ctx, made.ID, slow, "again"))(t)
	sure(tree.Link(ctx, made.ID, tree.Root(), "last"))(t)
	f.try(errors.Join(tree.Remove(ctx, tree.Root(), "last", false), tree.Remove(ctx, tree.Root(), "free", false)))
	testkit.Eventually(t, "a read is limited by the name that is left", func() bool {
		_, err := file.ReadAt(ended, content, 0)
		return errors.Is(err, io.ErrNoProgress)
	})
}

// draining is a hypervisor that, like QEMU, completes a request of its guest before it pauses or ends that guest.
type draining struct {
	*guests
	drain func() error
	tasks sync.WaitGroup
}

func (d *draining) Still(_ context.Context, _ meta.VMID, _ bool, f func() error) error {
	return errors.Join(d.drain(), f())
}

func (d *draining) Pause(ctx context.Context, id meta.VMID) error {
	if err := d.drain(); err != nil {
		return err
	}
	return d.guests.Pause(ctx, id)
}

func (d *draining) PowerDown(ctx context.Context, id meta.VMID) error {
	d.tasks.Go(func() {
		if d.drain() == nil {
			_ = d.guests.PowerDown(ctx, id) // it may be off already
		}
	})
	return nil
}

func (d *draining) SendMemory(ctx context.Context, id meta.VMID, to io.Writer, limit int64, postCopy bool) (vmm.Sending, error) {
	s, err := d.guests.SendMemory(ctx, id, to, limit, postCopy)
	return drainingSend{s, d.drain}, errors.Join(err, d.drain())
}

type drainingSend struct {
	vmm.Sending
	drain func() error
}

func (s drainingSend) Finish(ctx context.Context) (time.Time, error) {
	if err := s.drain(); err != nil {
		return time.Time{}, err
	}
	return s.Sending.Finish(ctx)
}

func TestLimits_AreWaivedWhileAHypervisorCompletesRequests(t *testing.T) {
	t.Parallel()
	f, export := &fleet{t: t}, ""
	f.tune = func(o *Options) {
		name, d := o.Name, &draining{guests: o.hypervisor.(*guests)}
		d.drain = func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c, err := f.hosts[name].tryDial(ctx, export)
			if err != nil {
				return err
			}
			return errors.Join(c.ReadAt(ctx, make([]byte, heldBytes), 0), c.Close())
		}
		t.Cleanup(d.tasks.Wait)
		o.hypervisor = d
	}
	f.open([]string{"a1", "b1"})
	a1, b1, ctx := f.hosts["a1"], f.hosts["b1"], t.Context()
	export = lifecycle.ByID + sure(a1.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: heldBytes}))(t).ID.String()
	f.vm("a1", api.CreateVM{Name: "vm", Volumes: []string{"disk"}})
	sure(a1.SetLimit(ctx, api.SetLimit{VM: "vm", Rates: crawl}))(t)
	limitedAgain := func(h running, after string) {
		t.Helper()
		testkit.Eventually(t, "the limit holds after "+after, func() bool { return h.holdsBack(t, export, heldBytes) })
	}
	sure(a1.StartVM(ctx, "vm"))(t)
	sure(a1.SnapshotVM(ctx, "vm", api.SnapshotVM{Snapshot: "s"}))(t)
	limitedAgain(a1, "a snapshot")
	sure(a1.PauseVM(ctx, "vm"))(t)
	limitedAgain(a1, "a pause")
	sure(a1.StartVM(ctx, "vm"))(t)
	sure(a1.MigrateVM(ctx, "vm", api.Migrate{To: "b"}, nil))(t)
	limitedAgain(b1, "a live migration")
	sure(b1.StopVM(ctx, "vm", false))(t)
	limitedAgain(b1, "a stop")
}
