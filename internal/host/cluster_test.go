package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/peers"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
	"scstore/nbd"
	"scstore/propagate/quicnet"
	"scstore/vmm"
)

// running is a host that serves.
type running struct {
	*Host
	stop  func() // ends it; safe to call again
	cause *error // what it may end with
}

// serveHost opens and serves a host until the test ends. Its address between hosts is one
// of the loopback interface.
func serveHost(t *testing.T, o Options) running {
	t.Helper()
	if o.Dir == "" {
		dir, err := os.MkdirTemp("", "scs") //nolint:usetesting // T.TempDir is too long for sockets
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
		})
		o.Dir = dir
	}
	o.Version = "test"
	if o.Listen == "" {
		o.Listen = "127.0.0.1:0"
	}
	record, name := evidence.Of(t), cmp.Or(o.Name, "host")
	if o.Logger == nil {
		o.Logger = slog.New(slog.NewTextHandler(record.Log(name), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	record.Step("start host %s", name)
	t.Cleanup(func() { record.KeepFolder(name, o.Dir) })
	h, err := Open(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- h.Serve(ctx) }()
	var once sync.Once
	r := running{Host: h, cause: new(error)}
	r.stop = func() {
		once.Do(func() {
			if record.Wanted() {
				keepBundle(record, name, h)
			}
			record.Step("stop host %s", name)
			cancel()
			if err := errors.Join(<-served, h.Close()); err != nil && (*r.cause == nil || !errors.Is(err, *r.cause)) {
				t.Errorf("host %s: %v", o.Name, err)
			}
		})
	}
	t.Cleanup(r.stop)
	return r
}

// keepBundle adds the support bundle of a host to the evidence of a test.
func keepBundle(record *evidence.Record, name string, h *Host) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	c := api.NewClient(h.o.apiAddr)
	defer c.Close()
	var bundle bytes.Buffer
	missing, err := api.WriteBundle(ctx, c, &bundle)
	record.Step("the support bundle of %s lacks %q: %v", name, missing, err)
	record.Save(name+".zip", bundle.Bytes())
}

// stopFor stops the host, and waits until others have no connection with it. A request that they send
// before that has an unknown outcome.
func (r running) stopFor(t *testing.T, others ...running) {
	t.Helper()
	r.stop()
	for _, other := range others {
		testkit.Eventually(t, other.o.Name+" notices that "+r.o.Name+" is gone", func() bool {
			return !slices.ContainsFunc(other.cluster.Net().Status(), func(p quicnet.PeerStatus) bool { return p.Host == r.o.Name && p.Links > 0 })
		})
	}
}

// dial connects to an export.
func (r running) dial(t *testing.T, name string) *nbd.Client {
	t.Helper()
	c, err := r.tryDial(t.Context(), name)
	if err != nil {
		t.Fatalf("dial %q: %v", name, err)
	}
	t.Cleanup(func() { _ = c.Close() }) // it may have been ended
	return c
}

func (r running) tryDial(ctx context.Context, name string) (*nbd.Client, error) {
	url := nbd.Address{Network: r.o.nbdAddr.Network, Addr: r.o.nbdAddr.Address, Export: name}
	return nbd.Dial(ctx, url.String(), nbd.DialOptions{Timeout: 20 * time.Second})
}

// write writes and flushes.
func write(t *testing.T, c *nbd.Client, p []byte, off int64) {
	t.Helper()
	if err := c.WriteAt(t.Context(), p, off, 0); err != nil {
		t.Fatalf("write at %d: %v", off, err)
	}
	if err := c.Flush(t.Context()); err != nil {
		t.Fatalf("flush: %v", err)
	}
}

// check compares what an export holds.
func check(t *testing.T, c *nbd.Client, want []byte, off int64) {
	t.Helper()
	got := make([]byte, len(want))
	if err := c.ReadAt(t.Context(), got, off); err != nil {
		t.Fatalf("read at %d: %v", off, err)
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("read at %d: got %q..., want %q...", off, got[:8], want[:8])
	}
}

func fill(b byte, n int) []byte { return bytes.Repeat([]byte{b}, n) }

// mustGet describes a volume, once the host knows what was decided before the call.
func (r running) mustGet(t *testing.T, name string) api.Volume {
	t.Helper()
	if _, err := r.Names.Ready(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	return mustGet(t, r.Host, name)
}

func TestCluster_OfOneHost(t *testing.T) {
	a := serveHost(t, Options{Site: "ams", Name: "a"})
	ctx := t.Context()
	if err := importImage(a.Host, "base"); err != nil {
		t.Fatal(err)
	}
	if err := importImage(a.Host, "base"); !errors.Is(err, scstore.ErrExists) {
		t.Errorf("a second image of that name: %v", err)
	}
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 4 << 20}); err != nil {
		t.Fatal(err)
	}
	c := a.dial(t, "v")
	write(t, c, fill(1, 10000), 5000)
	if _, err := a.CreateSnapshot(ctx, "v@one", nil); err != nil {
		t.Fatal(err)
	}
	write(t, c, fill(2, 10000), 5000)
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "clone", From: "v@one"}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "guest", From: "base", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if r, err := a.Rollback(ctx, "v@one", api.RemoveOptions{DryRun: true, Force: true}, nil); err != nil || r.LostBytes < 10000 || r.ClosedConns != 1 {
		t.Errorf("dry run of a rollback: got %+v, %v", r, err)
	}
	if _, err := a.Rollback(ctx, "v@one", api.RemoveOptions{}, nil); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("rollback under a connection: got %v, want ErrBusy", err)
	}
	if v := a.mustGet(t, "v"); v.Where == nil || v.Where.Owner != "a" || v.Where.Here != "owner" || len(v.Snapshots) != 1 || v.Connections != 1 {
		t.Errorf("got %+v, where %+v", v, v.Where)
	}
	st, err := a.Status(ctx)
	if err != nil || st.Cluster.Site != "ams" || st.Cluster.HostsActive != 1 || !testkit.NoProblem(st.Cluster.Problem) || st.Volumes != 3 {
		t.Errorf("status %+v, cluster %+v, %v", st, st.Cluster, err)
	}
	a.stop()

	a = serveHost(t, Options{Dir: a.o.Dir})
	check(t, a.dial(t, "v"), fill(2, 10000), 5000)
	check(t, a.dial(t, "v@one"), fill(1, 10000), 5000)
	check(t, a.dial(t, "clone"), fill(1, 10000), 5000)
	check(t, a.dial(t, "guest"), []byte("base\x00\x00\x00\x00"), 0)
	check(t, a.dial(t, "base"), []byte("base\x00\x00\x00\x00"), 0)
	write(t, a.dial(t, "clone"), fill(3, 5000), 5000)
	src, err := a.OpenSource(ctx, api.KindVolume, "clone")
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 10000)
	if _, err := src.ReadAt(got, 5000, nil); err != nil || !bytes.Equal(got, append(fill(3, 5000), fill(1, 5000)...)) {
		t.Errorf("export of a clone: %v", err)
	}
	if err := src.Close(); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"clone", "v@one", "v", "guest"} {
		if _, err := a.Remove(ctx, api.KindVolume, name, api.RemoveOptions{Force: true, Purge: true}); err != nil {
			t.Errorf("remove %q: %v", name, err)
		}
	}
	if _, err := a.Remove(ctx, api.KindImage, "base", api.RemoveOptions{Force: true}); err != nil {
		t.Errorf("remove the image: %v", err)
	}
	testkit.Eventually(t, "the data of what was removed are gone", func() bool { return a.blocks.Stats().Volumes == 0 })
}

