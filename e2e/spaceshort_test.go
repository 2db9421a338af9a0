package e2e_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// createWithLargeSnapshot creates a volume at site c that fits a small site, but not together with its snapshot.
func (s *tightSites) createWithLargeSnapshot(name string) {
	s.t.Helper()
	s.create("c", name, 95)
	s.do("c", "volume snapshot %s@s", name)
	s.volumes[name+"@s"] = &filled{t: s.t, version: slices.Clone(s.volumes[name].version)}
	s.open("c", name, (*filled).writeAll)
}

func (s *tightSites) awaitLack(site, name string) {
	s.t.Helper()
	testkit.Eventually(s.t, "status says that "+name+" lacks space", func() bool {
		lacking := ask[api.Status](s.t, s.Host(site), "status").Lacking
		return len(lacking) == 1 && lacking[0].Volume == name
	})
}

// cannotDrain expects the drain of a site's host and its dry run to fail because of a volume.
func (s *tightSites) cannotDrain(site, name string) {
	s.t.Helper()
	for _, flag := range []string{"--dry-run", "--by=20s"} {
		said, err := s.Run(s.t.Context(), site, "host", "drain", site+"1", flag)
		if err == nil || !strings.Contains(said+err.Error(), name) {
			s.t.Errorf("host drain %s: got %q and %v, want an error about %s", flag, said, err, name)
		}
	}
}

//test:slow
func TestSpace_TheDryRunOfADrainCountsSnapshots(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.createWithLargeSnapshot("shop")
	s.create("b", "guest", 100) // or the snapshot would fit there, apart from its volume
	s.cannotDrain("c", "shop")
	s.open("c", "shop@s", (*filled).compare)
}

//test:slow
func TestSpace_ASnapshotThatFollowsAMoveCostsNoRestorePoints(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("a", "old", 25)
	s.do("a", "history set old --keep 1h")
	var points []api.RestorePoint
	testkit.Eventually(t, "there is a restore point", func() bool {
		points = decoded[api.History](t, s.do("a", "history ls --json old")).Points
		return len(points) > 0
	})
	point := "old@" + points[0].Name
	s.volumes[point] = &filled{t: t, version: slices.Clone(s.volumes["old"].version)}
	s.open("a", "old", (*filled).writeAll)

	s.create("c", "v", s.availableMiB("a")/2+3) // its snapshot would fit without the restore point
	s.do("c", "volume snapshot v@s")
	s.open("c", "v", (*filled).writeAll)
	s.do("c", "volume move v --to a")
	s.awaitLack("a", "v")
	s.open("a", point, (*filled).compare)
	s.open("a", "v", (*filled).compare)
}

//test:slow
func TestSpace_AMoveOfSeveralVolumesSaysHowFarItCame(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.create("c", "one", 100)
	s.create("c", "two", 100)
	move := strings.Fields("volume move one two --to a --if-unused")
	fails(t, s.Host("c"), 1, []string{"only 1 of 2 volumes have moved"}, move...)
	s.open("a", "one", func(f *filled) { check(t, f.write(0)) })
	s.open("c", "two", func(f *filled) { check(t, f.write(0)) })
}

//test:slow
func TestSpace_AVolumeReplacesItsOutdatedCopy(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"", "--on-write"} {
		t.Run("move"+flag, func(t *testing.T) {
			s := newTightSites(t)
			s.create("a", "v", 100)
			s.do("a", "volume move v --to c")
			s.awaitWhole("c", "v")
			s.open("c", "v", func(f *filled) { f.writesAgain("the move", 90) })
			s.do("c", "volume move v --to a %s", flag)
			s.open("a", "v", func(f *filled) { check(t, f.write(0)) })
			s.awaitWhole("a", "v")
			check(t, errors.Join(s.Kill("c"), s.Kill("a"), s.Start(observed(t), "a")))
			s.open("a", "v", (*filled).compare)
		})
	}
}

//test:slow
func TestSpace_ARestoreThatDoesNotFitWarnsAndKeepsItsHost(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	at(t, s.Sites, "c", backupTarget(t.TempDir())...)
	s.create("c", "v", 60)
	s.do("c", "backup set v --to nas --keep 1d --every 1h")
	s.do("c", "backup now v")
	s.create("a", "other", s.availableMiB("a")-40)
	for _, flag := range []string{"--dry-run", ""} {
		said := s.do("a", "backup restore v --from nas --as shop --json %s", flag)
		if !strings.Contains(said, "it needs up to 60 MiB") {
			t.Errorf("backup restore %s says: %s", flag, said)
		}
	}
	s.volumes["shop"] = s.volumes["v"]
	s.awaitLack("a", "shop")
	fails(t, s.Host("a"), 8, []string{"does not fit on this host"}, "host", "drain", "a1", "--dry-run")
	s.open("a", "shop", (*filled).compare)
}

