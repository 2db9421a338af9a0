package e2e_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/fs/fusefs/fusefstest"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// trashed returns what the trash has under a name.
func trashed(t *testing.T, s *e2e.Server, name string) []api.Removed {
	t.Helper()
	all := decoded[[]api.Removed](t, run(t, s, "trash", "ls", "--json"))
	return slices.DeleteFunc(all, func(r api.Removed) bool { return r.Name != name })
}

//test:slow
func TestMount_AFileUnderAHistoryPolicyGoesToTheTrash(t *testing.T) {
	t.Parallel()
	s, _, at := mounted(t)
	kept, want := sub(t, at, "kept"), random(300_001, 1)
	run(t, s, "history", "set", "kept/", "--keep", "7d")
	wantBack := func(t *testing.T, name string, want []byte) {
		t.Helper()
		run(t, s, "volume", "undelete", "kept/"+name, "--as", "kept/"+name+".back")
		if got, err := os.ReadFile(filepath.Join(kept, name+".back")); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s has come back with %d bytes, or with others than it had: %v", name, len(got), err)
		}
	}
	for name, lose := range map[string]func(t *testing.T, file string){
		"removed": func(t *testing.T, file string) { check(t, os.Remove(file)) },
		"replaced": func(t *testing.T, file string) {
			check(t, os.WriteFile(file+".new", []byte("new"), 0o600))
			check(t, os.Rename(file+".new", file))
		},
		"copied": func(t *testing.T, file string) {
			tool(t, "cp", file, file+".copy")
			check(t, os.Remove(file))
		},
		"linked": func(t *testing.T, file string) {
			check(t, os.Link(file, file+".link"))
			check(t, os.Remove(file+".link"))
			if list := trashed(t, s, "kept/linked.link"); len(list) > 0 {
				t.Errorf("a file that has a name is in the trash: %+v", list)
			}
			check(t, os.Remove(file))
		},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(kept, name)
			check(t, os.WriteFile(file, want, 0o600))
			run(t, s, "volume", "snapshot", "kept/"+name+"@one")
			lose(t, file)
			if list := trashed(t, s, "kept/"+name); len(list) != 1 || !list[0].Promised {
				t.Fatalf("the trash has %+v, want one file that the policy keeps", list)
			}
			wantBack(t, name, want)
			if got := run(t, s, "volume", "export", "kept/"+name+".back@one", "-"); got != string(want) {
				t.Error("its snapshot has other bytes")
			}
		})
	}
	t.Run("open", func(t *testing.T) {
		f, err := os.Create(filepath.Join(kept, "open"))
		check(t, err)
		defer f.Close()
		_, err = f.Write(want[:100_000])
		check(t, err)
		run(t, s, "volume", "snapshot", "kept/open@one")
		check(t, os.Remove(f.Name()))
		fails(t, s, 8, []string{"open"}, "trash", "rm", "kept/open")
		_, err = f.Write(want[100_000:])
		check(t, err)
		check(t, f.Close())
		wantBack(t, "open", want)
	})
	t.Run("with its folders", func(t *testing.T) {
		private := sub(t, sub(t, kept, "share"), "private")
		check(t, os.Chmod(private, 0o700))
		check(t, os.WriteFile(filepath.Join(private, "file"), want, 0o644))
		check(t, os.Chown(filepath.Join(private, "file"), 65534, 65534))
		run(t, s, "volume", "snapshot", "kept/share/private/file@one")
		check(t, os.RemoveAll(filepath.Dir(private)))
		run(t, s, "volume", "undelete", "kept/share/private/file")
		testkit.Eventually(t, "the mount shows it", func() bool { _, err := os.Stat(private); return err == nil })
		if got := tool(t, "stat", "-c", "%u %a", filepath.Dir(private), private); got != "0 755\n0 700\n" {
			t.Errorf("the folders have these owners and modes: %s", got)
		}
	})
	t.Run("in Latin-1", func(t *testing.T) {
		file := filepath.Join(kept, "plain")
		check(t, os.WriteFile(file, want, 0o600))
		run(t, s, "volume", "snapshot", "kept/plain@one")
		check(t, os.Rename(file, filepath.Join(kept, "M\xfcller")))
		run(t, s, "backup", "target", "add", "nas", t.TempDir(), "--key-file", filepath.Join(t.TempDir(), "key"))
		run(t, s, "backup", "set", "kept/", "--to", "nas", "--keep", "7d")
		run(t, s, "backup", "now")
		check(t, os.Remove(filepath.Join(kept, "M\xfcller")))
		wantBack(t, "M%FCller", want)
		run(t, s, "backup", "restore", "kept/M%FCller", "--from", "nas", "--as", "restored", "--wait")
		if got := run(t, s, "volume", "export", "restored", "-"); got != string(want) {
			t.Error("its backup has other bytes")
		}
	})
	t.Run("without a policy", func(t *testing.T) {
		check(t, os.WriteFile(filepath.Join(at, "plain"), want, 0o600))
		run(t, s, "volume", "snapshot", "plain@one")
		check(t, os.Remove(filepath.Join(at, "plain")))
		if list := trashed(t, s, "plain"); len(list) > 0 {
			t.Errorf("the trash has %+v", list)
		}
	})
}

// Nothing is promised for them, so they make way for whatever needs their space.
//
//test:slow
func TestMount_TemporaryFilesCannotFillADisk(t *testing.T) {
	t.Parallel()
	small, at := t.TempDir(), fusefstest.Folder(t, "")
	tool(t, "mount", "-t", "tmpfs", "-o", "mode=700,size=420M", "small", small)
	t.Cleanup(func() { check(t, syscall.Unmount(small, syscall.MNT_DETACH)) })
	s := serve(t, small)
	run(t, s, "mount", at)
	t.Cleanup(func() { _ = syscall.Unmount(at, syscall.MNT_DETACH) }) // a host that was killed left it
	kept, want := sub(t, at, "kept"), random(20*mib, 1)
	run(t, s, "history", "set", "kept/", "--keep", "7d")
	check(t, os.WriteFile(filepath.Join(kept, "disk"), want, 0o600))
	run(t, s, "volume", "rm", "kept/disk")
	for i := range 40 { // more than twice what fits
		f, err := os.Create(filepath.Join(kept, fmt.Sprint("temporary", i)))
		check(t, err)
		content := random(10*mib, uint64(1000+i))
		testkit.Eventually(t, "a file is written", func() bool {
			_, err := f.WriteAt(content, 0)
			return err == nil && f.Sync() == nil
		})
		check(t, f.Close())
		check(t, os.Remove(f.Name()))
	}
	run(t, s, "volume", "undelete", "kept/disk")
	if got, err := os.ReadFile(filepath.Join(kept, "disk")); err != nil || !bytes.Equal(got, want) {
		t.Errorf("what the policy keeps has come back with %d bytes, or with others than it had: %v", len(got), err)
	}
}
