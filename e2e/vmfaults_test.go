package e2e_test

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// vmFaultsRTT is between the sites.
const vmFaultsRTT = 40 * time.Millisecond

// vmFault is something that fails while a VM moves from one site to another. Its repair, if
// any, follows when the command has ended.
type vmFault struct {
	name         string
	strike, mend func(f *vmFaults, from, to string)
}

// The faults.
var (
	qemuLeft    = vmFault{"QEMU of the old host killed", func(f *vmFaults, from, _ string) { f.killQEMU(from) }, nil}
	qemuArrives = vmFault{"QEMU of the new host killed", func(f *vmFaults, _, to string) { f.killQEMU(to) }, nil}
	hostArrives = vmFault{"new host killed", func(f *vmFaults, _, to string) { check(f.t, f.s.Kill(to)) }, func(f *vmFaults, _, to string) { f.start(to) }}
	hostLeft    = vmFault{"old host killed", func(f *vmFaults, from, _ string) { check(f.t, f.s.Kill(from)) }, func(f *vmFaults, from, _ string) { f.start(from) }}
	linkCut     = vmFault{
		"link cut", func(f *vmFaults, from, to string) { check(f.t, f.s.CutLink(from, to)) },
		func(f *vmFaults, from, to string) { check(f.t, f.s.HealLink(from, to)) },
	}
	noMajority = vmFault{
		"all links cut", func(f *vmFaults, from, to string) {
			check(f.t, f.s.Cut(from))
			check(f.t, f.s.CutLink(to, "c"))
		},
		func(f *vmFaults, from, to string) {
			check(f.t, f.s.Heal(from))
			check(f.t, f.s.HealLink(to, "c"))
		},
	}
)

// vmFaults is a cluster with a VM that moves between the sites a and b while something fails.
type vmFaults struct {
	t testing.TB
	s *e2e.Sites
}

func startVMFaults(t testing.TB, s *e2e.Sites) *vmFaults {
	t.Helper()
	f := &vmFaults{t, s}
	createVM(t, filepath.Dir(s.Folder("a")), func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }, "web1", "--size", "16M")
	return f
}

func (f *vmFaults) killQEMU(site string) {
	f.t.Helper()
	check(f.t, e2e.KillMachines(f.s.Folder(site)))
}

func (f *vmFaults) start(site string) {
	f.t.Helper()
	check(f.t, f.s.Start(f.t.Context(), site))
	check(f.t, f.s.WaitReady(f.t.Context(), site))
}

func (f *vmFaults) info() api.VM {
	f.t.Helper()
	return vmInfo(f.t, func(args ...string) string { f.t.Helper(); return at(f.t, f.s, "c", args...) }, "web1")
}

// boot starts the VM, and returns its console and its site.
func (f *vmFaults) boot() (*vmConsole, string) {
	f.t.Helper()
	at(f.t, f.s, "c", "vm", "start", "web1")
	site, _, _ := strings.Cut(f.info().Host, "/")
	return attachConsole(f.t, f.s.Folder(site), "web1"), site
}

// suffer moves the VM, and has a fault strike when reached returns. Then there is one process
// of the VM, which runs, or runs after vm start, and its disk has all that the guest had
// flushed. It returns what the command said, and what became of the VM.
func (f *vmFaults) suffer(fault vmFault, reached func(from, to string), let func(from string), flags ...string) (said string) {
	f.t.Helper()
	console, from := f.boot()
	console.starts()
	to := map[string]string{"a": "b", "b": "a"}[from]
	testkit.Eventually(f.t, "the other host can take it", func() bool { // it may have just started
		_, err := f.s.Run(f.t.Context(), "c", "vm", "migrate", "web1", "--to", to, "--dry-run")
		return err == nil
	})
	console.say("beat")
	last := console.beats(func(n int) bool { return n >= 3 }).last
	result := make(chan error, 1)
	go func() {
		_, err := f.s.Run(f.t.Context(), "c", append([]string{"--quiet", "vm", "migrate", "web1", "--to", to}, flags...)...)
		result <- err
	}()
	reached(from, to)
	last = max(last, console.newest())
	fault.strike(f, from, to)
	let(from)
	select {
	case err := <-result:
		said = "moved"
		if err != nil {
			if _, said, _ = strings.Cut(err.Error(), ": exit status "); strings.Contains(said, `""`) {
				f.t.Errorf("%s: the message names nothing: %s", fault.name, said)
			}
		}
	case <-time.After(bootLimit):
		said = "waits for a decision"
	}
	if fault.mend != nil {
		fault.mend(f, from, to)
	}
	if said == "waits for a decision" {
		if err := <-result; err != nil {
			said = err.Error()
		}
	}
	var vm api.VM
	testkit.Eventually(f.t, "the VM is at rest", func() bool {
		vm = f.info()
		n := len(processes(f.t, filepath.Dir(f.s.Folder("a"))))
		site, _, _ := strings.Cut(vm.Host, "/")
		return vm.State == api.VMRunning && n == 1 && len(processes(f.t, f.s.Folder(site))) == 1 || (vm.State == api.VMFailed || vm.State == api.VMStopped) && n == 0
	})
	now, site := f.boot() // no effect if it runs
	now.answers()
	at(f.t, f.s, "c", "vm", "stop", "--force", "web1")
	guest := dial(f.t, f.s.Host(site).URL("web1"))
	disk := make([]byte, 16)
	check(f.t, guest.ReadAt(f.t.Context(), disk, 512*16))
	check(f.t, guest.Close())
	if n, err := strconv.Atoi(strings.TrimSpace(string(disk))); err != nil || n < last {
		f.t.Errorf("%s: the disk has beat %q, the guest had flushed %d", fault.name, disk, last)
	}
	return fmt.Sprintf("%s at %s, was at %s: %.200s", vm.State, site, from, strings.ReplaceAll(said, "\n", " "))
}

