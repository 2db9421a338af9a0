//go:build soak

package e2e_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/safeguard/safeguardtest"
	"scstore/internal/testkit"
	"scstore/internal/testkit/evidence"
)

var (
	monthFor = flag.Duration("month.for", 2*time.Hour, "how long TestMonth_InTheLife takes random steps")
	monthOut = flag.String("month.out", "", "folder for the measurements of TestMonth_InTheLife and their plot")
)

const (
	upgradedRelease = "46449f0" // with which the cluster begins
	// elder is the host that is not restarted after its upgrade, so that whatever it leaks adds up.
	elder = "a1"
	// healPatience is how long a cluster may need to become healthy. It is longer than the history that a full disk may shorten.
	healPatience = 6 * time.Minute
	historyKeep  = "4m"
)

// A cluster of three sites and four hosts with small disks begins with release 0.5, is upgraded host by host, and then meets everyday
// commands and faults at random. Nobody repairs anything. Clients write and verify all the time: those of TestVerdict_IsWhatHappens by NBD
// and through mounts, and testdata/scribe in a VM of scstore and in a domain of libvirt.
//
// After each step the cluster has to become healthy. In the end everything is purged, and the hosts must not use more than they do
// after a restart. The seed fixes the order of the steps, but not their timing, nor how many of them fit.
func TestMonth_InTheLife(t *testing.T) {
	m := startMonth(t)
	m.upgrade()
	m.isUpgraded = true
	m.setDefault(api.Placement{
		Sites: []string{"a", "b"}, LocalCopies: 2, Mode: "async", Failover: "auto", DegradeAfterMs: 5000, LeaseMs: 16_000,
	})
	for end := time.Now().Add(*monthFor); time.Now().Before(end); {
		m.stage++
		kind := m.takeStep()
		m.settle()
		m.compareProtections(kind)
		m.gauges.sample()
	}
	m.doEachChore()
	m.gauges.expectFlat()
	m.purge()
	m.idle()
	m.gauges.expectAsAfterARestart()
}

// month is the cluster of the test. Only the test's goroutine changes it.
type month struct {
	*trial
	dice    *rand.Rand
	libvirt *libvirts
	guests  *scribes
	journal *hostJournal
	gauges  *gauges
	// surveys has the protections in each folder of wards after the previous step.
	surveys    map[string]safeguardtest.Survey
	isUpgraded bool
}

func startMonth(t *testing.T) *month {
	t.Helper()
	seed, dir := testkit.Seed(t), openFolder(t)
	w := &trial{
		t: t, ctx: t.Context(), plan: trialPlan{Seed: seed}, record: evidence.Of(t), tally: &tally{}, begun: time.Now(), askAt: elder,
		dir: dir, hosts: []string{"a1", "b1", "c1", "a2"}, clients: map[string]*api.Client{}, mounts: map[string]string{},
	}
	m := &month{trial: w, dice: rand.New(rand.NewPCG(seed, 1)), journal: &hostJournal{trial: w}}
	m.surveys = map[string]safeguardtest.Survey{}
	t.Cleanup(func() { t.Log(w.tally) })
	for _, host := range w.hosts {
		disk := sub(t, dir, "disk-"+host)
		mountSmallDisk(t, "2G", disk)
		tool(t, "mount", "--bind", sub(t, disk, "store"), sub(t, dir, host))
		t.Cleanup(func() { unmountLazily(t, filepath.Join(dir, host)) })
		m.install(host, releasedProgram(t, upgradedRelease))
	}
	m.libvirt = newMachines(t, dir, w.hosts[:2], "")
	m.startHosts()
	m.gauges = newGauges(m)
	m.libvirt.s = w.sites
	m.libvirt.setUp(m.programOf)
	m.populate()
	return m
}

func unmountLazily(t *testing.T, dir string) {
	t.Helper()
	_, err := e2e.Output(context.WithoutCancel(t.Context()), "umount", "--lazy", dir)
	check(t, err)
}

// programOf returns the path at which a host's machine has scstore.
func (m *month) programOf(host string) string { return filepath.Join(m.dir, "bin-"+host, "scstore") }

// install replaces the program of a host as a package does, so that a running process keeps its own.
func (m *month) install(host, binary string) {
	tool(m.t, "install", "-D", binary, m.programOf(host))
}

