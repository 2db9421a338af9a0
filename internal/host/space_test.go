package host

import (
	"slices"
	"testing"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

const spaceUnit = 64 << 10

// put writes n units from a unit on, and leaves no connection open.
func (r running) put(t *testing.T, name string, first, n int) {
	t.Helper()
	c := r.dial(t, name)
	write(t, c, fill(byte(first+n), n*spaceUnit), int64(first)*spaceUnit)
	_ = c.Close()
	testkit.Eventually(t, "the connection has ended", func() bool { return r.mustGet(t, name).Connections == 0 })
}

// liveAfterGC returns the bytes that the store itself keeps, which it counts in another way than df does.
func (r running) liveAfterGC(t *testing.T) int64 {
	t.Helper()
	done(r.GC(t.Context(), nil))
	return r.blocks.Stats().LiveBytes
}

// removeAsPromised removes something whose dry run promises some units, and checks that the hosts free them.
func removeAsPromised(t *testing.T, kind api.Kind, name string, units int64, hosts ...running) {
	t.Helper()
	live := func() (sum int64) {
		for _, h := range hosts {
			sum += h.liveAfterGC(t)
		}
		return sum
	}
	before, f := live(), done(hosts[0].Remove(t.Context(), kind, name, api.RemoveOptions{DryRun: true})).Frees
	if f.Bytes != units*spaceUnit || f.LaterBytes != 0 || len(f.UnknownHosts) > 0 {
		t.Fatalf("%s: the dry run promises %+v, want %d bytes", name, f, units*spaceUnit)
	}
	done(hosts[0].Remove(t.Context(), kind, name, api.RemoveOptions{Purge: true}))
	testkit.Eventually(t, name+" is freed", func() bool { // the hosts' notes about their volumes take a few blocks
		freed := before - live()
		return max(freed-f.Bytes, f.Bytes-freed) < spaceUnit/2
	})
}

func (r running) wantUse(t *testing.T, name string, live, snapshots, held int64) {
	t.Helper()
	want := api.SpaceUse{LiveBytes: live * spaceUnit, SnapshotBytes: snapshots * spaceUnit, HeldBytes: held * spaceUnit}
	if got := done(r.Space(t.Context(), api.SpaceQuery{Name: name, Here: true})).Volumes[0].Use; *got != want {
		t.Fatalf("%s: got %+v, want %+v", name, *got, want)
	}
}

func TestSpace_RemovalsFreeWhatTheirDryRunsPromise(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	done(h.CreateProject(ctx, api.SetProject{Name: "p"}))
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "p/v", SizeBytes: 16 * spaceUnit}))
	h.put(t, "p/v", 0, 8)
	done(h.CreateSnapshot(ctx, "p/v@one", nil))
	h.put(t, "p/v", 0, 2)
	done(h.CreateSnapshot(ctx, "p/v@two", nil))
	done(h.CreateSnapshot(ctx, "p/v@same", nil))
	h.put(t, "p/v", 1, 4) // one unit of @two alone, and three that all snapshots share
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "p/clone", From: "p/v@one"}))
	h.put(t, "p/clone", 0, 3)
	h.wantUse(t, "p/v", 8, 6, 0)

	s := done(h.Space(ctx, api.SpaceQuery{}))
	if want := (api.SpaceUse{LiveBytes: 11 * spaceUnit, SnapshotBytes: 6 * spaceUnit}); *s.Hosts[0].Use != want || s.Projects[0].Use != want {
		t.Errorf("the host has %+v and the project %+v, want %+v", *s.Hosts[0].Use, s.Projects[0].Use, want)
	}
	if first := s.Snapshots[0]; first.Name != "p/v@one" || !first.HasClones || first.Frees.Bytes != 0 {
		t.Errorf("the base of a clone: %+v", first)
	}
	if v := done(h.List(ctx, api.KindVolume))[1]; *v.DataBytes != 8*spaceUnit || *v.StoredBytes != 14*spaceUnit {
		t.Errorf("the listing has %d bytes of data, and %d stored", *v.DataBytes, *v.StoredBytes)
	}
	removeAsPromised(t, api.KindVolume, "p/clone", 3, h)
	removeAsPromised(t, api.KindVolume, "p/v@one", 2, h)
	removeAsPromised(t, api.KindVolume, "p/v@same", 0, h)
	removeAsPromised(t, api.KindVolume, "p/v@two", 4, h) // at the volume's newest position
	h.wantUse(t, "p/v", 8, 0, 0)

	h.put(t, "p/v", 0, 5)
	h.wantUse(t, "p/v", 8, 0, 5)
	done(h.GC(ctx, nil))
	h.wantUse(t, "p/v", 8, 0, 0)
	removeAsPromised(t, api.KindVolume, "p/v", 8, h)
	if err := h.cluster.View(meta.GroupNamespace, func(s *meta.State) {
		if s.Level() >= meta.LevelPromises {
			t.Errorf("the cluster has level %d", s.Level())
		}
	}); err != nil {
		t.Fatal(err)
	}
}

