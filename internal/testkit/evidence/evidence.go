// Package evidence keeps what is needed to explain the failure of a test with whole hosts: the logs of all their starts,
// the test's own steps, its plan, the data folders, and the command that repeats it.
//
// The files are written while the test runs, and are removed only when it has passed. So the logs also survive a test
// that is killed or times out. docs/testing.md describes them.
package evidence

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// maxFolders limits the data folders that one process keeps. A fault that fails all tests must not fill the disk.
	maxFolders  = 40
	copyTimeout = time.Minute
)

var (
	recordsMu   sync.Mutex
	records     = map[testing.TB]*Record{}
	keptFolders atomic.Int64
	notInNames  = regexp.MustCompile(`[^\w.-]+`)
)

// Record is the evidence of one test. Safe for concurrent use.
type Record struct {
	t     testing.TB
	dir   string
	steps io.Writer
	keep  atomic.Bool

	mu      sync.Mutex
	files   []*os.File
	counts  map[string]int
	folders map[string]bool // that have been copied
}

// Of returns the record of a test. The first call begins it.
func Of(t testing.TB) *Record {
	t.Helper()
	recordsMu.Lock()
	defer recordsMu.Unlock()
	if r := records[t]; r != nil {
		return r
	}
	dir, err := os.MkdirTemp("", fmt.Sprintf("scstore-evidence-%.100s-", notInNames.ReplaceAllString(t.Name(), "_"))) //nolint:usetesting // it outlives the test
	if err != nil {
		t.Fatalf("make the folder for evidence: %v", err)
	}
	r := &Record{t: t, dir: dir, counts: map[string]int{}, folders: map[string]bool{}}
	records[t] = r
	t.Cleanup(r.end)
	r.steps = r.Log("test")
	r.Save(repeatName, []byte(repeatCommand(t, "")))
	return r
}

// Wanted reports whether the evidence will be kept.
func (r *Record) Wanted() bool { return r.t.Failed() || r.keep.Load() }

// Keep keeps the evidence even if the test passes.
func (r *Record) Keep() { r.keep.Store(true) }

// Path returns the path of a file of the evidence.
func (r *Record) Path(name string) string { return filepath.Join(r.dir, name) }

// Save writes a file.
func (r *Record) Save(name string, content []byte) {
	r.note(os.WriteFile(r.Path(name), content, 0o600))
}

// Step records something that the test does or sees.
func (r *Record) Step(format string, args ...any) { fmt.Fprintf(r.steps, format+"\n", args...) }

// Log begins a log that becomes a part of the timeline. Each call begins a new file, so a host gets one for each start.
// Each write must consist of whole lines.
func (r *Record) Log(name string) io.Writer {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, err := os.Create(r.numbered(name, logSuffix))
	if err != nil {
		r.note(err)
		return io.Discard
	}
	r.files = append(r.files, f)
	return stamper{f}
}

// numbered returns the path NAME.N.SUFFIX, with the first N that is free. mu is held.
func (r *Record) numbered(name, suffix string) string {
	name = notInNames.ReplaceAllString(name, "_")
	r.counts[name+suffix]++
	return r.Path(fmt.Sprintf("%s.%d%s", name, r.counts[name+suffix], suffix))
}

// KeepFolder copies a data folder if the evidence is wanted, unless it has done so before. Nothing may write to it meanwhile.
func (r *Record) KeepFolder(name, dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.Wanted() || r.folders[dir] {
		return
	}
	r.folders[dir] = true
	if keptFolders.Add(1) > maxFolders {
		r.note(fmt.Errorf("the folder of %s is not kept, because %d others are", name, maxFolders))
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), copyTimeout)
	defer cancel()
	said, err := exec.CommandContext(ctx, "cp", "--archive", "--sparse=always", "--one-file-system", dir, r.numbered(name, ".data")).CombinedOutput()
	if err != nil {
		r.note(fmt.Errorf("copy the folder of %s: %w: %s", name, err, said))
	}
}

// note tells of a gap in the evidence. That is no failure of the test.
func (r *Record) note(err error) {
	if err != nil {
		r.t.Logf("the evidence is incomplete: %v", err)
	}
}

func (r *Record) end() {
	recordsMu.Lock()
	delete(records, r.t)
	recordsMu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	var logs []string
	for _, f := range r.files {
		r.note(f.Close())
		logs = append(logs, f.Name())
	}
	if !r.Wanted() {
		r.note(os.RemoveAll(r.dir))
		return
	}
	lines, err := merge(logs)
	r.note(err)
	r.Save(timelineName, render(lines))
	if r.t.Failed() {
		r.t.Logf("the last lines of the hosts:\n%s", render(summary(lines)))
	}
	r.t.Logf("the evidence is in %s: read %s, and run %s to repeat the test", r.dir, timelineName, repeatName)
}
