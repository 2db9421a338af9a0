package e2e_test

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"scstore/e2e"
)

// libraryDamages are what can happen to a file. A nil function removes it.
var libraryDamages = []struct {
	name string
	do   func([]byte) []byte
}{
	{"cut by a byte", func(b []byte) []byte { return b[:len(b)-1] }},
	{"cut in half", func(b []byte) []byte { return b[:len(b)/2] }},
	{"empty", func([]byte) []byte { return nil }},
	{"a byte flipped", func(b []byte) []byte {
		b[len(bytes.TrimRight(b, "\x00"))/2] ^= 0x10
		return b
	}},
	{"missing", nil},
}

// TestFolder_FilesOfLibraries damages the files that libraries write, of a host that was
// stopped and of one that was killed. A start must either recover all data or end with an error
// and a hint; so must doctor. Libraries panic in goroutines of their own.
//
//test:slow
func TestFolder_FilesOfLibraries(t *testing.T) {
	t.Parallel()
	base := t.TempDir()
	dir, whole := filepath.Join(base, "own"), filepath.Join(base, "whole")
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "4M")
	data := content(t, s, "disk", 1)
	for _, end := range []func(*e2e.Server) error{(*e2e.Server).Stop, (*e2e.Server).Kill} {
		run(t, s, "volume", "create", "last", "--size", "1M")
		check(t, end(s))
		copyTree(t, dir, whole)
		tried := 0
		for _, file := range libraryFiles(t, whole) {
			for _, damage := range libraryDamages {
				for _, command := range []string{"serve", "doctor"} {
					if tried++; tried%libraryShare != 0 {
						continue
					}
					copyTree(t, whole, dir)
					if !hurt(t, filepath.Join(dir, file), damage.do) {
						continue
					}
					got := tryLibraryFile(t, dir, command, data)
					t.Logf("%s %s, %s: %s", file, damage.name, command, got)
				}
			}
		}
		copyTree(t, whole, dir)
		s = serve(t, dir)
		run(t, s, "volume", "rm", "last", "--force")
	}
}

// libraryFiles returns one file of each kind that the libraries of the store and of the log write,
// the newest where they are numbered.
func libraryFiles(t testing.TB, dir string) (files []string) {
	t.Helper()
	number := regexp.MustCompile(`[0-9]+`)
	own := []string{"raft/ballast", "raft/inventory", "raft/member", "raft/member.copy", "raft/synced"}
	kinds := map[string]string{}
	for _, name := range listing(t, dir) {
		library := strings.HasPrefix(name, "index/") || strings.HasPrefix(name, "raft/")
		if library && !slices.Contains(own, name) && !strings.HasPrefix(name, "raft/place-") {
			kinds[number.ReplaceAllString(name, "N")] = name
		}
	}
	for _, name := range kinds {
		files = append(files, name)
	}
	slices.Sort(files)
	return files
}

// hurt damages a file. It returns false if there is nothing to damage.
func hurt(t testing.TB, path string, damage func([]byte) []byte) bool {
	t.Helper()
	if damage == nil {
		check(t, os.Remove(path))
		return true
	}
	b, err := os.ReadFile(path)
	check(t, err)
	if len(bytes.TrimRight(b, "\x00")) == 0 {
		return false
	}
	check(t, os.WriteFile(path, damage(b), 0o600))
	return true
}

// tryLibraryFile runs a command on a folder with a damaged file, and returns what happened.
func tryLibraryFile(t *testing.T, dir, command string, data []byte) string {
	t.Helper()
	if command == "doctor" {
		said, err := toolError(t, program, "doctor", "--dir", dir)
		switch {
		case err == nil:
			return "recovered"
		case exitCode(err) != 20 || !strings.Contains(said, "hint: ") || strings.Contains(said, "goroutine "):
			t.Errorf("doctor: got %v, want exit code 20 and a hint: %s", err, said)
		}
		return "reported"
	}
	s, err := e2e.Serve(observed(t), program, dir)
	if err != nil {
		if exitCode(err) != 11 || !strings.Contains(err.Error(), "\nhint: ") || strings.Contains(err.Error(), "goroutine ") {
			t.Errorf("serve: want exit code 11 and a hint: %v", err)
		}
		return "refused"
	}
	holds(t, s, "disk", data)
	run(t, s, "volume", "info", "last")
	check(t, s.Kill())
	return "serves all"
}
