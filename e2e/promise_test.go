package e2e_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// witnessed starts sites a and b, and a witness at site c.
func witnessed(t *testing.T) *e2e.Sites {
	t.Helper()
	return openSites(t, e2e.SitesOptions{Binary: program, RTT: 20 * time.Millisecond, Witness: "c"})
}

// placed creates a volume at site a with its copy at site b, and waits until that would take it over.
func placed(t *testing.T, s *e2e.Sites, name, flags string) *chain {
	t.Helper()
	at(t, s, "a", "volume", "create", name, "--size", "64M")
	at(t, s, "a", append([]string{"placement", "set", name, "--replicas", "b", "--failover", "auto"}, strings.Fields(flags)...)...)
	written := &chain{blocks: 256}
	written.writeAll(t, s.Host("a").URL(name), 10)
	waitCurrent(t, s, "a", name, "b")
	waitTakeover(t, s, "b", name)
	return written
}

// waitTakeover waits until a site says that it would take a volume over.
func waitTakeover(t *testing.T, s *e2e.Sites, site, name string) {
	t.Helper()
	waitVolume(t, s, site, name, func(w api.Where) bool {
		return w.IfLost != nil && w.IfLost.Site.Outcome == api.OutcomeTakenOver && strings.HasPrefix(w.IfLost.Site.Successor, site+"/")
	})
}

// waitOwned waits until a site owns a volume.
func waitOwned(t *testing.T, s *e2e.Sites, site, name string) api.Where {
	t.Helper()
	return waitVolume(t, s, site, name, func(w api.Where) bool { return w.Site == site && w.Here == "owner" })
}

// scribble writes random bytes behind the chain of a volume, and does not flush them.
func scribble(t *testing.T, url string, mebibytes int) {
	t.Helper()
	to, data := dial(t, url), make([]byte, 1<<20)
	for i := range mebibytes {
		rand.Read(data)
		check(t, to.WriteAt(t.Context(), data, int64(8+i)<<20, 0))
	}
	check(t, to.Close())
}

// The second volume allows that loss, and so tells when the first would have been taken over.
//
//test:slow
func TestPromise_ACopyThatWasAwayForLongerThanTheLossDoesNotTakeOver(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	volumes := map[string]*chain{"strict": placed(t, s, "strict", "--lease 4s --max-loss 5s"), "loose": placed(t, s, "loose", "--lease 8s --max-loss 1h")}
	kept := volumes["strict"].acked
	check(t, s.Kill("b"))
	begun := time.Now()
	var span time.Duration
	for span < 12*time.Second {
		for name, written := range volumes {
			written.writeAll(t, s.Host("a").URL(name), 1)
		}
		span = time.Since(begun)
		time.Sleep(100 * time.Millisecond)
	}
	check(t, s.Kill("a"))
	check(t, s.Start(t.Context(), "b"))
	if report := waitOwned(t, s, "b", "loose").Protection.Takeover; time.Duration(report.LostSeconds)*time.Second < span-time.Second {
		t.Errorf("the writes of %v are lost, and the report has %d s", span, report.LostSeconds)
	}
	w := waitVolume(t, s, "b", "strict", func(api.Where) bool { return true })
	if w.Site != "a" || w.IfLost.Site.Outcome != api.OutcomePromote || w.IfLost.Site.Loss != api.LossRecent {
		t.Fatalf("with a loss beyond its limit it is at %q: %+v", w.Site, w.IfLost)
	}
	check(t, s.Start(t.Context(), "a"))
	if volumes["strict"].expect(t, s.Host("a").URL("strict"), volumes["strict"].acked, volumes["strict"].acked) == kept {
		t.Error("nothing was written while site b was away")
	}
}

//test:slow
func TestPromise_AfterARecoveryNoCopyCountsAsInSync(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	written := placed(t, s, "db", "--mode sync --lease 3s --degrade-after 1s")
	kept := written.acked
	check(t, s.Kill("b"))
	written.writeAll(t, s.Host("a").URL("db"), 10)
	check(t, s.Kill("a"))
	check(t, s.Kill("c"))
	recoverAt(t, s, "b", "--majority-is-lost")
	check(t, s.Start(t.Context(), "b"))
	at(t, s, "b", "status", "--wait")
	time.Sleep(10 * time.Second) // three leases; a slow machine only makes this test weaker
	w := waitVolume(t, s, "b", "db", func(api.Where) bool { return true })
	if w.Site != "a" || w.Protection.Lossless || w.IfLost.Site.Loss != api.LossRecent {
		t.Fatalf("it is at %q: %+v, %+v", w.Site, w.Protection, w.IfLost)
	}
	if r := promote(t, s, "db", "b"); !strings.Contains(r.Unknown, "recover") {
		t.Errorf("the report does not say that commits may be forgotten: %+v", r)
	}
	written.expect(t, s.Host("b").URL("db"), kept, kept)
}