func TestSpace_ReaderDelaysWhatASnapshotFrees(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), serveHost(t, Options{})
	done(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 4 * spaceUnit}))
	h.put(t, "v", 0, 4)
	done(h.CreateSnapshot(ctx, "v@s", nil))
	reader := done(h.OpenSource(ctx, api.KindVolume, "v"))
	write(t, h.dial(t, "v"), fill(9, spaceUnit), 0)
	if f := done(h.Remove(ctx, api.KindVolume, "v@s", api.RemoveOptions{DryRun: true})).Frees; f.Bytes != 0 || f.LaterBytes != spaceUnit {
		t.Errorf("the dry run promises %+v", f)
	}
	done(h.Remove(ctx, api.KindVolume, "v@s", api.RemoveOptions{}))
	h.wantUse(t, "v", 4, 0, 1)
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	h.wantUse(t, "v", 4, 0, 0)
}

//test:slow
func TestSpace_AddsUpTheHostsAndNamesTheUnknownOnes(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	done(a.CreateProject(ctx, api.SetProject{Name: "p"}))
	done(a.CreateVolume(ctx, api.CreateVolume{Name: "p/v", SizeBytes: 8 * spaceUnit}))
	done(a.SetPlacement(ctx, "p/v", api.Placement{Sites: []string{"ams", "fra"}}))
	copied := func(snapshots int64) {
		t.Helper()
		want := api.SpaceUse{LiveBytes: 2 * 8 * spaceUnit, SnapshotBytes: 2 * snapshots * spaceUnit}
		testkit.Eventually(t, "both hosts have the same", func() bool {
			s := done(c.Space(ctx, api.SpaceQuery{}))
			return s.Projects[0].Use == want && !slices.ContainsFunc(s.Snapshots, func(s api.SnapshotSpace) bool { return s.Frees.LaterBytes > 0 })
		})
	}
	a.put(t, "p/v", 0, 8)
	done(a.CreateSnapshot(ctx, "p/v@one", nil))
	copied(0)
	a.put(t, "p/v", 0, 3)
	copied(3)
	removeAsPromised(t, api.KindVolume, "p/v@one", 6, c, a, b)

	done(a.CreateSnapshot(ctx, "p/v@two", nil))
	b.stopFor(t, a, c)
	a.put(t, "p/v", 0, 2)
	s := done(c.Space(ctx, api.SpaceQuery{}))
	if h, v := s.Hosts[1], s.Volumes[1]; h.Use != nil || h.Disk != nil || h.Unknown != "host b does not answer" || v.Use != nil || v.Unknown != h.Unknown {
		t.Errorf("the host that is down: %+v, with %+v", h, v)
	}
	if got := s.Projects[0].UnknownHosts; !slices.Equal(got, []string{"b"}) {
		t.Errorf("the project lacks the hosts %v", got)
	}
	f := done(c.Remove(ctx, api.KindVolume, "p/v@two", api.RemoveOptions{DryRun: true})).Frees
	if f.Bytes != 0 || f.LaterBytes != 2*spaceUnit || !slices.Equal(f.UnknownHosts, []string{"b"}) {
		t.Errorf("with a copy that is late, the dry run promises %+v", f)
	}
}

//test:slow
func TestSpace_WritesOfAFormerOwnerStayInTheTrash(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	done(a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 8 * spaceUnit}))
	a.put(t, "v", 0, 8)
	done(a.SetPlacement(ctx, "v", api.Placement{Sites: []string{"fra"}, Mode: "async"}))
	testkit.Eventually(t, "the other host has all data", func() bool {
		v := a.mustGet(t, "v")
		return v.Where.OnlyBytes == 0 && copyAt(v, "b").Current
	})
	done(a.SetPlacement(ctx, "v", api.Placement{Sites: []string{"fra"}, Mode: "lazy"})) // from here on nothing leaves the owner
	a.put(t, "v", 0, 2)
	a.stopFor(t, b, c)
	testkit.Eventually(t, "the other host takes the volume", func() bool {
		_, err := b.Promote(ctx, "v", api.Promote{To: "fra"})
		return err == nil
	})
	if f := done(b.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{DryRun: true})).Frees; f.Bytes != 8*spaceUnit || !slices.Equal(f.TrashHosts, []string{"a"}) {
		t.Errorf("the dry run promises %+v", f)
	}
	done(b.Remove(ctx, api.KindVolume, "v", api.RemoveOptions{Purge: true}))
	a = serveHost(t, Options{Dir: a.o.Dir})
	var trash []api.Volume
	testkit.Eventually(t, "the writes are in the trash", func() bool {
		trash = done(a.List(ctx, api.KindTrash))
		return len(trash) == 1 && len(trash[0].Hosts) == 1
	})
	stored := done(a.Space(ctx, api.SpaceQuery{Here: true})).Hosts[0].Use.Bytes()
	if stored < 10*spaceUnit {
		t.Errorf("the former owner stores %d bytes", stored)
	}
	removeAsPromised(t, api.KindVolume, trash[0].Name, stored/spaceUnit, a)
}
