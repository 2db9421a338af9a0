//go:build soak

package e2e_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/testkit"
)

// TestAlone_JobsAndEventsStayBounded makes 10,000 events and 200 jobs a minute, for ten minutes. One reader
// follows the events, and another one stops reading.
func TestAlone_JobsAndEventsStayBounded(t *testing.T) {
	const (
		minutes, perMinute, perJob = 10, 10_000, 50
		slack                      = 32 * mib // garbage, and the log between two snapshots of its state
	)
	dir := t.TempDir()
	s := serve(t, dir)
	c := api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(dir, "api.sock")})
	defer c.Close()
	run(t, s, "volume", "create", "v0", "--size", "1M")
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	var read atomic.Int64
	for _, take := range []func(api.Event) error{
		func(api.Event) error { read.Add(1); return nil },
		func(api.Event) error { <-ctx.Done(); return io.EOF },
	} {
		readers.Go(func() { _ = c.Events(ctx, api.EventFilter{Follow: true}, take) }) // it ends with ctx
	}
	var memory []int64
	began := time.Now()
	for i := range minutes * perMinute {
		time.Sleep(time.Until(began.Add(time.Duration(i) * time.Minute / perMinute)))
		name := fmt.Sprint("v", i%2)
		if i%perJob == 0 {
			_, err := c.CreateSnapshot(ctx, name+"@s", nil)
			check(t, err)
			_, err = c.Remove(ctx, api.KindVolume, name+"@s", api.RemoveOptions{})
			check(t, err)
		}
		_, err := c.Rename(ctx, api.KindVolume, name, fmt.Sprint("v", 1-i%2))
		check(t, err)
		if (i+1)%perMinute == 0 {
			memory = append(memory, anonymous(t, s.PID())/mib)
		}
	}
	t.Logf("%s; MiB of anonymous memory after each minute: %v", time.Since(began).Round(time.Second), memory)
	if early, late := slices.Max(memory[:minutes/2]), slices.Max(memory[minutes/2:]); late > early+slack/mib {
		t.Errorf("the memory grows from %d to %d MiB", early, late)
	}
	testkit.Eventually(t, "the reader has all events", func() bool { return read.Load() >= minutes*perMinute })
	if kept := len(ask[api.JobList](t, s, "job", "ls").Jobs); kept != job.MaxEnded {
		t.Errorf("%d jobs are kept, want %d", kept, job.MaxEnded)
	}
}

// anonymous returns the bytes of a process's resident memory that no file backs.
func anonymous(t *testing.T, pid int) (bytes int64) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	check(t, err)
	_, text, _ := strings.Cut(string(status), "RssAnon:")
	_, err = fmt.Sscan(text, &bytes)
	check(t, err)
	return bytes * kib
}