// starts waits until the guest has booted.
func (c *vmConsole) starts() {
	c.t.Helper()
	for timeout := c.timeout(); ; {
		select {
		case line := <-c.lines:
			if strings.HasPrefix(line.text, "@start ") {
				return
			}
		case <-timeout:
			c.t.Fatal("the guest does not start")
		}
	}
}

// answers waits until the guest answers. A guest that boots loses what it is told too early.
func (c *vmConsole) answers() {
	c.t.Helper()
	again := time.NewTicker(time.Second)
	defer again.Stop()
	for timeout := c.timeout(); ; {
		select {
		case line, open := <-c.lines:
			if line.text == "@heard hello" {
				return
			}
			if !open {
				c.t.Fatal("the console ended without an answer")
			}
		case <-again.C:
			c.say("hello")
		case <-timeout:
			c.t.Fatal("the guest does not answer")
		}
	}
}

// newest returns the last beat that the guest has printed so far.
func (c *vmConsole) newest() (n int) {
	for {
		select {
		case line, open := <-c.lines:
			if !open {
				return n
			}
			_, _ = fmt.Sscanf(line.text, "@beat %d.", &n) // other lines change nothing
		default:
			return n
		}
	}
}

// awaitGuest waits until the guest runs at a site.
func (f *vmFaults) awaitGuest(site string) {
	f.t.Helper()
	testkit.Eventually(f.t, "the guest is at "+site, func() bool { return strings.HasPrefix(f.info().Host, site+"/") })
}

// Any fault leaves one VM, with its disk as it was flushed: while memory moves, and right after
// the guest has moved, when its disk follows. The table of all steps is in TestVM_FaultsAtEachStep, a
// soak test.
//
//test:slow
func TestVM_Faults(t *testing.T) {
	t.Parallel()
	slowly := []string{"--bandwidth", "1M"} // memory takes longer than the fault
	memory := func(f *vmFaults, to string) {
		testkit.Eventually(f.t, "the memory is on its way", func() bool { return len(processes(f.t, f.s.Folder(to))) == 1 })
	}
	for _, row := range []struct {
		name    string
		reached func(f *vmFaults, to string)
		faults  []vmFault
		flags   []string
	}{
		{"a process while memory moves", memory, []vmFault{qemuArrives, qemuLeft}, slowly},
		{"the new host while memory moves", memory, []vmFault{hostArrives}, slowly},
		{"the old host while memory moves", memory, []vmFault{hostLeft}, slowly},
		{"a link while memory moves", memory, []vmFault{linkCut}, slowly},
		{"all links while memory moves", memory, []vmFault{noMajority}, slowly},
		{"the new host", (*vmFaults).awaitGuest, []vmFault{qemuArrives, hostArrives}, nil},
		{"the old host", (*vmFaults).awaitGuest, []vmFault{linkCut, hostLeft}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			f := startVMFaults(t, startSites(t, vmFaultsRTT, 0))
			for _, fault := range row.faults {
				t.Logf("%s: %s", fault.name, f.suffer(fault, func(_, to string) { row.reached(f, to) }, func(string) {}, row.flags...))
			}
		})
	}
}
