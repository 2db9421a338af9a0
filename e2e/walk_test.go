package e2e_test

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"

	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

// lastRelease is the commit from which a walk upgrades.
const lastRelease = "bab1230"

// walk takes a VM through the days of its life. Its guest checks itself between the steps. Each step begins and ends
// with a VM that runs at site a or b.
type walk struct {
	*checkedVM
	detached []checkedDisk
	saved    map[string]string // the text of each disk in the snapshot; nil without one
	made     int               // volumes and other VMs
}

// newWalk starts the VM web, with two disks and two cards, at site a. It asks for the cards in the order of asked.
// The guest must find the card in the network first as its first one, and that in lan as its second.
func newWalk(t *testing.T, program, first string, asked ...string) *walk {
	t.Helper()
	w := &walk{checkedVM: &checkedVM{campus: newCampus(t, program), name: "web", site: "a"}}
	boot, err := shellFiles()
	check(t, err)
	w.do("net", "create", first, "--subnet", "10.20.0.0/24", "--gateway")
	w.do("net", "create", "lan", "--subnet", "10.21.0.0/24")
	w.do("net", "create", "aux", "--subnet", "10.22.0.0/24")
	w.do("vm", "set", "/", "--sites", "a,b")
	w.doAt("a", "volume", "create", "data", "--size", "8M")
	w.doAt("a", slices.Concat([]string{"vm", "create", "web", "--size", "8M", "--memory", "256M", "--net", asked[0], "--net", asked[1]}, boot)...)
	w.do("vm", "attach", "web", "data")
	w.describe([]string{"web", "data"}, []string{first, "lan"})
	w.expose("9000")
	w.do("vm", "start", "web")
	w.check()
	return w
}

// walkStep is one thing that happens to a VM.
type walkStep struct {
	name  string
	verbs []string // the commands below scstore vm that it covers
	take  func(*walk)
}

var walkSteps = []walkStep{
	{"look", []string{"ls", "info", "console"}, (*walk).look},
	{"power cut", []string{"stop", "start"}, (*walk).cutPowerAndStart},
	{"shutdown", []string{"stop", "start"}, func(w *walk) { w.do("vm", "stop", w.name); w.boot("vm", "start", w.name) }},
	{"restart", []string{"restart"}, func(w *walk) { w.boot("vm", "restart", w.name) }},
	{"reboot from inside", nil, (*walk).rebootInside},
	{"pause", []string{"pause", "start"}, func(w *walk) { w.do("vm", "pause", w.name); w.do("vm", "start", w.name) }},
	{"refusals in a pause", []string{"pause", "start"}, (*walk).refuseInPause},
	{"attach", []string{"attach"}, (*walk).attach},
	{"detach", []string{"detach"}, (*walk).detach},
	{"third card", []string{"set"}, (*walk).toggleCard},
	{"snapshot", []string{"snapshot"}, (*walk).snapshot},
	{"rollback", []string{"rollback"}, (*walk).rollback},
	{"undone rollback", []string{"rollback"}, (*walk).rollBackAndForth},
	{"undelete", []string{"rm", "undelete"}, (*walk).undelete},
	{"drill", []string{"drill"}, func(w *walk) { w.do("vm", "drill", w.name, "--to", w.site) }},
	{"live restore", []string{"rm", "drill"}, (*walk).restore},
	{"clone", []string{"clone", "rm"}, (*walk).clone},
	{"import", []string{"import", "rm"}, (*walk).importOther},
	{"live migration", []string{"migrate"}, func(w *walk) { w.move("vm", "migrate", w.name, "--to", w.other()) }},
	{"post-copy migration", []string{"migrate"}, func(w *walk) { w.move("vm", "migrate", w.name, "--to", w.other(), "--post-copy") }},
	{"cold migration", []string{"migrate"}, func(w *walk) { w.move("vm", "migrate", w.name, "--to", w.other(), "--cold"); w.memory = "" }},
	{"evacuation", []string{"evacuate"}, func(w *walk) { w.move("vm", "evacuate", "--site", w.site) }},
	{"drain", nil, (*walk).drain},
	{"takeover", []string{"set"}, (*walk).takeover},
	{"restart of the host", nil, (*walk).restartHost},
	{"kill of the host", nil, (*walk).killHost},
}

