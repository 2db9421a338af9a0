package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// The kinds of damage. Each is done to one file, or folder, of a host that does not run.
const (
	dmgMissing   = "missing"
	dmgFlipped   = "a byte flipped"
	dmgTruncated = "cut in half"
	dmgOlder     = "an older one"
	dmgOther     = "another host's"
)

var everyDamage = []string{dmgMissing, dmgFlipped, dmgTruncated, dmgOlder, dmgOther}

// victim is a host whose folder is damaged.
type victim struct {
	token             string // that it joined with
	role              string
	dir, older, other string // its folder, a copy of it from an earlier stop, and another host's folder
	args              []string
	verify            func(t testing.TB, s *e2e.Server) // that nothing is lost
	server            *e2e.Server                       // nil while it does not run
	unverified        bool                              // files were put back since verify
}

// path resolves a pattern in a folder.
func path(t testing.TB, dir, pattern string) string {
	t.Helper()
	matches, err := filepath.Glob(filepath.Join(dir, pattern))
	check(t, err)
	if len(matches) == 0 {
		t.Fatalf("%s has no %s", dir, pattern)
	}
	return matches[len(matches)-1] // the newest, where names are numbered
}

// copyTree copies a file or folder, holes as holes.
func copyTree(t testing.TB, from, to string) {
	t.Helper()
	check(t, os.RemoveAll(to))
	tool(t, "cp", "-a", "--sparse=always", from, to)
}

// damage does one kind of damage to a path, and returns how to take it back.
func (v *victim) damage(t testing.TB, kind, pattern, at string) (putBack func()) {
	t.Helper()
	info, err := os.Stat(at)
	check(t, err)
	backup := filepath.Join(t.TempDir(), "backup")
	putBack = func() {
		t.Helper()
		check(t, os.RemoveAll(at))
		check(t, os.Rename(backup, at))
	}
	if from := map[string]string{dmgOlder: v.older, dmgOther: v.other}[kind]; kind == dmgMissing || from != "" {
		check(t, os.Rename(at, backup))
		if from != "" {
			copyTree(t, path(t, from, pattern), at)
		}
		return putBack
	}
	if info.IsDir() || info.Size() == 0 {
		t.Fatalf("%s cannot be damaged so", pattern)
	}
	copyTree(t, at, backup)
	if kind == dmgTruncated {
		check(t, os.Truncate(at, info.Size()/2))
		return putBack
	}
	f, err := os.OpenFile(at, os.O_RDWR, 0)
	check(t, err)
	b := make([]byte, 1)
	_, err = f.ReadAt(b, info.Size()/2)
	check(t, err)
	b[0] ^= 0x10
	_, err = f.WriteAt(b, info.Size()/2)
	check(t, errors.Join(err, f.Close()))
	return putBack
}

// try applies one kind of damage to each file of a row, starts the host, and follows its
// hint until it serves. The outcome must match the documentation.
//
// A start that fails changes nothing, and the original files are restored. So such a row is
// verified together with the next one that serves.
func (v *victim) try(t *testing.T, kind string, r row, want string) {
	t.Helper()
	began := time.Now()
	before := listing(t, v.dir)
	var paths []string
	var undo []func()
	for _, file := range r.files {
		at := path(t, v.dir, file)
		paths = append(paths, at)
		undo = append(undo, v.damage(t, kind, file, at))
	}
	putBack := func() {
		for _, f := range slices.Backward(undo) {
			f()
		}
	}
	server, err := e2e.Serve(observed(t), program, v.dir, v.args...)
	got := outServes
	if err != nil {
		got = fmt.Sprint(exitCode(err), "; ", v.follow(t, err, paths[0], putBack))
	}
	defer func() {
		t.Logf("%s: %s, %s: %s, after %v", v.role, r.name(), kind, got, time.Since(began).Round(time.Millisecond))
	}()
	if got != want {
		t.Errorf("%s %s at %s: got %q, want %q: %v", r.name(), kind, v.role, got, want, err)
	}
	if strings.HasSuffix(got, outPutBack) {
		v.unverified = true
		return
	}
	if err != nil {
		server, err = e2e.Serve(observed(t), program, v.dir, v.args...)
		if err != nil {
			t.Fatalf("%s %s at %s: the hint was followed: %v", r.name(), kind, v.role, err)
		}
	}
	v.verifyAndStop(t, server)
	for _, kept := range before {
		if _, err := os.Lstat(filepath.Join(v.dir, kept)); err != nil && !r.mayGo(kept) {
			t.Errorf("%s %s at %s: %s is gone", r.name(), kind, v.role, kept)
		}
	}
	for i, at := range paths {
		if _, err := os.Lstat(at); errors.Is(err, fs.ErrNotExist) { // others send it in their own time
			undo[i]()
		}
	}
}