func TestOpen_FolderOfAnotherFormatIsRefused(t *testing.T) {
	dir := t.TempDir()
	if err := open(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	mark := filepath.Join(dir, "store.json")
	text, err := os.ReadFile(mark)
	if err == nil {
		text, err = disk.Unseal(text)
	}
	if err != nil {
		t.Fatal(err)
	}
	text = bytes.Replace(text, []byte(`"format": 1`), []byte(`"format": 2`), 1)
	if err := disk.ReplacePath(mark, disk.Seal(text)); err != nil {
		t.Fatal(err)
	}
	_, err = Open(t.Context(), Options{Dir: dir, Version: "test"})
	if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrVersion) || !ok || hint.Hint == "" {
		t.Errorf("got %v, want a sentence and what to do", err)
	}
}

// A new folder is a cluster of one host, without a port. Once it has one, another site joins
// and gets the volumes, which stay where they are until they are moved.
func TestCluster_OneHostBecomesTwoSites(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "scs") //nolint:usetesting // T.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	alone := open(t, dir)
	st, err := alone.Cluster(t.Context())
	if err != nil || st.Site != "default" || st.Listen != "" || len(st.Hosts) != 1 || len(st.Hosts[0].Addresses) != 0 || !st.Majority {
		t.Errorf("a new host: %+v, %v", st, err)
	}
	if _, err := alone.NewToken(t.Context(), api.NewToken{Site: "fra"}); !errors.Is(err, scstore.ErrInvalid) {
		t.Errorf("a token of a host without a port: %v", err)
	}
	if _, err := alone.CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	x, err := alone.Exports.Open(t.Context(), "v")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(x.Device.WriteAt(fill(7, 70000), 5), x.Close(), alone.Close()); err != nil {
		t.Fatal(err)
	}

	a := serveHost(t, Options{Dir: dir, Listen: "127.0.0.1:0"})
	token, err := a.NewToken(t.Context(), api.NewToken{Site: "fra"})
	if err != nil {
		t.Fatal(err)
	}
	b := serveHost(t, Options{Join: token.Text}) // on the same machine: its name is taken
	testkit.Eventually(t, "b is active", func() bool {
		st, err := b.Cluster(t.Context())
		return err == nil && len(st.Hosts) == 2 && st.Hosts[0].State == "active" && st.Hosts[1].State == "active"
	})
	if st, err = b.Cluster(t.Context()); err != nil || st.Host == a.o.Name || st.Site != "fra" {
		t.Errorf("the second host: %+v, %v", st, err)
	}
	if v := a.mustGet(t, "v"); v.Where.Site != "default" || v.Where.Here != "owner" {
		t.Errorf("the volume: %+v", v.Where)
	}
	check(t, a.dial(t, "v"), fill(7, 70000), 5)
	if _, err := a.SetPlacement(t.Context(), "v", api.Placement{Sites: []string{"default", "fra"}}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "both sites have a copy", func() bool {
		v := b.mustGet(t, "v")
		return len(v.Where.Copies) == 2 && v.Where.Copies[0].Current && v.Where.Copies[1].Current
	})
	if _, err := a.Move(t.Context(), "v", api.Move{To: "fra"}, nil); err != nil {
		t.Fatal(err)
	}
	check(t, b.dial(t, "v"), fill(7, 70000), 5)
}

