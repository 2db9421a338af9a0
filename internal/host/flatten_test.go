package host

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// clones is a fleet with an image, and the content that each name must have.
type clones struct {
	*fleet
	want map[string][]byte
}

// imageBlocks of the image "old" have data, and the others are holes.
const imageBlocks = 12

func newClones(t *testing.T, hosts ...string) *clones {
	t.Helper()
	c := &clones{newFleet(t, hosts...), map[string][]byte{"old": make([]byte, diskBytes)}}
	for n := range imageBlocks {
		copy(c.want["old"][n*scstore.BlockSize:], fill(byte(100+n), scstore.BlockSize))
	}
	i := sure(c.any().BeginImport(t.Context(), "old", "", diskBytes))(t)
	c.try(i.WriteAt(c.want["old"][:imageBlocks*scstore.BlockSize], 0))
	sure(i.Commit(t.Context()))(t)
	return c
}

func (c *clones) clone(host, name, from string) {
	c.t.Helper()
	sure(c.hosts[host].CreateVolume(c.t.Context(), api.CreateVolume{Name: name, From: from}))(c.t)
	c.want[name] = bytes.Clone(c.want[from])
}

func (c *clones) put(name string, block int, value byte) {
	c.t.Helper()
	c.write(name, block, value)
	copy(c.want[name][block*scstore.BlockSize:], fill(value, scstore.BlockSize))
}

func (c *clones) snapshot(name, snap string) {
	c.t.Helper()
	sure(c.any().CreateSnapshot(c.t.Context(), name+"@"+snap, nil))(c.t)
	c.want[name+"@"+snap] = bytes.Clone(c.want[name])
}

func (c *clones) flatten(host, name string) api.Flatten {
	c.t.Helper()
	return sure(c.hosts[host].Flatten(c.t.Context(), name, api.FlattenOptions{}, nil))(c.t)
}

func (c *clones) place(name string, p api.Placement) {
	c.t.Helper()
	sure(c.any().SetPlacement(c.t.Context(), name, p))(c.t)
}

func (c *clones) verify(host string, names ...string) {
	c.t.Helper()
	for _, name := range names {
		got := c.read(host, name)
		for at := 0; at < diskBytes; at += scstore.BlockSize {
			if !bytes.Equal(got[at:][:scstore.BlockSize], c.want[name][at:][:scstore.BlockSize]) {
				c.t.Fatalf("block %d of %s at %s begins with %d, want %d", at/scstore.BlockSize, name, host, got[at], c.want[name][at])
			}
		}
	}
}

// remove removes an image or a volume, and returns a function that waits until the running hosts have deleted its data.
func (c *clones) remove(kind api.Kind, name string) (awaitGone func()) {
	c.t.Helper()
	id := sure(c.any().Get(c.t.Context(), kind, name))(c.t).ID
	sure(c.any().Remove(c.t.Context(), kind, name, api.RemoveOptions{Purge: true}))(c.t)
	return func() {
		c.t.Helper()
		for host, h := range c.hosts {
			testkit.Eventually(c.t, host+" has deleted "+name, func() bool {
				return !slices.ContainsFunc(h.blocks.Tables(), func(t block.TableInfo) bool { return t.ID == id })
			})
		}
	}
}

func TestFlatten_FreesAChainWhileItIsWritten(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), newClones(t, "a1")
	a := c.hosts["a1"]
	c.clone("a1", "mid", "old")
	c.put("mid", 1, 1)
	c.snapshot("mid", "s")
	c.put("mid", 2, 2)
	c.clone("a1", "v", "mid@s")
	c.put("v", 3, 3)
	c.snapshot("v", "one")
	c.put("v", 4, 4)
	c.snapshot("v", "two")
	c.clone("a1", "child", "v@one")
	guest, child := a.dial(t, "v"), a.dial(t, "child")
	defer guest.Close()
	defer child.Close()

	dry := sure(a.Flatten(ctx, "v", api.FlattenOptions{DryRun: true}, nil))(t)
	if want := int64(imageBlocks-1) * scstore.BlockSize; dry.CopiedBytes != want || a.mustGet(t, "v").Base != "mid@s" {
		t.Fatalf("the dry run says %+v, want %d bytes and no change", dry, want)
	}
	c.try(a.cluster.View(meta.GroupNamespace, func(s *meta.State) {
		if s.Level() >= meta.LevelPromises {
			t.Error("the dry run has raised the level")
		}
	}))
	interrupted, cancel := context.WithCancel(ctx)
	if _, err := a.Flatten(interrupted, "v", api.FlattenOptions{}, func(int64, int64) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Fatalf("an interrupted flatten: %v, want %v", err, context.Canceled)
	}
	if _, err := a.Remove(ctx, api.KindVolume, "mid@s", api.RemoveOptions{}); !errors.Is(err, scstore.ErrBusy) {
		t.Fatalf("remove the base after it: %v, want %v", err, scstore.ErrBusy)
	}
	rest := sure(a.Flatten(ctx, "v", api.FlattenOptions{}, func(int64, int64) { c.put("v", 9, 9) }))(t)
	if rest.CopiedBytes == 0 || rest.CopiedBytes >= dry.CopiedBytes || a.mustGet(t, "v").Base != "" {
		t.Errorf("the repetition says %+v, want it to copy the rest", rest)
	}
	if again := c.flatten("a1", "v"); again.HadBase || again.CopiedBytes != 0 {
		t.Errorf("one more says %+v", again)
	}

	sure(a.Remove(ctx, api.KindVolume, "mid@s", api.RemoveOptions{}))(t)
	c.remove(api.KindVolume, "mid")()
	c.remove(api.KindImage, "old")()
	sure(a.blocks.GC(ctx))(t)
	check(t, guest, c.want["v"], 0)
	check(t, child, c.want["child"], 0)
	if got := sure(a.Diff(ctx, "v@two", "v@one", 0))(t); len(got.Ranges) != 1 || got.Ranges[0].LengthBytes != scstore.BlockSize {
		t.Errorf("the snapshots differ in %+v, want one block", got)
	}
	c.off("a1")
	c.serve(a.o)
	c.verify("a1", "v", "v@one", "v@two", "child")
	sure(c.any().Rollback(ctx, "v@two", api.RemoveOptions{Force: true}, nil))(t)
	c.want["v"] = c.want["v@two"]
	c.verify("a1", "v")
}

