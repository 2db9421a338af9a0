//go:build soak

package e2e_test

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/bench"
	"scstore/internal/testkit"
	"scstore/nbd"
)

var (
	roomVolumes = flag.Int("room.volumes", 1000, "how many volumes TestRoom_ASiteFailsOverAndBack loses")
	roomGuests  = flag.Int("room.guests", 10, "how many running guests it loses")
)

// openRoom starts some hosts at site a, one at site b, and a witness.
func openRoom(t *testing.T, dir string, home ...string) *e2e.Sites {
	names := slices.Concat(home[:1], []string{"b1", "c1"}, home[1:])
	s := openSites(t, e2e.SitesOptions{Binary: program, Dir: dir, Names: names, Witness: "c1", RTT: time.Millisecond, SiteOf: siteOf})
	spreadOut(t, s)
	return s
}

// This is a measurement: it compares the flushes of three local copies with and without a distant one, in interleaved rounds.
func TestRoom_ThePriceOfADistantCopy(t *testing.T) {
	s := openRoom(t, "", "a1", "a2", "a3")
	for name, flags := range map[string][]string{"local": nil, "distant": {"--replicas", "b"}, "cut": {"--replicas", "b"}} {
		at(t, s, "a1", "volume", "create", name, "--size", "64M")
		at(t, s, "a1", append([]string{"placement", "set", name, "--local-copies", "3"}, flags...)...)
	}
	rates, lags := map[string][]float64{}, []float64{}
	measure := func(label, name string) {
		waitVolume(t, s, "a1", name, func(w api.Where) bool { return w.Protection != nil && len(w.Protection.InSyncHosts) == 2 })
		ctx, stop := context.WithCancel(t.Context())
		var watching sync.WaitGroup
		watching.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(250 * time.Millisecond) { // Each case pays for the sampling.
				if lag := metric(t, s.Folder("a1"), "scstore_replica_lag_seconds"); label == "80 ms away" {
					lags = append(lags, lag)
				}
			}
		})
		load := bench.LoadOptions{URL: s.Host("a1").URL(name), QueueDepth: 1, FlushEvery: 1, Duration: 8 * time.Second}
		got, err := bench.Load(t.Context(), load)
		stop()
		watching.Wait()
		check(t, err)
		rates[label] = append(rates[label], float64(got.Flushes)/got.Seconds)
	}
	for range 5 {
		measure("no distant copy", "local")
		measure("80 ms away", "distant")
		waitVolume(t, s, "a1", "distant", func(w api.Where) bool { return w.OnlyBytes == 0 })
		check(t, s.Cut("b1"))
		measure("cut off", "cut")
		check(t, s.Heal("b1"))
		waitVolume(t, s, "a1", "cut", func(w api.Where) bool { return w.OnlyBytes == 0 })
	}
	median := func(list []float64) float64 { return slices.Sorted(slices.Values(list))[len(list)/2] }
	for label, list := range rates {
		t.Logf("%s: %.0f flushes a second (%.0f to %.0f), %.2f of those without", label, median(list), slices.Min(list), slices.Max(list),
			median(list)/median(rates["no distant copy"]))
	}
	slices.Sort(lags)
	t.Logf("the distant copy lags by %.2f s, in one of twenty samples by %.2f s, and at most by %.2f s",
		median(lags), lags[len(lags)*19/20], slices.Max(lags))
}

// A site with many volumes and with guests that run testdata/scribe is lost, and returns. The times are measurements.
func TestRoom_ASiteFailsOverAndBack(t *testing.T) {
	dir := openFolder(t)
	r := &room{t: t, s: openRoom(t, dir, "a1", "a2"), dir: dir}
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	at(t, r.s, "a1", "placement", "set", "/", "--local-copies", "2", "--replicas", "b")
	r.createVolumes()
	r.startGuests()
	before := r.records("a1")
	r.awaitDistantCopies()
	for _, host := range []string{"a1", "a2"} {
		check(t, r.s.Kill(host))
		check(t, e2e.KillMachines(r.s.Folder(host)))
	}

	began := time.Now()
	report := siteReport(t, r.s, "b1", "failover", "a")
	t.Logf("the failover of %d volumes and %d guests took %.1f s", *roomVolumes, *roomGuests, time.Since(began).Seconds())
	if len(report.Items) != *roomVolumes+*roomGuests {
		t.Fatalf("the report has %d items", len(report.Items))
	}
	r.eachVolume("b1", 1, 2)
	t.Logf("all volumes were read and written %.1f s after the command began", time.Since(began).Seconds())
	away := r.records("b1")
	t.Logf("the guests had verified their disks after %.1f s; they were at the records %v, and are at %v",
		time.Since(began).Seconds(), before, away)

	wan := func() uint64 { return r.s.Bytes("b1", "a1") + r.s.Bytes("b1", "a2") }
	sent := wan()
	for _, host := range []string{"a1", "a2"} {
		check(t, r.s.Start(t.Context(), host))
	}
	began = time.Now()
	report = siteReport(t, r.s, "b1", "failback", "a")
	t.Logf("the failback took %.1f s, sent %d MiB and left %d branches",
		time.Since(began).Seconds(), (wan()-sent)/mib, len(report.Branches))
	for i, record := range r.records("a1") {
		if vm := r.vm("a1", i); record < away[i] || siteOf(vm.Host) != "a" || vm.Restarts > 0 {
			t.Errorf("guest %d is at record %d at %s after %d restarts, and was at %d", i, record, vm.Host, vm.Restarts, away[i])
		}
		at(t, r.s, "a1", "vm", "stop", guestName(i), "--force")
	}
	r.eachVolume("", 2, 3)
}

