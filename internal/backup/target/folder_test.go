package target

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t testing.TB, c Config) Store {
	t.Helper()
	store, err := Open(c, NewMeter())
	check(t, err)
	t.Cleanup(store.Close)
	return store
}

func TestFolder_NoCallReachesTheBareMountPoint(t *testing.T) {
	ctx, root := t.Context(), filepath.Join(t.TempDir(), "mount")
	check(t, MakeFolder(ctx, root, nil))
	check(t, open(t, Config{URL: root}).Put(ctx, "format/mark", nil, time.Time{}))
	store := open(t, Config{URL: root, Landmark: "format/mark"})
	check(t, store.Put(ctx, "packs/a", []byte("a"), time.Time{}))
	check(t, errors.Join(os.Rename(root, root+".away"), os.Mkdir(root, 0o700)))

	_, reading := store.Get(ctx, Object{Name: "packs/a"}, 0, 1)
	_, listing := store.List(ctx, "packs/")
	_, removing := store.Remove(ctx, []Object{{Name: "packs/a"}})
	for _, err := range []error{store.Put(ctx, "packs/b", nil, time.Time{}), reading, listing, removing} {
		if !errors.Is(err, ErrAway) || errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("got %v", err)
		}
	}
	if err := os.Remove(root); err != nil {
		t.Errorf("something was written to the mount point: %v", err)
	}
}

// Linux answers ENOENT for a page of a directory that was deleted, as its SMB client does for any page that fails.
func TestFolder_AListingThatBreaksOffIsAnError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "packs")
	check(t, os.Mkdir(path, 0o700))
	dir, err := os.OpenRoot(path)
	check(t, err)
	defer dir.Close()
	check(t, os.Remove(path))
	if _, err := namesIn(dir, ""); !errors.Is(err, os.ErrNotExist) || !errors.Is(explainFileError(err), scstore.ErrUnreachable) {
		t.Errorf("got %v", err)
	}
	if list, err := open(t, Config{URL: filepath.Dir(path)}).List(t.Context(), "packs/"); len(list) > 0 || err != nil {
		t.Errorf("a folder that does not exist: %v, %v", list, err)
	}
}

func TestIsPartial_KnowsOnlyOurOwnFiles(t *testing.T) {
	if !IsPartial("packs/00/ABCDEFGHIJKLMNOPQRSTUVWXY7.partial") || IsPartial("packs/00/download.partial") {
		t.Error("the pattern is wrong")
	}
}
