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
	exampleLine  = regexp.MustCompile(`^ {4}(?:\$ |(\w+)# )?((?:scstore|curl|ip|cp|truncate) .*)`)
)

// step is a command of a guide.
type step struct {
	site, command string
	refused       bool // the guide says that it fails
}

// firstExample returns the commands of the first block that begins with one. It skips the other lines.
func firstExample(page string) (steps []step) {
	for _, block := range exampleBlock.FindAllStringSubmatch(page, -1) {
		if !exampleLine.MatchString(block[1]) {
			continue
		}
		for line := range strings.Lines(block[1]) {
			if m := exampleLine.FindStringSubmatch(line); m != nil {
				steps = append(steps, step{site: m[1], command: m[2], refused: strings.Contains(line, "# fails")})
			}
		}
		break
	}
	return steps
}

const (
	needsVolume = "scstore volume create prod/web1 --size 1M"
	needsImage  = "scstore image import disk.raw images/debian-12"
	needsVM     = needsImage + " && scstore vm create web1 --image images/debian-12 --memory 64M"
	needsKey    = `mkdir .ssh && ssh-keygen -q -t ed25519 -N "" -f .ssh/id_ed25519`
)

// guideNeeds has what a guide takes for granted.
var guideNeeds = map[string]string{
	"backup.md":      needsVolume,
	"history.md":     needsVolume,
	"replication.md": needsVolume,
	"failover.md":    needsImage,
	"files.md":       "mkdir scs && cp disk.raw debian-12.raw",
	"migration.md":   needsVM + " && scstore vm start web1",
	"scheduler.md":   needsVM,
	"networks.md":    needsImage + ` && ln -s "$(command -v busybox)" ping`,
	"openstack.md":   "scstore net create default --subnet 10.30.0.0/24 --gateway",
	"tour.md":        needsKey,
	"vms.md":         needsKey,
}

// laterExamples names the sections whose first example runs after the guide's.
var laterExamples = map[string][]string{
	"networks.md": {"Containers and namespaces"},
	"tour.md":     {"Undo a change"},
	"volumes.md":  {"Remove an image that has clones"},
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
		for _, heading := range laterExamples[name] {
			_, rest, found := strings.Cut(string(page), "## "+heading)
			if !found {
				t.Fatalf("%s has no section %q", name, heading)
			}
			steps = append(steps, firstExample(rest)...)
		}
		t.Run(name, func(t *testing.T) {
			g := openGuide(t, strings.HasPrefix(steps[0].command, "scstore setup"))
			g.run(step{command: `for f in debian-12 debian-12-generic-amd64; do qemu-img convert -O qcow2 disk.raw $f.qcow2; done`})
			g.run(step{command: guideNeeds[name]})
			for _, s := range steps {
				if strings.HasPrefix(s.command, "scstore setup") {
					g.setup(s.command)
				} else {
					g.run(s)
				}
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
	}
	return g
}

// setup runs a command of scstore setup with its own settings, and starts the host as the service would.
func (g *guide) setup(command string) {
	g.t.Helper()
	g.store = filepath.Join(g.home, "store")
	check(g.t, os.WriteFile(filepath.Join(g.home, "scstore.yaml"), []byte("dir: "+g.store+"\nlisten: :7401\n"), 0o600))
	g.run(step{command: strings.Replace(command, "setup", "setup --config scstore.yaml --no-start", 1)})
	g.t.Cleanup(func() { check(g.t, e2e.KillMachines(g.home)) })
	g.run(step{command: "scstore serve --config scstore.yaml"})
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
	script := strings.NewReplacer("/var/lib/scstore", store, "/backup", g.home, "/mnt", g.home).Replace(s.command)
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