func (m *month) startHosts() {
	t, wrapper := m.t, filepath.Join(m.dir, "scstore")
	script := fmt.Sprintf("#!/bin/sh\nexec ${MACHINE:+nsenter -m -u -t $MACHINE} ${PROGRAM:-%s} \"$@\"\n", program)
	check(t, testkit.WriteProgram(wrapper, []byte(script)))
	t.Cleanup(func() { // after the hosts have ended, so that nothing waits for a frozen one
		m.writers.Wait()
		check(t, e2e.KillMachines(m.dir))
		m.endMounts()
	})
	m.sites = openSites(t, e2e.SitesOptions{
		Binary: wrapper, Dir: m.dir, Names: m.hosts, RTT: 10 * time.Millisecond, SiteOf: siteOf,
		Env: func(host string) []string { // debug lines of hours would fill the disk, and a support bundle has the latest
			return []string{"MACHINE=" + m.libvirt.holders[host], "PROGRAM=" + m.programOf(host), "SCSTORE_LOG_LEVEL=info"}
		},
	})
	for _, host := range m.hosts {
		m.clients[host] = m.sites.Client(host)
		t.Cleanup(m.clients[host].Close)
	}
	t.Cleanup(m.explain)
	m.awaitVoters(elder)
}

// endMounts removes the mounts that killed hosts have left to their keepers.
func (m *month) endMounts() {
	for host := range m.mounts {
		argv := []string{"umount", "--lazy", filepath.Join(m.dir, host+"-mount")}
		if holder := m.libvirt.holders[host]; holder != "" {
			argv = append([]string{"nsenter", "-m", "-t", holder}, argv...)
		}
		_, _ = e2e.Output(context.WithoutCancel(m.ctx), argv...) // the test may have unmounted it
	}
}

// do runs a command that has to succeed. No argument may contain a space.
func (m *month) do(host, format string, args ...any) string {
	m.t.Helper()
	return at(m.t, m.sites, host, strings.Fields(fmt.Sprintf(format, args...))...)
}

func (m *month) target() string { return filepath.Join(m.dir, "backups") }

// populate sets the policies, and starts all clients.
func (m *month) populate() {
	m.do(elder, "placement set / --copies 2")
	m.do(elder, "history set / --keep %s --max-size 64M", historyKeep)
	m.do(elder, "backup target add nas %s --key-file %s/backup.key", m.target(), m.dir)
	m.do(elder, "backup set / --to nas --keep 5m --every 30s")
	m.setDefault(m.somePlacement())
	for i, host := range []string{"a1", "b1", "c1", "a1", "b1"} {
		p := wardPlan{Name: fmt.Sprint(inheriting, "v", i), Host: host, VM: i == 0}
		if i%2 == 1 {
			p.Name, p.Placement = fmt.Sprint("own/v", i), new(m.somePlacement())
		}
		m.draft(p)
	}
	m.all(m.create)
	m.guests = startScribes(m)
	m.work(0)
}

// somePlacement draws a placement whose times are long enough for two cores that also emulate two guests.
func (m *month) somePlacement() api.Placement {
	p := (&drawer{roster: m.roster, dice: m.dice, isEarlier: !m.isUpgraded}).somePlacement("")
	p.DegradeAfterMs, p.LeaseMs, p.MaxLossMs = min(5*p.DegradeAfterMs, patientMs), 4*p.LeaseMs, 4*p.MaxLossMs
	return p
}

// upgrade upgrades the hosts in a random order, with steps in between. Then it mounts them.
func (m *month) upgrade() {
	for _, i := range m.dice.Perm(len(m.hosts)) {
		for _, kind := range []string{"snapshot", "move"} {
			m.stage++
			m.wardStep(kind)
		}
		host := m.hosts[i]
		m.disturbed("upgrade "+host, func() {
			m.install(host, program)
			m.restartHost(host, m.sites.Stop, 0)
		})
	}
	for host := range m.libvirt.holders { // as the upgrade notes say
		m.libvirt.must(m.libvirt.in(host, m.programOf(host), "--host", "unix:"+m.sites.Folder(host)+"/api.sock", "libvirt", "setup"))
	}
	for _, host := range m.hosts {
		dir := sub(m.t, m.dir, host+"-mount")
		m.do(host, "mount %s", dir)
		m.mounts[host] = dir
		if holder := m.libvirt.holders[host]; holder != "" {
			m.mounts[host] = filepath.Join("/proc", holder, "root", dir)
		}
	}
	m.wards[2].mounted, m.wards[3].mounted = true, true
	m.settle()
}

