package e2e_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// lazyAt returns the state of a site's copy in w.
func lazyAt(w api.Where, site string) api.CopyInfo {
	if i := slices.IndexFunc(w.Copies, func(c api.CopyInfo) bool { return c.Site == site }); i >= 0 {
		return w.Copies[i]
	}
	return api.CopyInfo{}
}

// waitLazy waits until a site's lazy copy knows the newest position, as that site sees it.
func waitLazy(t *testing.T, s *e2e.Sites, volume, site string) api.CopyInfo {
	t.Helper()
	w := waitVolume(t, s, site, volume, func(w api.Where) bool {
		c := lazyAt(w, site)
		return c.Lazy && c.Partial == w.Head && c.Map != nil && c.Map.BehindMs == 0
	})
	return lazyAt(w, site)
}

//test:slow
func TestSites_ALazyCopyKnowsWhatIsNewestAndFetchesWhatIsRead(t *testing.T) {
	t.Parallel()
	s := startSites(t, 20*time.Millisecond, 0)
	const size, data = 64 * mib, 64 * 200 * kib // see diskFile
	old, file := filepath.Join(t.TempDir(), "old.raw"), filepath.Join(t.TempDir(), "disk.raw")
	diskFile(t, old, size)
	diskFile(t, file, size)
	at(t, s, "a", "volume", "create", "disk", "--size", "64M")
	tool(t, "qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", old, s.Host("a").URL("disk"))
	at(t, s, "a", "volume", "snapshot", "disk@old")
	before := s.Bytes("a", "b")
	at(t, s, "a", "placement", "set", "disk", "--replicas", "a,b", "--mode", "lazy")
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 1 1M 4k", "-c", "write -z 5M 3M", "-c", "flush", s.Host("a").URL("disk"))
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 1 1M 4k", "-c", "write -z 5M 3M", file)
	waitLazyShows(t, s, "b", "read -P 1 1M 4k")
	c := waitLazy(t, s, "disk", "b")
	sent := s.Bytes("a", "b") - before
	t.Logf("the map: %d bytes over the wire", sent)
	if sent > data/4 {
		t.Errorf("%d bytes went to the lazy copy though nobody read any of %d", sent, data)
	}
	if c.Map.HereBytes > mib || c.Map.MissingBytes < data*3/4 || c.Map.MissingBytes > data*5/4 || c.Current || c.Position != (scstore.Position{}) {
		t.Errorf("what is said of the copy: %+v, %+v", c, c.Map)
	}
	if text := at(t, s, "a", "volume", "info", "disk"); !strings.Contains(text, "lazy, knows the newest position, ") || !strings.Contains(text, "are fetched on read") {
		t.Errorf("the owner's host says of the copy:\n%s", text)
	}

	for _, x := range []struct{ export, file string }{{"disk", file}, {"disk@old", old}} {
		before = s.Bytes("a", "b")
		copied := filepath.Join(t.TempDir(), "copy.raw")
		tool(t, "nbdcopy", s.Host("b").URL(x.export), copied)
		tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", copied, x.file)
		first := s.Bytes("a", "b") - before
		if first > data*5/4 {
			t.Errorf("%s: %d bytes of data were read, and %d went over the wire", x.export, data, first)
		}
		tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", s.Host("b").URL(x.export), x.file)
		again := s.Bytes("a", "b") - before - first
		t.Logf("%s: %d bytes over the wire for the first read, %d for the second", x.export, first, again)
		if again > mib {
			t.Errorf("%s: %d bytes went over the wire though all of it was read before", x.export, again)
		}
	}

	// The lazy copy does not allow a to be switched off.
	w := waitVolume(t, s, "b", "disk", func(api.Where) bool { return true })
	for _, off := range w.CanSwitchOff {
		if off.Site == "a" && off.OK {
			t.Error("the only complete copy may be switched off")
		}
	}
	// Without a, only local blocks can be read; with it, also newer ones.
	tool(t, "qemu-io", "-f", "raw", "-c", "write -P 7 40M 1M", "-c", "flush", s.Host("a").URL("disk"))
	waitLazyShows(t, s, "b", "read -P 7 40M 64k")
	check(t, s.CutLink("a", "b"))
	tool(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P 1 1M 4k", s.Host("b").URL("disk"))
	if out, err := toolError(t, "qemu-io", "-r", "-f", "raw", "-c", "read 40M 1M", s.Host("b").URL("disk")); err == nil && !strings.Contains(out, "Input/output error") {
		t.Errorf("what no host can send was read: %s", out)
	}
	testkit.Eventually(t, "the log says which host was asked for what could not be read", func() bool {
		said := s.Host("b").Said()
		return strings.Contains(said, "nbd read") && strings.Contains(said, "host "+e2e.HostName("a"))
	})
	check(t, s.HealLink("a", "b"))
	tool(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P 7 40M 1M", s.Host("b").URL("disk"))

	// In mode async the copy fetches everything. Then b does not depend on other hosts.
	at(t, s, "a", "placement", "set", "disk", "--replicas", "a,b")
	waitCurrent(t, s, "a", "disk", "b")
	check(t, s.CutLink("a", "b"))
	tool(t, "qemu-io", "-r", "-f", "raw", "-c", "read -P 7 40M 1M", "-c", "read -P 1 1M 4k", s.Host("b").URL("disk"))
	tool(t, "qemu-img", "compare", "-f", "raw", "-F", "raw", s.Host("b").URL("disk@old"), old)
}

// waitLazyShows waits until a site's export shows data that were written elsewhere.
func waitLazyShows(t *testing.T, s *e2e.Sites, site, read string) {
	t.Helper()
	end := time.Now().Add(sitesPatience)
	for {
		out, err := toolError(t, "qemu-io", "-r", "-f", "raw", "-c", read, s.Host(site).URL("disk"))
		if err == nil && !strings.Contains(out, "Pattern verification failed") {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%s at %s: %s, %v", read, site, out, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