// take takes steps, and lets the guest check itself after the last one.
func (w *walk) take(names ...string) {
	w.t.Helper()
	for _, name := range names {
		i := slices.IndexFunc(walkSteps, func(s walkStep) bool { return s.name == name })
		if i < 0 {
			w.t.Fatalf("there is no step %q", name)
		}
		s := walkSteps[i]
		evidence.Of(w.t).Step("at site %s: %s", w.site, s.name)
		w.t.Logf("at site %s: %s", w.site, s.name)
		w.verbs = nil
		s.take(w)
		for _, verb := range s.verbs {
			if !slices.Contains(w.verbs, verb) {
				w.t.Fatalf("the step %q has not run vm %s", s.name, verb)
			}
		}
	}
	w.check()
}

// shuffled returns the names of all steps.
func shuffled(random *rand.Rand) (list []string) {
	for _, s := range walkSteps {
		list = append(list, s.name)
	}
	random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

func TestVM_TheWalksCoverEveryCommand(t *testing.T) {
	t.Parallel()
	covered := []string{"create"} // by newWalk
	for _, s := range walkSteps {
		covered = append(covered, s.verbs...)
	}
	commands := regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  +[a-z]`).FindAllStringSubmatch(tool(t, program, "vm", "--help"), -1)
	if len(commands) < len(slices.Compact(slices.Sorted(slices.Values(covered)))) {
		t.Errorf("the help lists only %q", commands)
	}
	for _, command := range commands {
		if !slices.Contains(covered, command[1]) {
			t.Errorf("no step of the walks runs scstore vm %s: add one", command[1])
		}
	}
}

//test:slow
func TestVM_AGuestChecksItselfOnAShortWalk(t *testing.T) {
	t.Parallel()
	w := newWalk(t, program, "wan", "wan", "lan")
	for _, take := range []func(*walk){(*walk).cutPowerAndStart, (*walk).refuseInPause, (*walk).killHost} {
		take(w)
		w.check()
	}
}

// Each step comes first in one pair, and second in another. The guest is left alone between the two, and may still be
// booting.
//
//test:slow
func TestWalk_PairsOfSteps(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testkit.Seed(t), 1))
	pairs := evidence.Plan(t, func() (pairs [][]string) {
		second := shuffled(random)
		for i, first := range shuffled(random) {
			pairs = append(pairs, []string{first, second[i]})
		}
		return pairs
	})
	w := newWalk(t, program, "wan", "wan", "lan")
	for _, pair := range pairs {
		w.take(pair...)
	}
}

// The last release has ordered cards by the names of their networks. Its VMs keep that order through every step.
//
//test:slow
func TestWalk_EachStepAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	steps := evidence.Plan(t, func() []string { return shuffled(rand.New(rand.NewPCG(testkit.Seed(t), 2))) })
	w := newWalk(t, releasedProgram(t, lastRelease), "edge", "lan", "edge")
	w.program = program
	for _, site := range []string{"a", "b", "c"} {
		check(t, w.hosts[site].Stop())
		w.start(site)
		w.check()
	}
	for _, s := range steps {
		w.take(s)
	}
}

// The guest hears of the request for its disk only after the command has failed. The kernel counts the disks that it
// has found.
//
//test:slow
func TestWalk_ADiskThatIsGivenUpTooLateComesBack(t *testing.T) {
	t.Parallel()
	const hotplugEvents = "/sys/firmware/acpi/interrupts/gpe01"
	w := newWalk(t, program, "wan", "wan", "lan")
	guest := w.shell()
	guest.do(`found=$(dmesg | grep -c 'logical blocks'); echo mask >%s`, hotplugEvents)
	if _, err := w.hosts["c"].Run(t.Context(), "vm", "detach", w.name, "data"); exitCode(err) != 8 {
		t.Fatalf("got %v, want exit code 8", err)
	}
	check(t, guest.conn.Close())
	w.move("vm", "migrate", w.name, "--to", w.other())
	w.killHost()
	guest = w.shell()
	guest.do(`echo unmask >%s; wait_for '[ $(dmesg | grep -c "logical blocks") -gt $found ]'`, hotplugEvents)
	check(t, guest.conn.Close())
	w.check()
}

// The restored VM usually gets another group of the log than the former disk, which has a clone in the trash.
//
//test:slow
func TestWalk_ARestoredVMGetsAFormerDiskBack(t *testing.T) {
	t.Parallel()
	w := newWalk(t, program, "wan", "wan", "lan")
	for _, take := range []func(*walk){(*walk).clone, (*walk).detach, (*walk).restore, (*walk).attach} {
		take(w)
	}
	w.check()
}