func (m *month) someHost() string { return m.hosts[m.dice.IntN(len(m.hosts))] }

// takeStep takes one random step, and returns its kind.
func (m *month) takeStep() (kind string) {
	switch n := m.dice.IntN(10); {
	case n < 3:
		kinds := []string{"move", "move", "snapshot", "rollback", "look back", "undelete", "set default", "place"}
		kind = kinds[m.dice.IntN(len(kinds))]
		m.wardStep(kind)
	case n < 6:
		check(m.t, m.startChore(m.someChore())())
	case n < 7:
		m.guests.step()
	default:
		kind = "fault"
		m.inflict()
	}
	return kind
}

// compareProtections checks that a step has cost the wards no protection, and then that refusals change nothing. Only a fault may
// cost restore points, because it may fill a disk or lose an owner's last writes.
func (m *month) compareProtections(kind string) {
	for _, folder := range []string{inheriting, "own/"} {
		before, now := m.surveys[folder], safeguardtest.AwaitForce(m.t, m.clients[elder], folder)
		for _, weakened := range before.UntoldIn(now) {
			if weakened.Aspect != safeguardtest.Placement || kind != "place" && kind != "set default" {
				m.t.Errorf("no event tells of %s", weakened)
			}
		}
		if lost := before.LostIn(now); len(lost) > 0 && kind != "fault" {
			m.t.Errorf("the step has cost %q", lost)
		}
		m.refuseAll(now)
		m.surveys[folder] = safeguardtest.Await(m.t, m.clients[elder], folder)
		if changes := now.ChangedIn(m.surveys[folder]); len(changes) > 0 {
			m.t.Errorf("refusals have changed something: %q", changes)
		}
	}
}

// refuseAll gives each volume of a survey commands that cannot succeed.
func (m *month) refuseAll(s safeguardtest.Survey) {
	for _, v := range s.Volumes {
		for _, format := range []string{"volume mv %[1]s %[1]s/inside", "volume rollback %s@missing", "vm attach missing %s"} {
			command := fmt.Sprintf(format, v.Name)
			if _, err := m.sites.Run(m.ctx, m.hosts[m.stage%uint64(len(m.hosts))], strings.Fields(command)...); err == nil {
				m.t.Errorf("%s has succeeded", command)
			}
		}
	}
}

// wardStep takes a step of TestVerdict_IsWhatHappens. In a healthy cluster its command has to succeed.
func (m *month) wardStep(kind string) {
	v := m.wards[m.dice.IntN(len(m.wards))]
	s := stepPlan{Kind: kind, AskAt: m.someHost(), Ward: v.name, Time: time.Second, Placement: new(m.somePlacement())}
	switch kind {
	case "move":
		s.Host = m.someHost()
	case "look back": // the step of that name would give the ward a policy of its own
		m.work(s.Time)
		m.expectPoints(v, v.host)
		return
	case "snapshot", "undelete":
		m.removeSnapshots(v)
	}
	m.step(s)
	for _, command := range []string{"move", "snapshot", "rollback", "remove and undelete"} {
		if m.tally.count("step: "+command+", failed") > 0 {
			m.t.Fatalf("the command to %s has failed in a healthy cluster", command)
		}
	}
}

// removeSnapshots removes the snapshots of a ward, and the branches that takeovers have left.
func (m *month) removeSnapshots(v *ward) {
	v.snapshot = ""
	for _, disk := range v.disks {
		m.removeParts(disk)
	}
}

func (m *month) removeParts(volume string) {
	info, err := m.clients[elder].Get(m.ctx, api.KindVolume, volume)
	check(m.t, err)
	for _, name := range info.Where.Branches {
		m.do(elder, "volume rm %s", name)
	}
	for _, snapshot := range info.Snapshots {
		m.do(elder, "volume rm %s@%s", volume, snapshot.Name)
	}
}

// settle waits until the cluster is healthy, and checks all clients and the logs.
func (m *month) settle() {
	m.all(func(v *ward) error { return m.inspect(v, true) })
	m.guests.verify()
	m.awaitHealth("history-short") // it ends only when the history has grown again
	m.journal.review()
}

// awaitHealth waits until no host has a problem, apart from some kinds.
func (m *month) awaitHealth(except ...string) {
	var err error
	begun := time.Now()
	healthy := testkit.Wait{Limit: healPatience, Every: time.Second}.Holds(func() bool {
		err = nil
		for _, host := range m.hosts {
			err = errors.Join(err, m.problemAt(host, except))
		}
		return err == nil
	})
	if !healthy {
		m.t.Fatalf("the cluster is not healthy after %v: %v", healPatience, err)
	}
	m.note("healthy after %v", time.Since(begun).Round(time.Second))
}