// verifyAndStop verifies that nothing was lost.
func (v *victim) verifyAndStop(t testing.TB, s *e2e.Server) {
	t.Helper()
	v.server = s
	v.verify(t, s)
	check(t, s.Stop())
	v.server, v.unverified = nil, false
}

// tryAll runs the rows of a role, each damage of each row that has an outcome.
func (v *victim) tryAll(t *testing.T, list []row) {
	t.Helper()
	for _, r := range list {
		for i, want := range r.outcomes(v.role) {
			if want != "" {
				v.try(t, everyDamage[i], r, want)
			}
		}
	}
	if v.unverified {
		s, err := e2e.Serve(observed(t), program, v.dir, v.args...)
		check(t, err)
		v.verifyAndStop(t, s)
	}
}

// mayGo reports whether a file comes and goes with each start.
func (r row) mayGo(name string) bool {
	for _, file := range r.files {
		if own, err := filepath.Match(file, name); err == nil && own || strings.HasPrefix(name, file+"/") {
			return true
		}
	}
	return strings.HasPrefix(name, "index/") || strings.HasPrefix(name, "raft/") || strings.HasSuffix(name, ".seg") || strings.HasSuffix(name, ".sock")
}

// listing returns the files below a folder.
func listing(t testing.TB, dir string) (list []string) {
	t.Helper()
	check(t, filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			rel, _ := filepath.Rel(dir, p)
			list = append(list, rel)
		}
		return err
	}))
	return list
}

// follow carries out the first advice in the hint of a failed start, and returns it.
func (v *victim) follow(t testing.TB, refused error, at string, putBack func()) string {
	t.Helper()
	found := regexp.MustCompile(`(?m)^hint: (.*)$`).FindStringSubmatch(refused.Error())
	if found == nil {
		t.Fatalf("%s: it ended with %v and no hint", at, refused)
	}
	hint := found[1]
	switch {
	case strings.HasPrefix(hint, "move ") || strings.HasPrefix(hint, "move this file away"):
		check(t, os.Rename(at, at+".away"))
		return outMoved
	case strings.HasPrefix(hint, "restore "),
		strings.HasPrefix(hint, "if the data directory was restored from an older copy, put the newer one back"):
		putBack()
		return outPutBack
	}
	t.Errorf("nobody knows how to follow %q", hint)
	putBack()
	return outPutBack
}

// content writes a pattern into a volume and returns it.
func content(t testing.TB, s *e2e.Server, name string, seed uint64) []byte {
	t.Helper()
	data := random(mib, seed)
	file := filepath.Join(t.TempDir(), "data")
	check(t, os.WriteFile(file, data, 0o600))
	tool(t, "qemu-io", "-f", "raw", "-c", fmt.Sprintf("write -s %s 0 %d", file, len(data)), "-c", "flush", s.URL(name))
	return data
}

// holds checks that an export begins with data.
func holds(t testing.TB, s *e2e.Server, name string, data []byte) {
	t.Helper()
	out, err := s.Run(t.Context(), "volume", "export", name, "-")
	if err != nil {
		t.Errorf("read %s: %v", name, err)
	} else if !bytes.Equal([]byte(out)[:min(len(out), len(data))], data) {
		t.Errorf("%s holds other data", name)
	}
}

// dataSegment returns the name of the segment file that holds data, below the folder.
func dataSegment(t testing.TB, dir string, data []byte) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "segments", "*.seg"))
	check(t, err)
	for _, name := range names {
		b, err := os.ReadFile(name)
		check(t, err)
		if bytes.Contains(b, data[:64]) {
			rel, err := filepath.Rel(dir, name)
			check(t, err)
			return rel
		}
	}
	t.Fatalf("no segment of %s holds the data", dir)
	return ""
}