func TestCluster_KeepsItsSite(t *testing.T) {
	a := serveHost(t, Options{Site: "ams", Name: "a"})
	a.stop()
	for _, o := range []Options{{Site: "fra"}, {Join: "something"}} {
		o.Dir, o.Version = a.o.Dir, "test"
		if _, err := Open(t.Context(), o); !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%+v: got %v, want invalid", o, err)
		}
	}
	report, err := Check(t.Context(), Options{Dir: a.o.Dir, Version: "test"}, false, func(int64, int64) {})
	if err != nil || report.Worst() == api.SeverityError {
		t.Errorf("doctor: got %+v, %v", report, err)
	}
}

// three serves a host in each of three sites.
func three(t *testing.T) (a, b, c running) {
	t.Helper()
	return threeWith(t, nil)
}

// threeWith is three, with the hypervisor of the first host.
func threeWith(t *testing.T, machines vmm.Hypervisor) (a, b, c running) {
	t.Helper()
	a = serveHost(t, Options{Site: "ams", Name: "a", hypervisor: machines})
	join := func(site, name string) running {
		token, err := a.NewToken(t.Context(), api.NewToken{Site: site})
		if err != nil {
			t.Fatal(err)
		}
		return serveHost(t, Options{Name: name, Join: token.Text})
	}
	b, c = join("fra", "b"), join("lon", "c")
	for _, h := range []running{a, b, c} {
		testkit.Eventually(t, "all hosts are active, and one of each site votes, in the eyes of "+h.o.Name, func() bool {
			st, err := h.Cluster(t.Context())
			settled := err == nil && st.Majority && len(st.Hosts) == 3 && testkit.NoProblem(st.Problem)
			for _, g := range st.Groups {
				settled = settled && len(g.Voters) == 3 && g.Leader != ""
			}
			for _, p := range st.Hosts {
				settled = settled && p.State == "active"
			}
			return settled
		})
	}
	return a, b, c
}

// copyAt returns what a host has of a volume.
func copyAt(v api.Volume, host string) (found api.CopyInfo) {
	for _, c := range v.Where.Copies {
		if c.Host == host {
			found = c
		}
	}
	return found
}