//test:slow
func TestPromise_AMoveWithModeSyncDependsOnNoOtherHostWhenItEnds(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	written := placed(t, s, "db", "--mode sync --degrade-after 2s")
	check(t, s.SetLink("a", "b", 20*time.Millisecond, 40_000_000))
	scribble(t, s.Host("a").URL("db"), 40)
	move(t, s, "a", "db", "b")
	written.writeAll(t, s.Host("b").URL("db"), 10)
	check(t, s.Kill("a"))
	written.expect(t, s.Host("b").URL("db"), written.acked, written.acked)
	block := make([]byte, scstore.BlockSize)
	for i, from := 0, dial(t, s.Host("b").URL("db")); i < 40; i++ {
		if check(t, from.ReadAt(t.Context(), block, int64(8+i)<<20)); !slices.ContainsFunc(block, func(b byte) bool { return b != 0 }) {
			t.Fatalf("mebibyte %d has zeros", i)
		}
	}
}

// A client that does not wait for the move's end may flush at the new owner while that still fetches.
//
//test:slow
func TestPromise_ANewOwnerThatLacksDataAnswersNoFlushAndCanBePromoted(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	at(t, s, "a", "volume", "create", "db", "--size", "64M")
	at(t, s, "a", "placement", "set", "db", "--replicas", "b")
	written := &chain{blocks: 256}
	written.writeAll(t, s.Host("a").URL("db"), 10)
	waitCurrent(t, s, "a", "db", "b")
	check(t, s.SetLink("a", "b", 20*time.Millisecond, 2_000_000))
	scribble(t, s.Host("a").URL("db"), 40)
	move(t, s, "a", "db", "b")
	at(t, s, "b", "placement", "set", "db", "--replicas", "a,b", "--mode", "sync", "--degrade-after", "1s")
	if v := decoded[[]api.Verdict](t, at(t, s, "b", "--json", "status", "--if-lost", "a")); len(v) != 1 || v[0].Outcome != api.OutcomeWaits {
		t.Errorf("the verdict on the loss of the last owner: %+v", v)
	}
	to := dial(t, s.Host("b").URL("db"))
	check(t, to.WriteAt(t.Context(), make([]byte, scstore.BlockSize), 60<<20, 0))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // the rest takes minutes
	defer cancel()
	if to.Flush(ctx) == nil {
		t.Error("a flush was answered while only another host has some of the data")
	}
	check(t, s.Kill("a"))
	promote(t, s, "db", "b")
	written.expect(t, s.Host("b").URL("db"), written.acked, written.acked)
	written.writeAll(t, s.Host("b").URL("db"), 10)
}

//test:slow
func TestPromise_WithModeSyncARollbackAndASnapshotSurviveTheLoss(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	written := placed(t, s, "db", "--mode sync --lease 6s --degrade-after 1m")
	scribble(t, s.Host("a").URL("db"), 8)
	at(t, s, "a", "volume", "snapshot", "db@good")
	good := written.acked
	scribble(t, s.Host("a").URL("db"), 8)
	written.writeAll(t, s.Host("a").URL("db"), 10)
	check(t, s.SetLink("a", "b", 20*time.Millisecond, 20_000_000))
	at(t, s, "a", "volume", "rollback", "db@good")
	check(t, s.Kill("a"))
	waitOwned(t, s, "b", "db")
	written.expect(t, s.Host("b").URL("db"), good, good)

	check(t, s.Start(t.Context(), "a"))
	waitTakeover(t, s, "a", "db")
	written.acked = good
	check(t, written.write(t.Context(), dial(t, s.Host("b").URL("db"))))
	scribble(t, s.Host("b").URL("db"), 8)
	at(t, s, "b", "volume", "snapshot", "db@last")
	check(t, s.Kill("b"))
	waitOwned(t, s, "a", "db")
	written.expect(t, s.Host("a").URL("db@last"), good+1, good+1)
}