func (m *month) problemAt(host string, except []string) error {
	ctx, cancel := context.WithTimeout(m.ctx, sitesPatience)
	defer cancel()
	status, err := m.clients[host].Status(ctx)
	for _, alert := range status.Alerts {
		if !slices.Contains(except, alert.Code) {
			return fmt.Errorf("host %s says: %s: %w", host, alert.Message, scstore.ErrBusy)
		}
	}
	safety, failed := m.clients[host].Safety(ctx)
	if safety.DownCount+safety.ShortfallCount > 0 {
		return fmt.Errorf("host %s says: %+v: %w", host, safety, scstore.ErrBusy)
	}
	return errors.Join(err, failed)
}

// purge ends all clients, and removes all that the test has created.
func (m *month) purge() {
	m.awaitHealth()
	m.all(func(v *ward) error { return m.inspect(v, false) })
	m.guests.end()
	m.do(elder, "backup verify")
	m.do(elder, "backup unset /")
	m.do(elder, "history unset /")
	m.removeAll("")
	m.removeLeftovers()
	for _, host := range m.hosts {
		m.do(host, "umount %s", filepath.Join(m.dir, host+"-mount"))
	}
	m.mounts = nil
}

// removeLeftovers removes the networks and accounts of chores that a fault has ended.
func (m *month) removeLeftovers() {
	for _, kind := range []string{"net", "user", "project"} {
		for _, name := range choreID.FindAllString(m.do(elder, "%s ls", kind), -1) {
			m.do(elder, "%s rm %s", kind, name)
		}
	}
}

// removeAll removes the VMs, volumes and images below a folder for good, also from the trash. Clones go before their bases.
func (m *month) removeAll(folder string) {
	check(m.t, m.until("all below "+folder+" is removed", func(ctx context.Context) error {
		commands, err := m.removals(ctx, folder)
		for _, command := range commands {
			_, failed := m.sites.Run(ctx, elder, command...)
			err = errors.Join(err, failed, scstore.ErrBusy) // the next attempt sees whether anything is left
		}
		return err
	}))
}

// removals returns a command for each thing below a folder.
func (m *month) removals(ctx context.Context, folder string) (commands [][]string, err error) {
	add := func(name string, command ...string) {
		if strings.HasPrefix(name, folder) {
			commands = append(commands, append(command, name))
		}
	}
	c := m.clients[elder]
	vms, vmsErr := c.VMs(ctx)
	for _, vm := range vms {
		add(vm.Name, "vm", "rm", "--force", "--purge")
	}
	volumes, volumesErr := c.List(ctx, api.KindVolume)
	for _, v := range volumes {
		if !strings.HasPrefix(v.Name, folder) {
			continue // the details of a volume cost a request to each of its hosts
		}
		info, _ := c.Get(ctx, api.KindVolume, v.Name) // its VM may have taken it along
		for _, snapshot := range info.Snapshots {
			add(v.Name+"@"+snapshot.Name, "volume", "rm")
		}
		for _, branch := range cmp.Or(info.Where, &api.Where{}).Branches {
			add(branch, "volume", "rm")
		}
		add(v.Name, "volume", "rm", "--purge")
	}
	trash, trashErr := c.ListRemoved(ctx)
	for _, removed := range trash {
		add(removed.Name, "trash", "rm", "--"+string(removed.Kind))
	}
	images, imagesErr := c.List(ctx, api.KindImage)
	for _, image := range images {
		add(image.Name, "image", "rm")
	}
	return commands, errors.Join(vmsErr, volumesErr, trashErr, imagesErr)
}

// idle leaves the empty cluster alone, for longer than any lease or loan lasts. It must log no warning.
func (m *month) idle() {
	const patience = 150 * time.Second
	m.awaitHealth()
	m.journal.review()
	m.journal.strict = true
	time.Sleep(patience)
	for _, host := range m.hosts {
		m.do(host, "gc")
		if out := m.do(host, "doctor"); !testkit.NoFindings(out) {
			m.t.Errorf("doctor at %s says:\n%s", host, out)
		}
	}
	m.journal.review()
	check(m.t, os.RemoveAll(m.target()))
}