// showsAtOnceAt creates volumes and networks: another host finds them, although it may not have
// applied their entries yet. A client that has just disconnected is not in the way of a removal.
func (r running) showsAtOnceAt(t *testing.T, other running) {
	t.Helper()
	ctx := t.Context()
	for i := range 20 {
		name := fmt.Sprint("new", i)
		if _, err := r.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		other.mustGet(t, name)
		if _, err := r.CreateNetwork(ctx, api.CreateNetwork{Name: name, Subnet: fmt.Sprintf("10.%d.0.0/24", i)}); err != nil {
			t.Fatal(err)
		}
		if _, err := other.Network(ctx, name); err != nil {
			t.Fatal(err)
		}
		if err := r.dial(t, name).Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Remove(ctx, api.KindVolume, name, api.RemoveOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

//test:slow
func TestSites_VolumeIsPlacedReadAndMoved(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	a.showsAtOnceAt(t, c)
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	guest := a.dial(t, "v")
	write(t, guest, fill(1, 1<<20), 4096)
	if p, err := c.SetPlacement(ctx, "v", api.Placement{Sites: []string{"fra", "ams"}}); err != nil || p.Mode != "async" || len(p.Sites) != 2 {
		t.Fatalf("got %+v, %v", p, err)
	}
	if _, err := c.SetPlacement(ctx, "v", api.Placement{Sites: []string{"mars"}}); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("an unknown site: %v", err)
	}
	testkit.Eventually(t, "b holds the newest epoch", func() bool {
		v := b.mustGet(t, "v")
		return v.Where.Here == "replica" && copyAt(v, "b").Current
	})
	reader := b.dial(t, "v")
	if !reader.ReadOnly() {
		t.Error("the replica can be written")
	}
	check(t, reader, fill(1, 1<<20), 4096)

	// A snapshot is made where the volume is written, whoever is asked.
	if v, err := c.CreateSnapshot(ctx, "v@one", nil); err != nil || v.Kind != api.KindSnapshot {
		t.Fatalf("got %+v, %v", v, err)
	}
	write(t, guest, fill(2, 1<<20), 4096)
	if _, err := c.CreateSnapshot(ctx, "v@one", nil); !errors.Is(err, scstore.ErrExists) {
		t.Errorf("the same snapshot again: %v", err)
	}
	// A call that was passed on is not passed on again.
	_, err := peers.Older{Cluster: c.cluster, Disk: b.disk()}.CreateSnapshot(ctx, "v@two", nil)
	if !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("a call to who does not write: %v", err)
	}

	report, err := c.Move(ctx, "v", api.Move{To: "fra"}, func(int64, int64) {})
	if err != nil || report.From != "a" || report.To != "b" {
		t.Fatalf("got %+v, %v", report, err)
	}
	testkit.Eventually(t, "the old owner ends its connections", func() bool { return guest.Err() != nil })
	guest = b.dial(t, "v")
	check(t, guest, fill(2, 1<<20), 4096)
	write(t, guest, fill(3, 1<<20), 4096)
	testkit.Eventually(t, "a follows", func() bool {
		w := b.mustGet(t, "v").Where
		return w.OnlyBytes == 0 && w.Tether == nil && copyAt(a.mustGet(t, "v"), "a").Current
	})
	old := a.dial(t, "v")
	if !old.ReadOnly() {
		t.Error("the old owner can write")
	}
	check(t, old, fill(3, 1<<20), 4096)
	check(t, a.dial(t, "v@one"), fill(1, 1<<20), 4096)
	if v := c.mustGet(t, "v"); v.Where.Owner != "b" || v.Where.Site != "fra" {
		t.Errorf("c says %+v", v.Where)
	}

	// So is a rollback, and copies follow it.
	r, err := c.Rollback(ctx, "v@one", api.RemoveOptions{Force: true}, func(int64, int64) {})
	if err != nil || r.ClosedConns != 1 || r.LostBytes != 1<<20 {
		t.Fatalf("got %+v, %v", r, err)
	}
	check(t, b.dial(t, "v"), fill(1, 1<<20), 4096)
	testkit.Eventually(t, "a follows the rollback", func() bool {
		return b.mustGet(t, "v").Where.OnlyBytes == 0 && copyAt(a.mustGet(t, "v"), "a").Current
	})
	check(t, a.dial(t, "v"), fill(1, 1<<20), 4096)
}

//test:slow
func TestSites_RemovalIsForTheOwnerToCarryOut(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if err := importImage(b.Host, "base"); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "a knows the image", func() bool { _, err := a.Get(ctx, api.KindImage, "base"); return err == nil })
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", From: "base"}); err != nil {
		t.Fatal(err)
	}
	guest := a.dial(t, "v")
	check(t, guest, []byte("base\x00\x00\x00\x00"), 0)
	write(t, guest, fill(1, 100), 100)
	testkit.Eventually(t, "c knows the volume", func() bool { _, err := c.Get(ctx, api.KindVolume, "v"); return err == nil })
	if _, err := c.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove what has a connection elsewhere: %v", err)
	}
	if _, err := c.Remove(ctx, api.KindImage, "base", api.RemoveOptions{}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove what has a clone: %v", err)
	}
	r, err := c.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true, Purge: true})
	if err != nil || r.ClosedConns != 1 {
		t.Errorf("got %+v, %v", r, err)
	}
	if _, err := c.Remove(ctx, api.KindImage, "base", api.RemoveOptions{}); err != nil {
		t.Error(err)
	}
	for _, h := range []running{a, b, c} {
		testkit.Eventually(t, "host "+h.o.Name+" has nothing left", func() bool {
			all, err := h.Census.Named()
			return err == nil && len(all) == 0 && h.blocks.Stats().Volumes == 0
		})
	}
}

