package e2e_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/internal/testkit"
)

var (
	exampleBlock = regexp.MustCompile(`\n\n((?: {4}.*\n)+)`)
	exampleLine  = regexp.MustCompile(`^ {4}(?:\$ |(\w+)# )?((?:scstore|curl|ip) .*)`)
)

// step is a command of a guide.
type step struct {
	site, command string
	refused       bool // the guide shows its hint
}

// firstExample returns the commands of the first block that begins with one. Its other lines are output.
func firstExample(page string) (steps []step) {
	for _, block := range exampleBlock.FindAllStringSubmatch(page, -1) {
		if !exampleLine.MatchString(block[1]) {
			continue
		}
		for line := range strings.Lines(block[1]) {
			if m := exampleLine.FindStringSubmatch(line); m != nil {
				steps = append(steps, step{site: m[1], command: strings.TrimSuffix(m[2], " &")})
			} else if strings.HasPrefix(line, "    hint: ") {
				steps[len(steps)-1].refused = true
			}
		}
		break
	}
	return steps
}

// guideNeeds has what a guide takes for granted.
var guideNeeds = map[string]string{
	"backup.md":    "scstore volume create prod/web1 --size 1M",
	"history.md":   "scstore volume create prod/web1 --size 1M",
	"failover.md":  "scstore image import disk.raw images/debian-12",
	"scheduler.md": "scstore image import disk.raw boot && scstore vm create web1 --image boot",
	"networks.md":  `ln -s "$(command -v busybox)" ping`,
	"sites.md":     "ip address add 192.0.2.10/32 dev lo",
	"openstack.md": "scstore net create default --subnet 10.30.0.0/24 --gateway",
	"vms.md":       `mkdir .ssh && ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519`,
}

// endless has the commands that run until they are interrupted, and what they print when they work.
var endless = map[string]string{"scstore serve": "scstore: ready", " ping ": "bytes from", "vm console": "Ctrl+]"}

// The guides' commands run as they are written, but for their folders.
//
//test:slow
func TestGuides_FirstExamplesRun(t *testing.T) {
	pages, _ := filepath.Glob("../docs/*.md")
	for _, path := range pages {
		page, err := os.ReadFile(path)
		check(t, err)
		name, steps := filepath.Base(path), firstExample(string(page))
		// These two change the machine, so TestPackage_TwoSites and startLibvirts run their commands in namespaces.
		if steps == nil || name == "install.md" || name == "libvirt.md" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			g := openGuide(t, strings.HasPrefix(steps[0].command, "scstore serve"))
			g.run(step{command: `for f in debian-12 debian-12-generic-amd64; do qemu-img convert -O qcow2 disk.raw $f.qcow2; done`})
			g.run(step{command: guideNeeds[name]})
			for _, s := range steps {
				g.run(s)
			}
		})
	}
}

// guide is the world of a guide: three sites, and a home folder.
type guide struct {
	t     *testing.T
	sites *e2e.Sites
	home  string
	store string // stands for /var/lib/scstore
}

func openGuide(t *testing.T, ownHost bool) *guide {
	t.Helper()
	o := e2e.SitesOptions{Binary: program, Names: []string{"ams", "fra", "waw"}, Flags: []string{"--openstack", ":5000"}}
	g := &guide{t: t, sites: openSites(t, o), home: t.TempDir()}
	t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(g.sites.Folder("ams")))) })
	check(t, os.WriteFile(filepath.Join(g.home, "disk.raw"), bootSector(), 0o600))
	check(t, os.Symlink(program, filepath.Join(g.home, "scstore")))
	if g.store = g.sites.Folder("ams"); ownHost {
		check(t, g.sites.Stop("ams")) // for its ports
		g.store = filepath.Join(g.home, "store")
	}
	return g
}

func (g *guide) run(s step) {
	t := g.t
	t.Helper()
	site, store := "ams", g.store
	if s.site != "" {
		site, store = s.site, g.sites.Folder(s.site)
	}
	if m := regexp.MustCompile(`ip netns add (\w+)`).FindStringSubmatch(s.command); m != nil {
		if _, err := os.Stat("/run/netns/" + m[1]); err == nil {
			t.Fatalf("this machine has a network namespace %s already", m[1])
		}
		t.Cleanup(func() { check(t, exec.Command("ip", "netns", "delete", m[1]).Run()) })
	}
	output, err := os.CreateTemp(g.home, "output")
	check(t, err)
	defer output.Close()
	said := func() string { text, _ := os.ReadFile(output.Name()); return string(text) }
	script := strings.NewReplacer("/var/lib/scstore", store, "/backup", g.home).Replace(s.command)
	cmd := g.sites.Command(context.WithoutCancel(t.Context()), site, "sh", "-ec", script)
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = g.home, strings.NewReader("correct horse battery\n"), output, output
	cmd.Env = append(os.Environ(), "HOME="+g.home, "PATH="+g.home+":"+os.Getenv("PATH"), "SCSTORE_API=unix:"+filepath.Join(store, "api.sock"))
	for command, sign := range endless {
		if strings.Contains(script, command) {
			cmd.Args[2] = "exec " + script
			check(t, cmd.Start())
			t.Cleanup(func() { _, _ = cmd.Process.Signal(syscall.SIGTERM), cmd.Wait() })
			testkit.Eventually(t, s.command+" prints "+sign, func() bool { return strings.Contains(said(), sign) })
			return
		}
	}
	if err := cmd.Run(); (err != nil) != s.refused {
		t.Fatalf("%s: %v\n%s", s.command, err, said())
	}
}
