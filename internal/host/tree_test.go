package host

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/catalog"
	"scstore/internal/testkit"
)

// The commands and whoever uses the catalogue see one tree, and a feed tells of both.
func TestCatalog_IsTheTreeOfTheCommands(t *testing.T) {
	t.Parallel()
	h := open(t, t.TempDir())
	ctx, names := t.Context(), h.names
	feed, err := names.Follow()
	if err != nil {
		t.Fatal(err)
	}
	defer feed.Close()
	if _, err := h.CreateVolume(ctx, api.CreateVolume{Name: "prod/web/disk", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	if err := importImage(h, "prod/image"); err != nil {
		t.Fatal(err)
	}
	prod, err := names.Lookup(scstore.RootFolder, "prod")
	if err != nil || prod.Type != scstore.FileFolder || prod.Links != 3 {
		t.Fatalf("prod is %+v, %v", prod, err)
	}
	list, err := names.List(prod.ID, "", 10)
	if err != nil || len(list) != 2 || list[0].Name != "image" || list[0].Inode.Mode != 0o600 ||
		list[0].Inode.SizeBytes != scstore.BlockSize || list[1].Name != "web" {
		t.Errorf("prod holds %+v, %v", list, err)
	}
	told(t, feed, meta.Change{Folder: prod.ID, Name: "image"})

	if err := names.Rename(ctx, prod.ID, "web", scstore.RootFolder, "a@b", 0); err != nil {
		t.Fatal(err)
	}
	told(t, feed, meta.Change{Folder: prod.ID, Name: "web"})
	if v := mustGet(t, h, "a@b/disk"); v.SizeBytes != 1<<20 {
		t.Errorf("moved: %+v", v)
	}
	if _, err := h.CreateSnapshot(ctx, "a@b/disk@s", nil); err != nil {
		t.Errorf("snapshot below a folder with an '@': %v", err)
	}
	if _, err := h.Remove(ctx, api.KindVolume, "a@b", api.RemoveOptions{}); !errors.Is(err, syscall.ENOTEMPTY) {
		t.Errorf("remove a folder with a volume: %v", err)
	}
	for _, name := range []string{"a@b/disk@s", "a@b/disk", "a@b"} {
		if _, err := h.Remove(ctx, api.KindVolume, name, api.RemoveOptions{}); err != nil {
			t.Errorf("remove %s: %v", name, err)
		}
	}
}

// told waits until a feed tells of a change.
func told(t *testing.T, feed *catalog.Feed, want meta.Change) {
	t.Helper()
	for {
		changes, err := feed.Next(t.Context())
		if err != nil {
			t.Fatalf("%+v was not told: %v", want, err)
		}
		if slices.Contains(changes, want) {
			return
		}
	}
}

func mustGet(t *testing.T, h *Host, name string) api.Volume {
	t.Helper()
	v, err := h.Get(context.Background(), api.KindVolume, name)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// What a mount removes takes its data along, an image too, unless something is based on it.
func TestCatalog_TheContentOfARemovedFileGoes(t *testing.T) {
	t.Parallel()
	h := open(t, t.TempDir())
	for _, name := range []string{"image", "base"} {
		if err := importImage(h, name); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := h.CreateVolume(t.Context(), api.CreateVolume{Name: "clone", From: "base"}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"image", "base"} {
		if err := h.names.Unlink(t.Context(), scstore.RootFolder, name, false); err != nil {
			t.Fatal(err)
		}
	}
	testkit.Eventually(t, "the image's data are gone", func() bool { return h.blocks.Stats().Volumes == 2 })
	if v := mustGet(t, h, "clone"); v.SizeBytes != scstore.BlockSize {
		t.Errorf("the clone: %+v", v)
	}
}

// A file that is open when its name goes is there until it is closed.
func TestCatalog_AnOpenFileOutlivesItsName(t *testing.T) {
	t.Parallel()
	h := open(t, t.TempDir())
	ctx, names := t.Context(), h.names
	file, err := names.Make(ctx, scstore.RootFolder, "f", scstore.Inode{Type: scstore.FileRegular, Mode: 0o600, UID: 7})
	if err != nil {
		t.Fatal(err)
	}
	closed, err := names.Open(file.ID)
	if err != nil {
		t.Fatal(err)
	}
	feed, err := names.Follow()
	if err != nil {
		t.Fatal(err)
	}
	defer feed.Close()
	if err := names.Unlink(ctx, scstore.RootFolder, "f", false); err != nil {
		t.Fatal(err)
	}
	if inode, err := names.Inode(file.ID); err != nil || inode.Links != 0 || inode.UID != 7 {
		t.Errorf("open and without a name: %+v, %v", inode, err)
	}
	closed()
	closed()
	told(t, feed, meta.Change{ID: file.ID}) // its attributes, as it lost its name
	testkit.Eventually(t, "the closed file is gone", func() bool { _, err := names.Inode(file.ID); return err != nil })
	if inode, err := names.Inode(file.ID); !errors.Is(err, syscall.ESTALE) {
		t.Errorf("closed: %+v, %v", inode, err)
	}
	if _, err := names.Open(file.ID); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("open what is gone: %v", err)
	}
}

// What a killed host had begun to make of a file's volume is removed after the next start, with all that is
// written to it meanwhile.
func TestMount_UsesNoVolumeThatIsBeingRemoved(t *testing.T) {
	t.Parallel()
	h := open(t, t.TempDir())
	begun := meta.CreateVolume{ID: h.FileVolumes.NewID(), SizeBytes: file.Capacity, CreatedAtMs: 1}
	g := h.cluster.PickGroup()
	if err := h.replicas.Reserve(g, begun.ID, begun.SizeBytes); err != nil {
		t.Fatal(err)
	}
	if _, err := h.cluster.Propose(retry.Ensure(t.Context()), g, begun); err != nil {
		t.Fatal(err)
	}
	if g, err := h.FileVolumes.Create(t.Context(), begun.ID); err == nil {
		t.Errorf("the incomplete volume in group %d is used", g)
	}
}