// No guest writes there any more, so nothing else makes the host give up the copy that stayed behind.
//
//test:slow
func TestSpace_AFullHostThatWasEmptiedTakesOtherVolumes(t *testing.T) {
	t.Parallel()
	for _, use := range []string{"read", "move"} {
		t.Run(use, func(t *testing.T) {
			s := newTightSites(t)
			s.create("c", "v", 20)
			s.fillUp("a", "guest")
			s.do("a", "volume move guest --to c")
			s.awaitWhole("c", "guest")
			// A host keeps its copy until the log proves that there is another, and the kill could lose that report.
			waitVolume(t, s.Sites, "a", "guest", func(w api.Where) bool {
				return slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool { return c.Site == "c" && c.Current })
			})
			check(t, errors.Join(s.Kill("a"), s.Start(observed(t), "a"), s.WaitReady(t.Context(), "a")))
			if use == "move" {
				s.do("c", "volume move v --to a")
			}
			s.open("a", "v", (*filled).compare)
			s.open("c", "guest", (*filled).compare)
		})
	}
}

// keepPast gives a site a volume in the trash and one with a restore point, and returns a function that reads both.
func (s *tightSites) keepPast(site string) (compare func()) {
	s.t.Helper()
	s.create(site, "removed", 80)
	s.do(site, "volume rm removed")
	s.create(site, "old", 10)
	s.do(site, "history set old --keep 1h")
	var points []api.RestorePoint
	testkit.Eventually(s.t, "there is a restore point", func() bool {
		points = decoded[api.History](s.t, s.do(site, "history ls --json old")).Points
		return len(points) > 0
	})
	point := "old@" + points[0].Name
	s.volumes[point] = &filled{t: s.t, version: slices.Clone(s.volumes["old"].version)}
	s.open(site, "old", (*filled).writeAll)
	return func() {
		s.t.Helper()
		s.open(site, point, (*filled).compare)
		s.do(site, "volume undelete removed")
		s.open(site, "removed", (*filled).compare)
	}
}

//test:slow
func TestSpace_ARefusalLeavesTheTrash(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	comparePast := s.keepPast("a")
	other := filepath.Join(s.Folder("a"), "other")
	// Soon after a guest has written, a host that is short of space rightly purges its trash. A restart keeps the two apart.
	check(t, errors.Join(s.Stop("a"), s.Start(t.Context(), "a"), s.WaitReady(t.Context(), "a")))
	takeSpace(t, other, 70*mib)
	s.refuses("a", "volume undelete removed --dry-run") // the log has measured the disk by then
	s.refuses("a", "volume create new --size 1M")
	s.refuses("a", "volume snapshot old@s")
	check(t, os.Remove(other))
	comparePast()
}

//test:slow
func TestSpace_ATruncatedImportLeavesTheTrash(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	comparePast := s.keepPast("a")
	sizeMiB := s.availableMiB("a") + 30 // it would fit without the trash
	file := s.imageFile(sizeMiB)
	tool(t, "gzip", "-1", file)
	tool(t, "truncate", "--size=-1M", file+".gz")
	for _, size := range []string{"", fmt.Sprintf("--size=%dM", sizeMiB)} {
		if _, err := s.Run(t.Context(), "a", strings.Fields("image import "+file+".gz image "+size)...); err == nil {
			t.Errorf("the import %s has succeeded", size)
		}
	}
	comparePast()
}

//test:slow
func TestSpace_ReadsOfARestoredVolumeThatDoesNotFitCostNothing(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	at(t, s.Sites, "c", backupTarget(t.TempDir())...)
	s.create("c", "v", 200)
	s.do("c", "backup set v --to nas --keep 1d --every 1h")
	s.do("c", "backup now v")
	comparePast := s.keepPast("a")
	s.do("a", "backup restore v --from nas --as shop")
	s.volumes["shop"] = s.volumes["v"]
	s.awaitLack("a", "shop")
	s.open("a", "shop", func(f *filled) {
		for off := int64(0); off < 200*mib; off += 256 * kib { // they are scattered, and so count as a boot
			check(t, f.c.ReadAt(t.Context(), make([]byte, 128*kib), off))
		}
		time.Sleep(5 * time.Second) // the host has saved their order by then, and prefetches them for the next guest
	})
	s.open("a", "shop", func(f *filled) {
		time.Sleep(5 * time.Second) // a slow machine can only hide a fault
		f.compare()
	})
	comparePast()
}

//test:slow
func TestSpace_AHostThatAGuestHasFilledCreatesVolumesAfterARemoval(t *testing.T) {
	t.Parallel()
	s := newTightSites(t)
	s.fillUp("a", "guest")
	s.do("a", "volume rm guest")
	s.create("a", "next", 50)
	s.open("a", "next", (*filled).compare)
}
