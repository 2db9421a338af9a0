//go:build soak

package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// Five guests write to their disks. Two of them have used more memory than the link carries in the time. The host
// and its guests are killed at the deadline.
func TestLeaving_FiveGuestsBeforeTheDeadline(t *testing.T) {
	for _, c := range []struct {
		notice        time.Duration
		bitsPerSecond int64
	}{{120 * time.Second, 100e6}, {30 * time.Second, 500e6}} {
		t.Run(c.notice.String(), func(t *testing.T) {
			s := startSites(t, 20*time.Millisecond, c.bitsPerSecond)
			spot := startSpotHost(t, s)
			names := []string{"small1", "small2", "small3", "large1", "large2"}
			consoles := startFive(t, spot, names)
			noticed := time.Now()
			by := noticed.Add(c.notice).Truncate(time.Second)
			spot.take(by)
			job := spot.departure(t, noticed)
			if job.Err() != nil || time.Now().After(by) {
				t.Errorf("%v after the notice: %v", time.Since(noticed), job.Err())
			}
			time.Sleep(time.Until(by))
			check(t, spot.Kill())
			check(t, e2e.KillMachines(spot.dir))

			d := job.Result.Departure
			table := fmt.Sprintf("%d Mbit/s, measured %d MB/s; empty after %.1f s\n| VM | priority | way | pause | runs elsewhere after | why |\n", c.bitsPerSecond/1e6, d.BytesPerSecond/1e6, d.TotalMs/1e3)
			for _, vm := range d.VMs {
				table += fmt.Sprintf("| %s | %d | %s | %.0f ms | %.1f s | %s |\n", vm.VM, vm.Priority, vm.Way, vm.PauseMs, vm.DoneMs/1e3, vm.Reason)
				if vm.Way == api.WayStays || strings.HasPrefix(vm.VM, "large") && vm.Way != api.WayRestart {
					t.Errorf("%+v", vm)
				}
				checkArrived(t, s, vm, consoles[vm.VM].beats(func(int) bool { return false }).last)
			}
			t.Log(table)
		})
	}
}

func startFive(t *testing.T, spot *spotHost, names []string) map[string]*vmConsole {
	do := func(args ...string) string { t.Helper(); return run(t, spot.Server, args...) }
	consoles := map[string]*vmConsole{}
	for i, name := range names {
		large := strings.HasPrefix(name, "large")
		createVM(t, filepath.Dir(spot.dir), do, name, "--size", "64M", "--memory", map[bool]string{true: "3G", false: "160M"}[large])
		do("vm", "set", name, "--priority", strconv.Itoa(90-10*i), "--sites", "b,c")
		do("vm", "start", name)
		consoles[name] = attachConsole(t, spot.dir, name)
		if consoles[name].expect("@start 1"); large {
			consoles[name].say("hoard")
			consoles[name].expect("@heard hoard")
		}
	}
	for _, console := range consoles {
		console.say("slow")
		console.beats(func(int) bool { return true })
	}
	return consoles
}

// checkArrived checks that a guest runs, and that its disk has the last beat that it had flushed at the old host.
func checkArrived(t *testing.T, s *e2e.Sites, vm api.DrainedVM, flushed int) {
	t.Helper()
	site, _, _ := strings.Cut(vm.To, "/")
	console := attachConsole(t, s.Folder(site), vm.VM)
	if vm.Way == api.WayRestart {
		console.expect("@start 2")
	}
	console.say("stop")
	console.expect("@heard stop")
	file := filepath.Join(t.TempDir(), "disk")
	at(t, s, site, "volume", "export", vm.VM, file) // all of it, without the old host
	disk, err := os.ReadFile(file)
	check(t, err)
	if beat, _ := strconv.Atoi(strings.TrimSpace(string(disk[512*16:][:16]))); beat < flushed {
		t.Errorf("%s had flushed beat %d, and its disk has %d", vm.VM, flushed, beat)
	}
}

// A failing metadata service neither gives a notice nor withdraws one.
func TestLeaving_FaultsOfTheProviderChangeNothing(t *testing.T) {
	s := startSites(t, 10*time.Millisecond, 0)
	spot := startSpotHost(t, s)
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	for _, leaves := range []bool{false, true, false} {
		if spot.announce("", ""); leaves {
			spot.take(time.Now().Add(10 * time.Minute))
		}
		spot.await(t, s, fmt.Sprint("leaving: ", leaves), func(p api.Peer) bool { return (p.Leaving != nil) == leaves })
		for name, fault := range map[string]http.HandlerFunc{
			"503": status(503), "401": status(401), "garbage": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "\xff<html>") },
			"nothing": func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
		} {
			spot.answer.Store(&fault)
			asked := spot.asked.Load()
			testkit.Eventually(t, "it asks again after "+name, func() bool { return spot.asked.Load() > asked+2 })
			if hosts := run(t, spot.Server, "host", "ls"); strings.Contains(hosts, "leaves by") != leaves {
				t.Errorf("after %s:\n%s", name, hosts)
			}
		}
	}
}
