package e2e_test

import (
	"slices"
	"testing"
)

// walk takes a VM through the days of its life. Its guest checks itself between the steps.
type walk struct {
	*checkedVM
}

// newWalk starts the VM web, with two disks and two cards, at site a.
func newWalk(t *testing.T, program string) *walk {
	t.Helper()
	w := &walk{checkedVM: &checkedVM{campus: newCampus(t, program), name: "web", site: "a"}}
	boot, err := shellFiles()
	check(t, err)
	w.do("net", "create", "edge", "--subnet", "10.20.0.0/24", "--gateway")
	w.do("net", "create", "lan", "--subnet", "10.21.0.0/24")
	run(t, w.hosts["a"], "volume", "create", "data", "--size", "8M")
	run(t, w.hosts["a"], slices.Concat([]string{"vm", "create", "web", "--size", "8M", "--memory", "256M", "--net", "edge", "--net", "lan"}, boot)...)
	w.do("vm", "attach", "web", "data")
	w.describe([]string{"web", "data"}, []string{"edge", "lan"})
	w.expose("9000")
	w.do("vm", "start", "web")
	w.check()
	return w
}

// boot gives a command after which the guest has booted anew.
func (w *walk) boot(args ...string) {
	w.t.Helper()
	w.do(args...)
	w.memory = ""
}

func (w *walk) cutPowerAndStart() {
	w.do("vm", "stop", "--force", w.name)
	w.boot("vm", "start", w.name)
}

func (w *walk) killHost() {
	check(w.t, w.hosts[w.site].Kill())
	w.start(w.site)
}

func TestVM_AGuestChecksItselfOnAShortWalk(t *testing.T) {
	t.Parallel()
	w := newWalk(t, program)
	for _, step := range []func(){w.cutPowerAndStart, w.killHost} {
		step()
		w.check()
	}
}