// twoDisks gives the VM web a second disk and a placement, and returns the guest's command that finds that disk.
func twoDisks(t *testing.T, s *e2e.Sites, placement string) (find string) {
	t.Helper()
	at(t, s, "a", "volume", "create", "data", "--size", "64M")
	at(t, s, "a", "vm", "attach", "web", "data")
	at(t, s, "a", append([]string{"placement", "set", "web", "--replicas", "b", "--failover", "auto", "--lease", "10s"}, strings.Fields(placement)...)...)
	disks := vmInfo(t, func(args ...string) string { return at(t, s, "a", args...) }, "web").Disks
	const format = `%[1]s=/dev/$(grep -lx %[2]s /sys/block/vd*/serial | cut -d/ -f4) && [ -b $%[1]s ]`
	return fmt.Sprintf(format, "first", disks[0].Serial) + " && " + fmt.Sprintf(format, "second", disks[1].Serial)
}

// loseGuest kills a site with its guests once the verdict says that the VM web boots at another one. It returns the
// guest there, and starts the lost site again.
func loseGuest(t *testing.T, s *e2e.Sites, from, to string) *vmConsole {
	t.Helper()
	waitVolume(t, s, to, "web", func(w api.Where) bool {
		return w.IfLost != nil && w.IfLost.Site.Boots && w.IfLost.Site.Successor == to+"/"+to+"1" && w.IfLost.Shortfall == ""
	})
	check(t, s.Kill(from))
	check(t, e2e.KillMachines(s.Folder(from)))
	guest := consoleThere(t, s, to, "web")
	guest.expect("@ready")
	check(t, s.Start(t.Context(), from))
	return guest
}

//test:slow
func TestPromise_AGuestWithTwoDisksAndATPMSurvivesTwoLosses(t *testing.T) {
	t.Parallel()
	s, _ := fullVM(t, "--tpm --firmware uefi --disk-bus virtio --restart anywhere")
	find := twoDisks(t, s, "--mode sync --degrade-after 1m")
	guest, word := booted(t, s, "a", "web", "vm", "start"), ""
	guest.tpm(tpmDefine, "")
	for _, loss := range [][2]string{{"a", "b"}, {"b", "a"}} {
		waitTakeover(t, s, loss[1], "web")
		word = "at " + loss[0]
		guest.tpm(fmt.Sprintf(tpmWrite, word), "")
		guest.do(`%s && for disk in $first $second; do echo %s | dd of=$disk conv=fsync,sync 2>/dev/null || break; done`, find, word)
		guest = loseGuest(t, s, loss[0], loss[1])
		guest.do(`%s && [ "$(head -c 4 $first), $(head -c 4 $second)" = "%[2]s, %[2]s" ]`, find, word)
		guest.tpm(tpmRead, word)
	}
}

// The guest writes each number to its first disk, and then to its second. It also keeps the first disk busy, so that
// a copy of that one alone would be behind.
//
//test:slow
func TestPromise_WithModeAsyncAGuestFindsItsDisksAsTheyWereAtOneMoment(t *testing.T) {
	t.Parallel()
	s, _ := shellVM(t, "web", "--memory", "256M", "--disk-bus", "virtio", "--restart", "anywhere")
	find := twoDisks(t, s, "--max-loss 10m")
	guest := booted(t, s, "a", "web", "vm", "start")
	check(t, s.SetLink("a", "b", 4*time.Millisecond, 8_000_000))
	for _, loss := range [][2]string{{"a", "b"}, {"b", "a"}} {
		waitTakeover(t, s, loss[1], "web")
		guest.do(`%s && (i=0; while i=$((i + 1)); do for disk in $first $second; do printf %%-8d $i | dd of=$disk conv=fsync 2>/dev/null; done; done &)`, find)
		guest.do(`(while dd if=/dev/urandom of=$first bs=1M seek=1 count=2 conv=fsync 2>/dev/null; do :; done &)`)
		var seen []scstore.Position
		testkit.Eventually(t, "the copy has followed a few times", func() bool {
			for _, c := range waitVolume(t, s, loss[1], "data", func(api.Where) bool { return true }).Copies {
				if c.Site == loss[1] && !slices.Contains(seen, c.Position) {
					seen = append(seen, c.Position)
				}
			}
			return len(seen) > 3
		})
		guest = loseGuest(t, s, loss[0], loss[1])
		guest.do(`%s && one=$(head -c 8 $first) && two=$(head -c 8 $second) && echo $one $two && [ $two -gt 0 -a $((one - two)) -ge 0 -a $((one - two)) -le 1 ]`, find)
	}
}

