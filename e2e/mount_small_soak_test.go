//go:build soak

package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

const (
	smallFiles     = 2000
	smallJournals  = 300
	smallRounds    = 3
	smallFileBytes = 4096
)

// writeSmall creates, writes and closes many files, one after the other.
func writeSmall(dir string) error {
	for i := range smallFiles {
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprint("small", i)), make([]byte, smallFileBytes), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// commitSmall makes the calls of a database with a journal (SQLite's DELETE mode) for many transactions.
func commitSmall(dir string) error {
	db, err := os.Create(filepath.Join(dir, "db"))
	if err != nil {
		return err
	}
	folder, err := os.Open(dir)
	if err != nil {
		return err
	}
	page := make([]byte, smallFileBytes)
	for range smallJournals {
		journal, err := os.Create(filepath.Join(dir, "db-journal"))
		if err != nil {
			return err
		}
		_, wrote := journal.WriteAt(page, 512)
		synced := errors.Join(journal.Sync(), folder.Sync())
		_, header := journal.WriteAt(page[:512], 0)
		err = errors.Join(wrote, synced, header, journal.Sync())
		_, changed := db.WriteAt(page, 0)
		if err := errors.Join(err, changed, db.Sync(), journal.Close(), os.Remove(journal.Name())); err != nil {
			return err
		}
	}
	return errors.Join(db.Close(), folder.Close())
}

// TestMount_SmallFilesCost compares small files in the mount with those of go-fuse's loopback and of the file system
// below both, in turns.
func TestMount_SmallFilesCost(t *testing.T) {
	s, store, at := mounted(t)
	root := t.TempDir()
	below, loop := filepath.Join(root, "below"), filepath.Join(root, "loop")
	check(t, errors.Join(os.Mkdir(below, 0o755), os.Mkdir(loop, 0o755)))
	tool(t, "go", "build", "-o", filepath.Join(root, "peer"), "scstore/e2e/loopback")
	peer := exec.Command(filepath.Join(root, "peer"), below, loop)
	stdin, err := peer.StdinPipe()
	check(t, err)
	check(t, e2e.StartChild(peer))
	t.Cleanup(func() { check(t, errors.Join(stdin.Close(), peer.Wait())) })
	testkit.Eventually(t, "the loopback is mounted", func() bool {
		var here, there syscall.Stat_t
		return errors.Join(syscall.Stat(root, &here), syscall.Stat(loop, &there)) == nil && here.Dev != there.Dev
	})

	places := []struct{ name, dir string }{{"scstore", at}, {"go-fuse's loopback", loop}, {"the file system below", below}}
	times := map[string][]time.Duration{}
	var cpu time.Duration
	for round := range smallRounds {
		for _, p := range places {
			dir := sub(t, p.dir, fmt.Sprint(p.name, round))
			measure := func(job string, run func(string) error) {
				begun := time.Now()
				check(t, run(dir))
				times[p.name+job] = append(times[p.name+job], time.Since(begun))
			}
			before, _ := processUsage(t, s.PID())
			measure("files", writeSmall)
			if p.dir == at {
				testkit.Eventually(t, "all files have volumes", func() bool {
					marks, err := filepath.Glob(filepath.Join(store, "open", "[0-9a-f]*"))
					return err == nil && len(marks) == 0
				})
				after, _ := processUsage(t, s.PID())
				cpu += after - before
			}
			measure("journals", commitSmall)
		}
	}
	t.Log("| | new file of 4 KiB | transaction with a journal |")
	for _, p := range places {
		median := func(job string, n int) time.Duration {
			list := times[p.name+job]
			slices.Sort(list)
			return (list[len(list)/2] / time.Duration(n)).Round(time.Microsecond)
		}
		t.Logf("| %s | %v | %v |", p.name, median("files", smallFiles), median("journals", smallJournals))
	}
	t.Logf("processor time of the host, until each file has its volume: %v", (cpu / (smallRounds * smallFiles)).Round(time.Microsecond))
}
