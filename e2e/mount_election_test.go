package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// emptyFiles creates files whose names are durable, and which have no volumes yet.
func emptyFiles(t *testing.T, dir, prefix string, count int) (files []*os.File) {
	t.Helper()
	for n := range count {
		f, err := os.Create(filepath.Join(dir, fmt.Sprint(prefix, n)))
		check(t, err)
		t.Cleanup(func() { _ = f.Close() }) // unless the test has
		check(t, f.Sync())
		files = append(files, f)
	}
	return files
}

// syncName writes a file's name into it, durably.
func syncName(f *os.File) error {
	_, err := f.WriteAt([]byte(filepath.Base(f.Name())), 0)
	return errors.Join(err, f.Sync())
}

// wantNames closes files of syncName, and reads them through a mount.
func wantNames(t *testing.T, dir string, files []*os.File) {
	t.Helper()
	for _, f := range files {
		check(t, f.Close())
		name := filepath.Base(f.Name())
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != name {
			t.Errorf("%s has %q, %v", name, got, err)
		}
	}
}

// The leader is killed, and programs at the other hosts write and sync new files at once. None gets an error.
//
//test:slow
func TestMount_NewFilesDuringAnElection(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	groups := func(site string) []api.Group {
		c, err := s.Cluster(t.Context(), site)
		check(t, err)
		return c.Groups
	}
	dirs, files := map[string]string{}, map[string][]*os.File{}
	for _, site := range s.Names() {
		dirs[site] = mountAt(t, s, site)
		files[site] = emptyFiles(t, dirs[site], site, 8)
	}
	leader := ""
	testkit.Eventually(t, "there is a leader", func() bool { leader = groups("a")[1].Leader; return leader != "" })
	alive := slices.DeleteFunc(s.Names(), func(site string) bool { return e2e.HostName(site) == leader })
	check(t, s.Kill(leader[:1])) // a host is called as its site, and a number
	killed := time.Now()
	var programs sync.WaitGroup
	defer programs.Wait()
	for _, f := range slices.Concat(files[alive[0]], files[alive[1]]) {
		programs.Go(func() {
			if err := syncName(f); err != nil {
				t.Error(err)
			}
		})
	}
	testkit.Wait{Every: 20 * time.Millisecond}.Until(t, "all groups have a new leader", func() bool {
		return !slices.ContainsFunc(groups(alive[0]), func(g api.Group) bool { return g.Leader == "" || g.Leader == leader })
	})
	elected := time.Now()
	programs.Wait()
	t.Logf("the elections took %v; all syncs had returned %v later", elected.Sub(killed), time.Since(elected))
	wantNames(t, dirs[alive[0]], files[alive[1]])
	wantNames(t, dirs[alive[1]], files[alive[0]])
}

// The majority is lost for longer than the first write of a file waits for its volume. When it is back, the next one succeeds.
//
//test:slow
func TestMount_NewFilesAfterALostMajority(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	dir := mountAt(t, s, "c")
	files := emptyFiles(t, dir, "file", 9)
	for _, f := range files[1:] { // opens the sessions, so that the next proposal is sent, and lost
		check(t, syncName(f))
	}
	check(t, errors.Join(s.Kill("a"), s.Kill("b")))
	if err := syncName(files[0]); !errors.Is(err, syscall.EIO) {
		t.Errorf("a first write without a majority: %v, want EIO", err)
	}
	check(t, errors.Join(s.Start(t.Context(), "a"), s.Start(t.Context(), "b")))
	at(t, s, "c", "status", "--wait")
	check(t, syncName(files[0]))
	wantNames(t, dir, files)
}