// TestFolder_OneHost damages each file below the folder of the only host of a cluster.
//
//test:slow
func TestFolder_OneHost(t *testing.T) {
	t.Parallel()
	base := t.TempDir()
	v := &victim{role: roleOne, dir: filepath.Join(base, "own"), older: filepath.Join(base, "older"), other: filepath.Join(base, "other")}
	var first, second []byte
	for _, dir := range []string{v.dir, v.other} {
		s := serve(t, dir)
		run(t, s, "volume", "create", "disk", "--size", "4M")
		first = content(t, s, "disk", 1)
		check(t, s.Stop())
	}
	copyTree(t, v.dir, v.older)
	s := serve(t, v.dir)
	run(t, s, "volume", "snapshot", "disk@one")
	second = content(t, s, "disk", 2)
	run(t, s, "volume", "create", "later", "--size", "1M")
	check(t, s.Stop())
	v.verify = func(t testing.TB, s *e2e.Server) {
		t.Helper()
		holds(t, s, "disk", second)
		holds(t, s, "disk@one", first)
		holds(t, s, "later", make([]byte, mib))
	}
	v.tryAll(t, oneRows(dataSegment(t, v.dir, second)))
	v.flipData(t, second)
}

// flipData flips a byte of a volume's data: reads of that block fail, doctor names the
// volume and the range, and with the file put back nothing is lost.
func (v *victim) flipData(t *testing.T, data []byte) {
	t.Helper()
	name := dataSegment(t, v.dir, data)
	text, err := os.ReadFile(filepath.Join(v.dir, name))
	check(t, err)
	set := func(b byte) {
		f, err := os.OpenFile(filepath.Join(v.dir, name), os.O_RDWR, 0)
		check(t, err)
		_, err = f.WriteAt([]byte{b}, int64(bytes.Index(text, data[:64])))
		check(t, errors.Join(err, f.Close()))
	}
	set(data[0] ^ 0x10)
	s := serve(t, v.dir)
	if _, err := s.Run(t.Context(), "volume", "export", "disk", "-"); exitCode(err) != 11 {
		t.Errorf("reading what is damaged: got %v, want exit code 11", err)
	}
	check(t, s.Stop())
	said, err := toolError(t, program, "--json", "doctor", "--dir", v.dir)
	if exitCode(err) != 20 || !strings.Contains(said, `"volume": "disk"`) || !strings.Contains(said, `"offset_bytes": 0`) {
		t.Errorf("doctor said %s, %v", said, err)
	}
	set(data[0])
	s = serve(t, v.dir)
	v.verify(t, s)
	check(t, s.Stop())
}

// TestFolder_TooManyOpenFilesIsNoDamage starts a host with an increasing limit of open
// files. It must either serve or report that the limit is too low.
// Where it serves, idle clients must leave it the files that it needs.
func TestFolder_TooManyOpenFilesIsNoDamage(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "own")
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "4M")
	data := content(t, s, "disk", 1)
	check(t, s.Stop())
	refused := 0
	for limit := 12; ; limit += limit / 8 { // with fewer the runtime ends
		script := filepath.Join(t.TempDir(), "limited")
		const wrapping = "#!/bin/sh\nexec 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-\nulimit -n %d\nexec %s \"$@\"\n"
		check(t, testkit.WriteProgram(script, fmt.Appendf(nil, wrapping, limit, program)))
		s, err := e2e.Serve(observed(t), script, dir)
		if err == nil {
			for range 2 * limit {
				idle, err := net.Dial("unix", s.Socket())
				check(t, err)
				defer idle.Close()
			}
			run(t, s, "volume", "create", "other", "--size", "4M")
			check(t, s.Kill())
			if said := s.Said(); strings.Contains(said, "too many open files") {
				t.Errorf("%d idle clients took all files: %s", 2*limit, said)
			}
			break
		}
		refused++
		if code := exitCode(err); code != 8 || !strings.Contains(err.Error(), "too many open files") || !strings.Contains(err.Error(), "\nhint: ") {
			t.Errorf("with %d files: got exit code %d, want 8: %v", limit, code, err)
		}
	}
	if refused == 0 {
		t.Error("no limit was too low")
	}
	holds(t, serve(t, dir), "disk", data)
}

// TestFolder_StopEndsWithoutTheFolder takes the folder away while the host runs.
//
//test:slow
func TestFolder_StopEndsWithoutTheFolder(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "own")
	s := serve(t, dir)
	run(t, s, "volume", "create", "disk", "--size", "4M")
	content(t, s, "disk", 1)
	testkit.Eventually(t, "the folder is gone", func() bool { return os.RemoveAll(dir) == nil }) // the host makes files meanwhile
	_ = s.Stop()                                                                                 // it may report that the folder is gone; it returns when the process has ended
	if code := s.ExitCode(); code < 0 {
		t.Errorf("it had to be killed: %s", s.Said())
	}
}