type room struct {
	t   *testing.T
	s   *e2e.Sites
	dir string
}

func guestName(i int) string { return fmt.Sprint("guests/g", i) }

func (r *room) client(host string) *api.Client {
	c := r.s.Client(host)
	r.t.Cleanup(c.Close)
	return c
}

func (r *room) createVolumes() {
	c := r.client("a1")
	r.inParallel(func(name string) error {
		_, err := c.CreateVolume(r.t.Context(), api.CreateVolume{Name: name, SizeBytes: mib})
		return err
	})
	r.eachVolume("a1", 0, 1)
}

func (r *room) inParallel(do func(name string) error) {
	var all errgroup.Group
	all.SetLimit(16)
	for i := range *roomVolumes {
		all.Go(func() error { return do(fmt.Sprint("data/v", i)) })
	}
	check(r.t, all.Wait())
}

// eachVolume expects one generation of data in every volume, and writes the next. With an empty host it asks for the owner.
func (r *room) eachVolume(host string, has, next int) {
	ctx, asked := r.t.Context(), r.client("b1")
	r.inParallel(func(name string) error {
		owner := host
		if owner == "" {
			v, err := asked.Get(ctx, api.KindVolume, name)
			if err != nil || siteOf(v.Where.Owner) != "a" {
				return fmt.Errorf("%s is at %+v: %w", name, v.Where, err)
			}
			owner = v.Where.Owner
		}
		c, err := nbd.Dial(ctx, r.s.Host(owner).URL(name), nbd.DialOptions{})
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }() // The write is flushed.
		got := make([]byte, len(paragraph(name, has)))
		if err := c.ReadAt(ctx, got, 0); err != nil || has > 0 && !slices.Equal(got, paragraph(name, has)) {
			return fmt.Errorf("%s at %s has %.40q: %w", name, owner, got, err)
		}
		if err := c.WriteAt(ctx, paragraph(name, next), 0, 0); err != nil {
			return err
		}
		return c.Flush(ctx)
	})
}

func (r *room) startGuests() {
	(&libvirts{t: r.t, dir: r.dir}).makeGuest()
	for i := range *roomGuests {
		name, host := guestName(i), []string{"a1", "a2"}[i%2]
		for _, disk := range []string{"-0", "-1"} {
			at(r.t, r.s, host, "volume", "create", name+disk, "--size", "32M")
		}
		at(r.t, r.s, host, "vm", "create", name, "--volume", name+"-0", "--volume", name+"-1", "--start-order", fmt.Sprint(1+i/4),
			"--memory", "96M", "--kernel", r.dir+"/kernel", "--initrd", r.dir+"/initrd", "--append", "console=ttyS0 quiet no_timer_check")
		at(r.t, r.s, host, "vm", "start", name)
	}
}

func (r *room) vm(asked string, i int) api.VM {
	vm, err := r.client(asked).VM(r.t.Context(), guestName(i))
	check(r.t, err)
	return vm
}

// records returns the record that each guest has verified last. It lets each write for a moment, and leaves it idle, because emulated
// guests that never rest would take both cores.
func (r *room) records(asked string) []int {
	list := make([]int, *roomGuests)
	var all errgroup.Group
	for i := range list {
		c := r.client(hostOf(r.vm(asked, i).Host))
		all.Go(func() (err error) {
			list[i], err = r.listen(c, guestName(i))
			return err
		})
	}
	check(r.t, all.Wait())
	return list
}

func (r *room) listen(c *api.Client, name string) (record int, err error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Minute)
	defer cancel()
	console, err := c.Console(ctx, name)
	if err != nil {
		return 0, err
	}
	context.AfterFunc(ctx, func() { _ = console.Close() }) // That ends the loop.
	_, _ = fmt.Fprintln(console, "write")
	since, verified := time.Now(), 0
	for lines := bufio.NewScanner(console); lines.Scan(); {
		if strings.Contains(lines.Text(), "FAULT") {
			return 0, fmt.Errorf("%s says: %s", name, lines.Text())
		}
		if strings.HasPrefix(lines.Text(), "boot ") { // A guest that was still booting may have got only a part of the command.
			_, _ = fmt.Fprint(console, "\nwrite\n")
		}
		var twice int
		n, _ := fmt.Sscanf(lines.Text(), "verified %d %d", &record, &twice)
		if n == 2 && record == twice && time.Since(since) > 500*time.Millisecond { // A console begins with earlier lines.
			if verified++; verified == 20 {
				_, err = fmt.Fprintln(console, "idle")
				return record, err
			}
		}
	}
	return 0, fmt.Errorf("the console of %s is silent", name)
}

func (r *room) awaitDistantCopies() {
	testkit.Wait{Limit: 10 * time.Minute, Every: time.Second}.Until(r.t, "site b has all writes", func() bool {
		const lag = "scstore_replica_lag_seconds"
		return metric(r.t, r.s.Folder("a1"), lag)+metric(r.t, r.s.Folder("a2"), lag) == 0
	})
}
