package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// recoverAt runs cluster recover in the folder of a site.
func recoverAt(t *testing.T, s *e2e.Sites, site, flag string) (r api.Recovery) {
	t.Helper()
	check(t, json.Unmarshal([]byte(tool(t, program, "-q", "--json", "cluster", "recover", "--dir", s.Folder(site), flag)), &r))
	return r
}

// rejoin starts the host of a site with a token of site a.
func rejoin(t *testing.T, s *e2e.Sites, site string) {
	t.Helper()
	check(t, s.Start(t.Context(), site, "--join", strings.TrimSpace(at(t, s, "a", "host", "token", "--site", site))))
	ctx, cancel := context.WithTimeout(t.Context(), sitesPatience)
	defer cancel()
	check(t, s.WaitReady(ctx, site))
}

// Sites c, d and e are lost, and later return. Site a, which recovers, knows less than the others have decided: the
// worst choice. The steps are those of docs/failover.md.
//
//test:slow
func TestRecover_ThreeOfFiveVotersAreLost(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: 10 * time.Millisecond, Names: []string{"a", "b", "c", "d", "e"}})
	chains := map[string]*chain{}
	create := func(site, name, copies string) {
		at(t, s, site, "volume", "create", name, "--size", "4M")
		if chains[name] = (&chain{blocks: 512}); copies != "" {
			at(t, s, site, "placement", "set", name, "--replicas", copies)
		}
		if chains[name].writeAll(t, s.Host(site).URL(name), 100); copies != "" {
			waitCurrent(t, s, site, name, strings.Split(copies, ",")...)
		}
	}
	write := func(site, name string) uint64 {
		chains[name].writeAll(t, s.Host(site).URL(name), 30)
		return chains[name].acked
	}
	create("a", "own", "")
	create("b", "remains", "a")
	create("c", "lost", "a")
	create("c", "moved", "a")
	create("c", "ahead", "b")
	waitVolume(t, s, "a", "ahead", func(w api.Where) bool { return len(w.Copies) == 2 })
	testkit.Eventually(t, "five hosts vote", func() bool {
		c, err := s.Cluster(t.Context(), "a")
		return err == nil && !slices.ContainsFunc(c.Groups, func(g api.Group) bool { return len(g.Voters) < 5 })
	})
	write("a", "own")
	check(t, s.Stop("a"))

	// Site a never hears of these.
	create("b", "unheard", "")
	for range 2 { // until the marks that a knows of are gone
		write("b", "remains")
		write("c", "ahead")
		at(t, s, "b", "placement", "set", "remains", "--replicas", "d")
		waitCurrent(t, s, "b", "remains", "d")
		waitCurrent(t, s, "c", "ahead", "b")
	}
	move(t, s, "c", "moved", "d")
	waitVolume(t, s, "d", "moved", func(w api.Where) bool { return w.Tether == nil })
	branches := map[string]uint64{"moved": write("d", "moved"), "lost": write("c", "lost"), "ahead": chains["ahead"].acked}
	for _, site := range []string{"c", "d", "e"} {
		check(t, s.Kill(site))
	}
	write("b", "remains")
	check(t, s.Stop("b"))

	if a, b := recoverAt(t, s, "a", "--dry-run"), recoverAt(t, s, "b", "--dry-run"); a.Decisions >= b.Decisions || len(a.Volumes) != 5 || len(b.Volumes) != 6 {
		t.Errorf("the dry runs: %+v and %+v", a, b)
	}
	recoverAt(t, s, "a", "--majority-is-lost")
	check(t, s.Start(t.Context(), "a"))
	rejoin(t, s, "b")
	chains["own"].expect(t, s.Host("a").URL("own"), chains["own"].acked, chains["own"].acked)
	n := write("b", "remains")
	waitCurrent(t, s, "b", "remains", "a")
	chains["remains"].expect(t, s.Host("a").URL("remains"), n, n)
	for _, name := range []string{"lost", "moved"} {
		promote(t, s, name, "a")
		chains[name].acked = chains[name].expect(t, s.Host("a").URL(name), 100, 100)
		write("a", name)
	}
	testkit.Eventually(t, "the forgotten volume has a name", func() bool { return strings.Contains(at(t, s, "a", "events"), "has forgotten") })
	list := at(t, s, "b", "volume", "ls")
	chains["unheard"].expect(t, s.Host("b").URL(strings.Fields(list[strings.Index(list, "forgotten-b1-"):])[0]), 100, 100)

	// A member of the old cluster is refused, until it joins again.
	if s.Start(t.Context(), "c") == nil {
		<-s.Host("c").Exited()
		if said := s.Host("c").Said(); !strings.Contains(said, "incarnation") {
			t.Errorf("the old member has said:\n%s", said)
		}
		_ = s.Kill("c") // it has ended
	}
	rejoin(t, s, "c")
	rejoin(t, s, "d")
	for name, site := range map[string]string{"lost": "c", "moved": "d", "ahead": "b"} {
		var seen []string
		testkit.Eventually(t, fmt.Sprint("the writes to ", name, " are a branch at ", site), func() bool {
			seen = waitVolume(t, s, site, name, func(api.Where) bool { return true }).Branches
			return slices.ContainsFunc(seen, func(branch string) bool {
				n, err := chains[name].read(t.Context(), s.Host(site).URL(branch))
				return err == nil && n == branches[name]
			})
		})
		n := chains[name].acked
		if name != "ahead" {
			chains[name].expect(t, s.Host("a").URL(name), n, n)
		}
	}
}

// Two sites and a witness lose each of the three in turn, under load.
//
//test:slow
func TestWitness_LetsTwoSitesSurviveEachLoss(t *testing.T) {
	t.Parallel()
	s := openSites(t, e2e.SitesOptions{Binary: program, RTT: 20 * time.Millisecond, Witness: "c"})
	testkit.Eventually(t, "status says that any site may be lost", func() bool { return strings.Contains(at(t, s, "a", "status"), "the loss of any one site") })
	fails(t, s.Host("c"), 5, []string{"witness"}, "volume", "create", "none", "--size", "1M")
	g := guard(t, s, "disk", "--mode", "sync", "--lease", "8s", "--degrade-after", "1m")
	owner := "a"
	for range 2 {
		owner, _ = loseOwner(t, s, owner, killed, func() {}, g)
	}
	status, err := os.ReadFile(filepath.Join("/proc", fmt.Sprint(s.Host("c").PID()), "status"))
	check(t, err)
	kib := func(field string) (n int) {
		_, rest, _ := strings.Cut(string(status), field+":")
		_, err := fmt.Sscan(rest, &n)
		check(t, err)
		return n
	}
	own := kib("VmHWM") - kib("RssFile") // the kernel can drop pages of the program
	if t.Logf("the witness has used %d KiB, and %d KiB of the program", own, kib("RssFile")); own > 64<<10 {
		t.Error("that is more than 64 MiB")
	}
	waitGuarded(t, s, owner, "disk", true)
	check(t, s.Kill("c"))
	testkit.Eventually(t, "status says what is missing", func() bool { return strings.Contains(at(t, s, owner, "status"), "start host c1") })
	g.writeAll(t, s.Host(owner).URL("disk"), 100)
	waitCurrent(t, s, owner, "disk", "b")
	g.expect(t, s.Host("b").URL("disk"), g.acked, g.acked)
}
