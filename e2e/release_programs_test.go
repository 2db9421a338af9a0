package e2e_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

// contractName is the file of a release with its contract.
const contractName = "contract.txt"

// recordings is how often a contract is recorded. Fields that are not always there are left out.
const recordings = 3

// notCalled are commands that no script here calls: they take long, or have no result.
var notCalled = []string{"", "bench", "completion", "help", "serve"}

// firstRelease is the commit of release 0.1.
const firstRelease = "1f40248"

// TestRelease_ProgramsGoOnWorking calls every command: with this program, whose flags and fields
// must be those of each release or more, and with the program of each release, whose requests this
// one must answer as the release did. The quick tests leave the latter out, because it has to be built first.
func TestRelease_ProgramsGoOnWorking(t *testing.T) {
	t.Parallel()
	checkContracts(t, func(commit string) bool { return commit == firstRelease })
}

// TestRelease_ProgramsOfLaterReleasesGoOnWorking does the same for the other releases that have a contract.
//
//test:slow
func TestRelease_ProgramsOfLaterReleasesGoOnWorking(t *testing.T) {
	t.Parallel()
	if *newRelease != "" {
		recordContract(t, *newRelease)
	}
	checkContracts(t, func(commit string) bool { return commit != firstRelease })
}

func checkContracts(t *testing.T, wanted func(commit string) bool) {
	files, err := filepath.Glob(filepath.Join(releaseData, "*", contractName))
	check(t, err)
	released := map[string][]string{} // by commit
	for _, file := range files {
		text, err := os.ReadFile(file)
		check(t, err)
		if commit := filepath.Base(filepath.Dir(file)); wanted(commit) {
			released[commit] = strings.Split(strings.TrimSpace(string(text)), "\n")
		}
	}
	if len(released) == 0 {
		t.Fatalf("%s has no such contract", releaseData)
	}
	t.Run("new", func(t *testing.T) {
		t.Parallel()
		got := callEverything(t, program, program)
		for commit, facts := range released {
			for _, fact := range got.lacks(facts) {
				if !strings.HasPrefix(fact, "http ") { // it may use others
					t.Errorf("%s had: %s", commit, fact)
				}
			}
		}
	})
	for _, commit := range slices.Sorted(maps.Keys(released))[:testkit.Cases(0, len(released))] {
		facts := released[commit]
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			for _, fact := range callEverything(t, program, releasedProgram(t, commit)).lacks(facts) {
				t.Errorf("its program misses: %s", fact)
			}
		})
	}
}

// recordContract writes the contract of a release: what its own program sees each time.
func recordContract(t *testing.T, commit string) {
	binary := releasedProgram(t, commit)
	var mu sync.Mutex
	seen := map[string]int{}
	t.Run("record", func(t *testing.T) {
		for range recordings {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				u := callEverything(t, binary, binary)
				if list := withoutChecked(commit, u.uncalled()); len(list) > 0 {
					t.Errorf("this test or the checker of the release has to cover these, too: %q", list)
				}
				mu.Lock()
				defer mu.Unlock()
				for _, fact := range u.list() {
					seen[fact]++
				}
			})
		}
	})
	var always []string
	for fact, times := range seen {
		if times == recordings {
			always = append(always, fact)
		} else {
			t.Logf("left out, there only %d times: %s", times, fact)
		}
	}
	slices.Sort(always)
	dir := filepath.Join(releaseData, commit)
	check(t, os.MkdirAll(dir, 0o755))
	check(t, os.WriteFile(filepath.Join(dir, contractName), []byte(strings.Join(always, "\n")+"\n"), 0o644))
}

// withoutChecked removes the commands whose flags and routes the checker of a release has recorded.
func withoutChecked(commit string, commands []string) []string {
	recorded, _ := os.ReadFile(filepath.Join(releaseData, commit, checkerFolder, "commands.txt")) // a release need not have one
	lines := strings.Split(string(recorded), "\n")
	return slices.DeleteFunc(commands, func(command string) bool { return slices.Contains(lines, "scstore "+command) })
}

// callEverything calls every command of a program at hosts that run another one.
func callEverything(t *testing.T, server, client string, tooNew ...string) *user {
	m := newMachine(t, "programs")
	c := found(t, m, m.install(t, server, "scstore"), "a1", "b1", "c1")
	u := &user{contract: newContract(), binary: client, tooNew: tooNew, doors: map[string]string{}, called: map[string]bool{}}
	u.commands(t, client)
	for _, host := range c.names {
		u.door(t, host, filepath.Join(c.folder(host), "api.sock"))
	}
	c.user = u
	c.fill(t)
	c.place(t)
	c.useImages(t, server == program)
	c.askEverything(t)
	c.useMachines(t)
	c.fail(t)
	c.loseHost(t)
	return u
}

// uncalled returns the commands that were not called, besides groups and those of notCalled.
func (u *user) uncalled() (list []string) {
	facts := u.list()
	for _, fact := range facts {
		command, ok := strings.CutPrefix(fact, "command ")
		first, _, _ := strings.Cut(command, " ")
		isGroup := slices.ContainsFunc(facts, func(f string) bool { return strings.HasPrefix(f, fact+" ") })
		if ok && !u.called[command] && !isGroup && !slices.Contains(notCalled, first) {
			list = append(list, command)
		}
	}
	return list
}

