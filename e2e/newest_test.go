package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// TestSites_AnOpenSeesWhatWasClosedElsewhere: whatever copy a host has, and at each of its front ends. The
// file stays at the host that writes it.
//
//test:slow
func TestSites_AnOpenSeesWhatWasClosedElsewhere(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	dirs := map[string]string{}
	for _, site := range []string{"a", "b"} {
		dirs[site] = mountAt(t, s, site)
	}
	write := func(t *testing.T, path string, flag int, off int64, content []byte) {
		t.Helper()
		f, err := os.OpenFile(path, os.O_WRONLY|flag, 0o600)
		check(t, err)
		if flag&os.O_APPEND != 0 {
			_, err = f.Write(content)
		} else {
			_, err = f.WriteAt(content, off)
		}
		check(t, err)
		check(t, f.Close())
	}
	doors := map[string]func(t *testing.T, name string) []byte{
		"mount": func(t *testing.T, name string) []byte {
			f, err := os.Open(filepath.Join(dirs["b"], name))
			check(t, err)
			defer f.Close()
			info, err := f.Stat()
			check(t, err)
			got := make([]byte, info.Size()+1)
			n, _ := f.ReadAt(got, 0) // io.EOF, if the length is right
			if int64(n) != info.Size() {
				t.Errorf("%s has %d bytes, and fstat says %d", name, n, info.Size())
			}
			return got[:n]
		},
		"volume export": func(t *testing.T, name string) []byte {
			out := filepath.Join(t.TempDir(), "out")
			at(t, s, "b", "volume", "export", name, out)
			got, err := os.ReadFile(out)
			check(t, err)
			return got
		},
		"nbd": func(t *testing.T, name string) []byte {
			out := filepath.Join(t.TempDir(), "out")
			tool(t, "nbdcopy", s.Host("b").URL(name), out)
			got, err := os.ReadFile(out)
			check(t, err)
			return got
		},
	}
	for has, prepare := range map[string]func(t *testing.T, name string){
		"nothing": func(*testing.T, string) {},
		"leftover": func(t *testing.T, name string) {
			move(t, s, "a", name, "b")
			move(t, s, "b", name, "a")
		},
		"lazy": func(t *testing.T, name string) {
			at(t, s, "a", "placement", "set", name, "--replicas", "a,b", "--mode", "lazy")
		},
		"placed": func(t *testing.T, name string) { at(t, s, "a", "placement", "set", name, "--replicas", "a,b") },
	} {
		t.Run(has, func(t *testing.T) {
			file := filepath.Join(dirs["a"], has)
			content := random(5<<20+17, 1) // cp makes a clone of it
			write(t, file, os.O_CREATE, 0, content)
			at(t, s, "a", "volume", "snapshot", has+"@first")
			prepare(t, has)
			for _, step := range []struct {
				what   string
				change func(name string)
			}{
				{"append", func(string) { write(t, file, os.O_APPEND, 0, []byte("more")) }},
				{"overwrite", func(string) { write(t, file, 0, 4090, []byte("across two blocks")) }},
				{"truncate", func(string) { check(t, os.Truncate(file, 70_001)) }},
				{"anew", func(string) { write(t, file, os.O_TRUNC, 0, []byte("two")) }},
				{"rollback", func(string) { at(t, s, "a", "volume", "rollback", has+"@first", "--force") }},
				{"clone", func(name string) {
					tool(t, "cp", file, filepath.Join(dirs["a"], name))
					testkit.Eventually(t, "the other host knows the name", func() bool {
						info, err := os.Stat(filepath.Join(dirs["b"], name))
						return err == nil && info.Size() == int64(len(content))
					})
				}},
			} {
				name := has
				if step.what == "clone" {
					name += "-clone"
				}
				step.change(name)
				want, err := os.ReadFile(filepath.Join(dirs["a"], name))
				check(t, err)
				for door, read := range doors {
					got := read(t, name)
					if door == "nbd" { // whole blocks
						got = bytes.TrimRight(got, "\x00")
					}
					if !bytes.Equal(got, want) {
						t.Errorf("after %s, %s shows %d bytes, want %d, or others", step.what, door, len(got), len(want))
					}
				}
				if w := waitVolume(t, s, "b", name, func(api.Where) bool { return true }); w.Owner != "a1" {
					t.Errorf("after %s was read, host %s owns it", step.what, w.Owner)
				}
			}
			tool(t, "cmp", file, filepath.Join(dirs["b"], has))
		})
	}
}