func TestFlatten_TheDiskOfARunningVMMovesWithoutItsImage(t *testing.T) {
	t.Parallel()
	c := newClones(t, "a1", "b1")
	c.clone("a1", "disk", "old") // never written, so it has no position yet
	c.vm("a1", api.CreateVM{Name: "vm", Volumes: []string{"disk"}})
	sure(c.any().StartVM(t.Context(), "vm"))(t)
	c.flatten("b1", "disk")
	c.remove(api.KindImage, "old")()
	sure(c.any().MigrateVM(t.Context(), "vm", api.Migrate{To: "b"}, nil))(t)
	c.verify("b1", "disk")
}

//test:slow
func TestFlatten_CopiesFollowAlsoIfTheyWereAwayOrLazy(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"async", "sync", "lazy"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			c := newClones(t, "a1", "b1", "c1")
			c.clone("a1", "first", "old")
			c.flatten("a1", "first") // the first one needs all hosts
			c.clone("a1", "v", "old")
			c.put("v", 1, 1)
			c.snapshot("v", "s")
			c.put("v", 2, 2)
			c.put("v", 5, 0)
			c.place("v", api.Placement{Sites: []string{"a", "b", "c"}, Mode: mode})
			id := c.any().mustGet(t, "v").ID
			for host, h := range c.hosts {
				testkit.Eventually(t, host+" has a copy", func() bool {
					return slices.ContainsFunc(h.blocks.Tables(), func(t block.TableInfo) bool { return t.ID == id && t.Marks > 1 })
				})
			}
			away := c.hosts["c1"].o
			c.off("c1")
			c.flatten("b1", "v")
			gone := c.remove(api.KindImage, "old")
			gone()
			c.serve(away)
			gone()
			c.verify("c1", "v")
			c.put("v", 3, 3)
			for _, to := range []string{"c", "b"} {
				sure(c.any().Move(t.Context(), "v", api.Move{To: to, WaitComplete: mode != "lazy"}, nil))(t)
				c.verify(to+"1", "v", "v@s")
			}
			if mode != "lazy" {
				c.off("a1")
				c.verify("b1", "v", "v@s")
			}
		})
	}
}

//test:slow
func TestFlatten_AfterAMoveAndForNewCopies(t *testing.T) {
	t.Parallel()
	c := newClones(t, "a1", "b1", "c1")
	c.clone("a1", "v", "old")
	c.put("v", 1, 1)
	c.snapshot("v", "s")
	c.put("v", 2, 2)
	c.clone("c1", "child", "v@s")
	c.put("child", 7, 7)
	sure(c.any().Move(t.Context(), "v", api.Move{To: "b"}, nil))(t)
	c.flatten("a1", "v")
	c.remove(api.KindImage, "old")()
	c.verify("b1", "v", "v@s")
	c.verify("c1", "child")

	c.flatten("c1", "child")
	c.place("child", api.Placement{Sites: []string{"a", "c"}})
	c.awaitCopies(2, "child")
	c.off("c1")
	sure(c.any().Promote(t.Context(), "child", api.Promote{To: "a"}))(t)
	c.verify("a1", "child")
}

func TestFlatten_TheEstimateOfARemovalSetsApartWhatACopyStillNeeds(t *testing.T) {
	t.Parallel()
	c := newClones(t, "a1")
	a, imageBytes := c.hosts["a1"], int64(imageBlocks*scstore.BlockSize)
	estimate := func() *api.Freed {
		return sure(a.Remove(t.Context(), api.KindImage, "old", api.RemoveOptions{DryRun: true}))(t).Frees
	}
	if f := estimate(); f.Bytes != imageBytes || f.LaterBytes != 0 {
		t.Errorf("without a clone: %+v, want %d bytes at once", f, imageBytes)
	}
	// Like a copy that has not been flattened yet, this table has a base of which the records know nothing.
	image := sure(a.Get(t.Context(), api.KindImage, "old"))(t)
	at := scstore.PositionTag(scstore.TagSealed, image.Where.Head)
	sure(a.blocks.Create(block.CreateOptions{ID: scstore.VolumeID{1}, SizeBytes: diskBytes, Base: image.ID, BaseMark: at}))(t)
	if f := estimate(); f.Bytes != 0 || f.LaterBytes != imageBytes {
		t.Errorf("with such a copy: %+v, want %d bytes later", f, imageBytes)
	}
}