//test:slow
func TestSites_PromoteKeepsWhatTheOldOwnerHad(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 4 << 20}); err != nil {
		t.Fatal(err)
	}
	guest := a.dial(t, "v")
	write(t, guest, fill(1, 1<<20), 0)
	place := func(mode string) {
		t.Helper()
		if _, err := a.SetPlacement(ctx, "v", api.Placement{Sites: []string{"lon"}, Mode: mode}); err != nil {
			t.Fatal(err)
		}
	}
	place("async")
	testkit.Eventually(t, "c holds all", func() bool {
		v := a.mustGet(t, "v")
		return v.Where.OnlyBytes == 0 && copyAt(v, "c").Current
	})
	place("lazy") // from here on nothing leaves a by itself
	write(t, guest, fill(2, 1<<20), 4096)
	named := func(err error) bool { // by what people call it, not by its disk
		return strings.Contains(err.Error(), "host a of site ams") && !strings.Contains(err.Error(), string(a.disk()))
	}
	if _, err := c.Promote(ctx, "v", api.Promote{To: "lon"}); !errors.Is(err, scstore.ErrBusy) || !named(err) {
		t.Errorf("promote while the owner answers: %v", err)
	}
	a.stopFor(t, b, c)

	var report api.PromoteReport
	testkit.Eventually(t, "c can take the volume", func() (ok bool) {
		var err error
		report, err = c.Promote(ctx, "v", api.Promote{To: "lon"})
		if err != nil && !errors.Is(err, scstore.ErrNoMajority) {
			t.Fatal(err)
		}
		return err == nil
	})
	if report.Owner != "a" || report.To != "c" || len(report.Silent) != 1 || report.Silent[0] != "a" || report.Unknown == "" {
		t.Errorf("got %+v", report)
	}
	testkit.Eventually(t, "c owns the volume", func() bool { return c.mustGet(t, "v").Where.Here == "owner" })
	guest = c.dial(t, "v")
	check(t, guest, fill(1, 1<<20), 0)
	write(t, guest, fill(3, 1<<20), 0)
	if w := b.mustGet(t, "v").Where; w.Unknown != "" {
		t.Errorf("the new owner does not answer: %+v", w)
	}
	if _, err := c.Move(ctx, "v", api.Move{To: "ams"}, nil); !errors.Is(err, scstore.ErrUnreachable) || !named(err) {
		t.Errorf("move to a host that does not answer: %v", err)
	}

	a = serveHost(t, Options{Dir: a.o.Dir})
	testkit.Eventually(t, "what a had is a branch", func() bool { return len(c.mustGet(t, "v").Where.Branches) == 1 })
	branch := c.mustGet(t, "v").Where.Branches[0]
	testkit.Eventually(t, "a knows the branch", func() bool { _, err := a.Get(ctx, api.KindVolume, branch); return err == nil })
	old := a.dial(t, branch)
	check(t, old, fill(2, 1<<20), 4096)
	check(t, old, fill(1, 4096), 0)
	if !old.ReadOnly() {
		t.Error("a branch can be written")
	}
	check(t, guest, fill(3, 1<<20), 0)
	if _, err := c.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Force: true}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove a volume with a branch: %v", err)
	}
	if _, err := a.Remove(ctx, api.KindVolume, branch, api.RemoveOptions{Force: true}); err != nil {
		t.Errorf("remove the branch: %v", err)
	}
	testkit.Eventually(t, "the volume has no branch", func() bool { return len(c.mustGet(t, "v").Where.Branches) == 0 })
}