// useImages imports, renames and removes an image. Some fields of the answers exist only once another host has a copy, so
// it waits for those unless the hosts run an earlier release, which may lack them.
func (c *testCluster) useImages(t testing.TB, awaitCopy bool) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out")
	c.run(t, "a1", "image", "ls")
	c.run(t, "a1", "image", "info", "images/base")
	c.run(t, "a1", "image", "export", "images/base", out)
	c.run(t, "a1", "image", "import", out, "second")
	if awaitCopy {
		testkit.Eventually(t, "a1 knows of another host's copy of the image", func() bool {
			where := ask[api.Volume](t, c.hosts["a1"], "image", "info", "second").Where
			return where != nil &&
				slices.ContainsFunc(where.Copies, func(each api.CopyInfo) bool { return each.Received != nil }) &&
				slices.ContainsFunc(where.Kept, func(each api.KeptFor) bool { return each.Host != "" })
		})
	}
	c.run(t, "a1", "image", "mv", "second", "third")
	c.run(t, "a1", "image", "rm", "third", "--dry-run")
	c.run(t, "a1", "image", "rm", "third")
}

// askEverything calls the commands that only ask, or change little.
func (c *testCluster) askEverything(t testing.TB) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out")
	for _, line := range []string{
		"version", "status", "status|--wait", "doctor", "gc", "site|ls", "host|ls", "host|token|ls",
		"volume|ls", "volume|info|prod/db", "volume|info|prod/web", "volume|diff|prod/db@monday|prod/db@tuesday",
		"volume|export|prod/db@monday|" + out + "1", "volume|export|prod/db@tuesday|" + out + "1|--since|prod/db@monday",
		"volume|rollback|prod/db@tuesday|--dry-run", "volume|rm|new/name|--dry-run", "volume|move|prod/db|--to|b|--wait-complete", "volume|move|prod/db|--to|a/a1",
		"placement|get|prod/db", "nbd|ls", "nbd|url|prod/db", "nbd|url|prod/db|--qemu",
		"net|ls", "net|info|blue", "net|flows", "net|qemu|blue|db", "net|unexpose|18080", "net|detach|blue|web1",
		"net|create|red|--subnet|10.22.0.0/24|--overlay|kernel", "net|rm|red",
	} {
		c.run(t, "a1", strings.Split(line, "|")...)
	}
	c.run(t, "a1", "host", "token", "--site", "gone")
	for _, listed := range decoded[struct{ Tokens []api.JoinToken }](t, c.run(t, "a1", "host", "token", "ls")).Tokens {
		if listed.Site == "gone" {
			c.run(t, "a1", "host", "token", "rm", listed.ID)
		}
	}
	c.run(t, "a1", "site", "rm", "gone")
	for _, name := range []string{"owner", "head", "placement", "residency"} {
		c.m.run(t, "getfattr", "-n", "user.scstore."+name, releaseMount+"/files/text")
		c.user.add("attribute user.scstore.%s", name)
	}
	c.run(t, "a1", "umount", releaseMount)
}

// useMachines runs a virtual machine, and moves it.
func (c *testCluster) useMachines(t testing.TB) {
	t.Helper()
	for _, line := range []string{
		"vm|create|small|--image|images/base|--memory|32M", "vm|start|small", "vm|ls", "vm|info|small", "vm|console|small",
		"vm|migrate|small|--to|b|--dry-run", "vm|migrate|small|--to|b", "vm|info|small|--history",
		"vm|evacuate|--site|b|--to|a", "vm|stop|small|--force", "vm|rm|small|--dry-run", "vm|rm|small",
	} {
		c.run(t, "a1", strings.Split(line, "|")...)
	}
}

// fail calls commands that must fail.
func (c *testCluster) fail(t testing.TB) {
	t.Helper()
	for _, line := range []string{
		"volume|info|nobody", "volume|create|prod/db|--size|1M", "volume|create|x|--size|much", "volume|create", "volume|unknown", "volume|create|x|--unknown",
		"image|rm|images/base", "volume|resize|prod/db|--size|1M", "volume|move|prod/db|--to|nowhere", "vm|start|nobody", "net|info|nobody", "host|remove|nobody",
	} {
		c.user.fails(t, "a1", strings.Split(line, "|")...)
	}
}

// loseHost ends a host, lets another one take over its volume, and removes it.
func (c *testCluster) loseHost(t testing.TB) {
	t.Helper()
	c.run(t, "a1", "placement", "set", "grown", "--replicas", "a,c")
	c.waitCopy(t, "grown", "a1")
	check(t, c.hosts["c1"].Kill())
	c.run(t, "a1", "volume", "promote", "grown", "--to", "a", "--dry-run")
	c.run(t, "a1", "volume", "promote", "grown", "--to", "a")
	c.run(t, "a1", "host", "remove", "c1", "--force", "--dry-run")
	c.run(t, "a1", "host", "remove", "c1", "--force")
	c.user.metrics(t, "a1")

	entries, err := os.ReadDir(c.folder("a1"))
	check(t, err)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), ".sock") {
			c.user.add("file %s %s", e.Name(), e.Type())
		}
	}
	check(t, c.hosts["b1"].Stop())
	c.user.binary = c.program // an earlier release cannot open a folder with a trash
	c.run(t, "a1", "doctor", "--dir", c.folder("b1"))
}