//test:slow
func TestPromise_ANewFileOfAMountHasTheDefaultOfItsFolderWhenItsFsyncReturns(t *testing.T) {
	t.Parallel()
	s := witnessed(t)
	a, b := mountAt(t, s, "a"), mountAt(t, s, "b")
	at(t, s, "a", "placement", "set", "prod/", "--copies", "2", "--mode", "sync", "--failover", "auto", "--lease", "6s", "--degrade-after", "1m")
	tool(t, "sh", "-c", `cd "$0"/prod && echo small | dd of=new conv=fsync && head -c 6M /dev/zero | tr '\0' x | dd of=large conv=fsync && cp new copy && sync copy`, a)
	check(t, s.Kill("a"))
	for _, name := range []string{"new", "large", "copy"} {
		waitOwned(t, s, "b", "prod/"+name)
	}
	if got := tool(t, "sh", "-c", `cd "$0"/prod && cat new copy && tr -cd x <large | wc -c`, b); got != "small\nsmall\n6291456\n" {
		t.Errorf("site b has %q", got)
	}
}

//test:slow
func TestPromise_AHostWithAFullDiskIsNoSuccessor(t *testing.T) {
	t.Parallel()
	s := sitesWithASmallDiskAtB(t, "400M")
	written := placed(t, s, "db", "--mode sync --lease 6s --degrade-after 1m")
	tool(t, "sh", "-c", `! cat /dev/zero >"$0"/fill 2>/dev/null`, s.Folder("b"))
	waitVolume(t, s, "c", "db", func(w api.Where) bool {
		return w.IfLost.Site.Outcome == api.OutcomePromote && strings.Contains(w.IfLost.Shortfall, "host b1 is full")
	})
	testkit.Eventually(t, "the full host says so", func() bool {
		return strings.Contains(at(t, s, "b", "--json", "status"), "the disk of host b1 is full")
	})
	at(t, s, "a", "placement", "set", "new/", "--copies", "2", "--mode", "sync")
	at(t, s, "a", "status", "--if-lost", "a")
	for _, name := range []string{"new/1", "new/2", "new/3", "new/4"} {
		at(t, s, "c", "volume", "create", name, "--size", "1M")
		if p := decoded[api.Placement](t, at(t, s, "c", "--json", "placement", "get", name)); !slices.Equal(p.Sites, []string{"a"}) {
			t.Errorf("the copy of %s is at %v", name, p.Sites)
		}
	}
	check(t, os.Remove(filepath.Join(s.Folder("b"), "fill")))
	waitTakeover(t, s, "b", "db")
	check(t, s.Kill("a"))
	waitOwned(t, s, "b", "db")
	written.expect(t, s.Host("b").URL("db"), written.acked, written.acked)
}

// A start applies old entries of the log again, in which the removed volumes are still this host's.
//
//test:slow
func TestRestart_RemovedVolumesAreNoProblemAfterACrash(t *testing.T) {
	t.Parallel()
	s := startSites(t, 4*time.Millisecond, 0)
	for i := range 6 {
		name := fmt.Sprint("gone", i)
		placed(t, s, name, "--mode sync")
		at(t, s, "a", "volume", "rm", "--force", name)
	}
	for range 3 {
		check(t, s.Kill("a"))
		check(t, s.Start(t.Context(), "a"))
		at(t, s, "a", "status", "--wait")
		testkit.Eventually(t, "status is healthy", func() bool { return strings.HasPrefix(at(t, s, "a", "status"), "healthy") })
	}
}

// sitesWithASmallDiskAtB starts three sites. The host of b has a file system of that size to itself.
func sitesWithASmallDiskAtB(t *testing.T, size string) *e2e.Sites {
	t.Helper()
	dir := t.TempDir()
	small := filepath.Join(dir, "b")
	check(t, os.Mkdir(small, 0o700))
	tool(t, "mount", "-t", "tmpfs", "-o", "mode=700,size="+size, "small", small)
	t.Cleanup(func() { check(t, syscall.Unmount(small, syscall.MNT_DETACH)) })
	return openSites(t, e2e.SitesOptions{Binary: program, Dir: dir, RTT: 4 * time.Millisecond})
}