//test:slow
func TestSites_HostIsRemoved(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	write(t, c.dial(t, "v"), fill(1, 10000), 100)
	testkit.Eventually(t, "a knows who writes it", func() bool {
		v, err := a.Get(ctx, api.KindVolume, "v")
		return err == nil && v.Where.Owner == "c"
	})
	if _, err := a.RemoveHost(ctx, "c", api.RemoveOptions{}); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("remove a host that writes: %v", err)
	}
	plan, err := a.RemoveHost(ctx, "c", api.RemoveOptions{DryRun: true})
	if err != nil || !plan.DryRun || len(plan.Only) != 1 || plan.Only[0] != "v" {
		t.Errorf("got %+v, %v", plan, err)
	}
	if _, err := c.Move(ctx, "v", api.Move{To: "fra/b"}, nil); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "b has all of it", func() bool {
		v := b.mustGet(t, "v")
		return v.Where.Here == "owner" && v.Where.Tether == nil && copyAt(v, "b").Current
	})
	testkit.Eventually(t, "nothing hangs on c", func() bool {
		plan, err := a.RemoveHost(ctx, "c", api.RemoveOptions{DryRun: true})
		return err == nil && len(plan.Only) == 0
	})
	*c.cause = scstore.ErrFenced
	if _, err := a.RemoveHost(ctx, "c", api.RemoveOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "c fails", func() bool { return c.cluster.Failure() != nil })
	testkit.Eventually(t, "b knows that c was removed", func() bool {
		st, err := b.Cluster(ctx)
		for _, p := range st.Hosts {
			if p.Name == "c" && p.State == "removed" {
				return err == nil
			}
		}
		return false
	})
}

//test:slow
func TestSites_HostWithTheLastCopyOfALostOwnerIsNotRemoved(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	write(t, a.dial(t, "v"), fill(1, 10000), 100)
	if _, err := a.SetPlacement(ctx, "v", api.Placement{Sites: []string{"fra"}, Mode: "sync"}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "b has a copy, and may go while the owner answers", func() bool {
		plan, err := c.RemoveHost(ctx, "b", api.RemoveOptions{DryRun: true})
		return err == nil && len(plan.Only) == 0 && copyAt(b.mustGet(t, "v"), "b").Current
	})
	a.stop()
	testkit.Eventually(t, "b is needed", func() bool {
		plan, err := c.RemoveHost(ctx, "b", api.RemoveOptions{DryRun: true})
		return err == nil && slices.Equal(plan.Only, []string{"v"}) && plan.Refusal() != nil
	})
}

//test:slow
func TestSites_OwnerWithoutAMajorityServesItsVolumes(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	write(t, a.dial(t, "v"), fill(1, 10000), 0)
	for _, h := range []running{a, b, c} {
		h.stop()
	}
	a = serveHost(t, Options{Dir: a.o.Dir})
	guest := a.dial(t, "v")
	check(t, guest, fill(1, 10000), 0)
	write(t, guest, fill(2, 10000), 5000)
	st, err := a.Status(ctx)
	if err != nil || !strings.HasPrefix(st.Cluster.Problem, "no quorum since ") {
		t.Errorf("got %+v, %v", st.Cluster, err)
	}
	if w := mustGet(t, a.Host, "v").Where; w.Here != "owner" || !strings.Contains(w.Unknown, "may be outdated") || slices.ContainsFunc(w.CanSwitchOff, func(o api.SwitchOff) bool { return o.OK }) {
		t.Errorf("got %+v", w)
	}
	limited := retry.Begin(ctx, time.Second, nil) // as a command does
	if _, err := a.SetPlacement(limited, "v", api.Placement{Sites: []string{"fra"}}); !errors.Is(err, scstore.ErrNoMajority) {
		t.Errorf("a decision without a majority: %v", err)
	}
}
