package catalog_test

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/catalog"
)

// drafting returns a catalogue that makes drafts in dir, in a bubble of package synctest.
func drafting(t *testing.T, log *oneHost, dir string) *catalog.Catalog {
	t.Helper()
	c := catalog.New(log, slog.New(slog.DiscardHandler))
	if err := c.OpenDrafts(t.Context(), dir); err != nil {
		t.Fatal(err)
	}
	return c
}

func draft(t *testing.T, c *catalog.Catalog, name string) scstore.Inode {
	t.Helper()
	inode, ok := c.MakeSoon(scstore.RootFolder, name, scstore.Inode{Type: scstore.FileRegular, Mode: 0o644})
	if !ok {
		t.Fatalf("%q is no draft", name)
	}
	return inode
}

func (l *oneHost) has(name string) bool {
	_, err := l.state.Child(scstore.RootFolder, name)
	return err == nil
}

// TestDrafts_ReachTheLogInGroups: many new files take one entry, and one that is removed soon takes none.
func TestDrafts_ReachTheLogInGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &oneHost{state: meta.NewGroup(meta.GroupNamespace)}
		c := drafting(t, log, t.TempDir())
		for i := range 100 {
			inode := draft(t, c, string(rune('a'+i)))
			if seen, err := c.Lookup(scstore.RootFolder, string(rune('a'+i))); err != nil || seen != inode || inode.Links != 1 {
				t.Errorf("looked up %+v, %v; want %+v", seen, err, inode)
			}
		}
		draft(t, c, "journal")
		if !c.Discard(scstore.RootFolder, "journal") || log.entries.Load() != 0 {
			t.Errorf("%d entries before the group is complete", log.entries.Load())
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if log.entries.Load() != 1 || !log.has("a") || log.has("journal") {
			t.Errorf("%d entries; the first file is there: %v, the removed one: %v", log.entries.Load(), log.has("a"), log.has("journal"))
		}
		if err := c.CloseDrafts(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// TestDrafts_OthersSeeThem: whatever needs the names in the log finds all of them there.
func TestDrafts_OthersSeeThem(t *testing.T) {
	for name, call := range map[string]func(t *testing.T, c *catalog.Catalog) error{
		"view": func(_ *testing.T, c *catalog.Catalog) error { return c.View(func(*meta.State) {}) },
		"list": func(_ *testing.T, c *catalog.Catalog) error { _, err := c.List(scstore.RootFolder, "", 10); return err },
		"rename": func(t *testing.T, c *catalog.Catalog) error {
			return c.Rename(t.Context(), scstore.RootFolder, "other", scstore.RootFolder, "name", 0)
		},
		"unlink": func(t *testing.T, c *catalog.Catalog) error {
			return c.Unlink(t.Context(), scstore.RootFolder, "f", false)
		},
		"make": func(t *testing.T, c *catalog.Catalog) error {
			if _, err := c.Make(t.Context(), scstore.RootFolder, "f", scstore.Inode{Type: scstore.FileFolder}); !errors.Is(err, scstore.ErrExists) {
				return errors.New("a folder has the name of a file")
			}
			return nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := &oneHost{state: meta.NewGroup(meta.GroupNamespace)}
			c := drafting(t, log, t.TempDir())
			makeFile(t, c, "other")
			inode := draft(t, c, "f")
			if err := call(t, c); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if _, ok := log.state.Inode(inode.ID); !ok {
				t.Errorf("%s does not wait for the new file", name)
			}
			if err := c.CloseDrafts(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestDrafts_SurviveTheProcess: the next process shows what the last one had acknowledged, however much of that
// the log has already.
func TestDrafts_SurviveTheProcess(t *testing.T) {
	for sent, want := range []uint16{0o600, 0o600, 0o640} {
		synctest.Test(t, func(t *testing.T) {
			log, dir := &oneHost{state: meta.NewGroup(meta.GroupNamespace)}, t.TempDir()
			c := drafting(t, log, dir)
			inode := draft(t, c, "f")
			if _, err := c.SetAttr(t.Context(), meta.SetAttr{ID: inode.ID, Set: meta.AttrMode, Mode: 0o600}); err != nil {
				t.Fatal(err)
			}
			draft(t, c, "removed")
			c.Discard(scstore.RootFolder, "removed")
			for _, op := range []meta.Op{
				meta.Make{Folder: scstore.RootFolder, Name: "f", Inode: inode, AtNs: inode.CtimeNs},
				meta.SetAttr{ID: inode.ID, Set: meta.AttrMode, Mode: 0o640, AtNs: inode.CtimeNs + 1}, // later than the draft's
			}[:sent] {
				log.state.Apply(meta.Command{Op: op})
			}
			next := drafting(t, log, dir) // the first one is as good as dead: its time stands still
			if seen, err := next.Inode(inode.ID); err != nil || seen.Links != 1 {
				t.Errorf("the next process has %+v, %v", seen, err)
			}
			if err := next.CloseDrafts(t.Context()); err != nil || !log.has("f") || log.has("removed") {
				t.Errorf("%v; the log has the file: %v, the removed one: %v", err, log.has("f"), log.has("removed"))
			}
			if made, _ := log.state.Inode(inode.ID); made.Mode != want {
				t.Errorf("the log had %d operations: the file has mode %o, want %o", sent, made.Mode, want)
			}
			if err := c.CloseDrafts(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}
