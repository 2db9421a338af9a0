//go:build soak

package e2e_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

const libvirtRTT = 80 * time.Millisecond

func TestLibvirt_GuestMigratesThereAndBack(t *testing.T) {
	l := startLibvirts(t, libvirtRTT, 0, "")
	disks := l.create()
	at(t, l.s, "a", "net", "create", "blue", "--subnet", "10.20.0.0/24")
	at(t, l.s, "a", "net", "attach", "blue", "web", "--disk", "system", "--ip", scribeAddress)
	at(t, l.s, "c", "net", "attach", "blue", "client")
	l.define(disks + at(t, l.s, "a", "net", "qemu", "blue", "web", "--libvirt"))
	l.start("a")
	conn, err := l.s.Dial(t.Context(), "c", "tcp", scribeAddress+":7000")
	check(t, err)
	defer func() { _ = conn.Close() }()
	echoes := func() { // on one connection throughout
		t.Helper()
		want := strings.Repeat("x", 20*kib) + "\n"
		check(t, conn.SetDeadline(time.Now().Add(sitesPatience)))
		fmt.Fprint(conn, want)
		if got, err := bufio.NewReader(conn).ReadString('\n'); got != want {
			t.Fatalf("the guest's port returns %d of %d bytes: %v", len(got), len(want), err)
		}
	}
	for i, site := 0, "a"; i < 20; i++ {
		var flags []string
		switch i {
		case 4:
			at(t, l.s, site, "placement", "set", "system", "--replicas", "a,b", "--mode", "async")
		case 8:
			l.tell(site, "read")
		case 10:
			l.tell(site, "write")
			at(t, l.s, site, "placement", "set", "data", "--replicas", "a,b", "--mode", "sync")
		case 14, 15:
			flags = []string{"--p2p", "--persistent"}
		}
		begun := time.Now()
		l.must(l.migrate(site, flags...))
		took := time.Since(begun)
		site = opposite(site)
		l.works(site, "system", "data")
		echoes()
		t.Logf("migration %d: %v, the longest request %v", i, took, l.tell(site, "report"))
	}
	l.restart("a")
	l.works("a")
	echoes()
	l.must(l.virsh("a", "destroy", "web"))
	if links := l.must(l.in("a", "ip", "link")); strings.Contains(links, ": scs") {
		t.Errorf("devices are left:\n%s", links)
	}
	l.start("b")
}

// QEMU runs as root here, because post-copy would otherwise need vm.unprivileged_userfaultfd for the whole machine.
func TestLibvirt_PostCopy(t *testing.T) {
	l := startLibvirts(t, libvirtRTT, 0, "root")
	l.define(l.create())
	l.start("a")
	for _, site := range libvirtSites {
		ended := make(chan error, 1)
		go func() {
			_, err := l.migrate(site, "--postcopy", "--bandwidth", "1", "--postcopy-bandwidth", "5")
			ended <- err
		}()
		testkit.Eventually(t, "memory is sent", func() bool { return l.sends(site) })
		l.must(l.virsh(site, "migrate-postcopy", "web"))
		check(t, <-ended)
		l.works(opposite(site), "system", "data")
		if job := l.must(l.virsh(site, "domjobinfo", "--completed", "--rawstats", "web")); !regexp.MustCompile(`memory_postcopy_requests: *[1-9]`).MatchString(job) {
			t.Errorf("no page was fetched after the switch:\n%s", job)
		}
	}
	l.must(l.virsh("a", "destroy", "web"))
	l.start("b")
}

func TestLibvirt_OneGuestThroughRestartsAndATakeover(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	l.define(l.create())
	refused := func(site string) {
		t.Helper()
		if _, err := l.virsh(site, "start", "web"); err == nil || !strings.Contains(err.Error(), `by libvirt domain "web"`) {
			t.Fatalf("a second start: got %v, want a refusal that names the guest", err)
		}
	}
	l.start("b")
	refused("a")
	l.must(l.migrate("b", "--offline", "--persistent"))
	refused("a")
	if said := at(t, l.s, "b", "doctor"); strings.Contains(said, "libvirt:") {
		t.Errorf("doctor says: %s", said)
	}

	check(t, l.s.Stop("b"))
	l.kill("b", "run/libvirtd.pid")
	testkit.Eventually(t, "libvirt has ended", func() bool { _, err := l.virsh("b", "list"); return err != nil })
	l.startDaemon("b") // calls the hook while scstore is away
	check(t, l.s.Start(t.Context(), "b"))
	l.works("b")

	at(t, l.s, "b", "volume", "snapshot", "system@old")
	l.tell("b", "idle")
	l.must(l.virsh("b", "suspend", "web")) // so QEMU does not connect again
	l.restart("b")
	refused("a")
	if _, err := l.s.Run(t.Context(), "a", "volume", "rollback", "system@old"); err == nil {
		t.Fatal("a disk was rolled back under an idle guest")
	}
	if state := l.state("b"); state != "paused (user)" {
		t.Errorf("the guest that a person has paused is %s", state)
	}
	l.must(l.virsh("b", "resume", "web"))
	testkit.Eventually(t, "the idle guest connects", func() bool {
		exports := decoded[api.NBD](t, at(t, l.s, "b", "--json", "nbd", "ls")).Exports
		return !slices.ContainsFunc(exports, func(x api.NBDExport) bool { return !x.ReadOnly && x.Connections == 0 })
	})
	l.must(l.migrate("b"))
	awaitOwner(t, l.s, "system", "a")
	l.restart("a")
	l.tell("a", "write")
	l.works("a")

	for _, volume := range []string{"system", "data"} {
		at(t, l.s, "a", "placement", "set", volume, "--replicas", "a,b", "--mode", "sync", "--failover", "auto", "--lease", "8s")
		waitVolume(t, l.s, "a", volume, func(w api.Where) bool { return w.Protection != nil && slices.Contains(w.Protection.InSync, "b") })
	}
	check(t, l.s.Kill("a"))
	awaitOwner(t, l.s, "system", "b")
	awaitOwner(t, l.s, "data", "b")
	l.start("b")

	// The guest at a is outdated, and stays so when the volumes return.
	l.must(l.virsh("b", "destroy", "web"))
	check(t, l.s.Start(t.Context(), "a"))
	before := l.acknowledged()
	move(t, l.s, "b", "system", "a")
	move(t, l.s, "b", "data", "a")
	paused := func() bool { // with QEMU 10, the state does not name the reason of a pause that closely follows another
		return strings.HasPrefix(l.state("a"), "paused") && strings.Contains(l.must(l.virsh("a", "domblkerror", "web")), ": unspecified error")
	}
	testkit.Eventually(t, "the guest pauses", paused)
	for range 3 {
		l.must(l.virsh("a", "resume", "web"))
		testkit.Eventually(t, "the guest pauses again", paused)
	}
	if _, err := l.s.Run(t.Context(), "a", "doctor"); l.acknowledged() != before || !strings.Contains(fmt.Sprint(err), "virsh destroy web") {
		t.Errorf("%d records after %d; doctor says: %v", l.acknowledged(), before, err)
	}
	l.must(l.virsh("a", "destroy", "web"))
	l.start("a")
}

// protects runs a command for volumes, which has to be refused for the guest's sake.
func (l *libvirts) protects(command string) {
	l.t.Helper()
	if _, err := l.s.Run(l.t.Context(), "c", strings.Fields("volume "+command)...); !strings.Contains(fmt.Sprint(err), `libvirt domain "web"`) {
		l.t.Fatalf("%s: got %v, want a refusal that names the guest", command, err)
	}
}

func TestLibvirt_MistakesDamageNoVolume(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	l.define(l.create())
	l.start("a")
	at(t, l.s, "a", "volume", "snapshot", "system@old")
	for _, command := range []string{"move system --to b", "mv system other", "rollback system@old", "rm data"} {
		l.protects(command)
	}
	l.must(l.virsh("a", "create", l.file("second.xml", `<domain type='qemu'><name>second</name><memory>16384</memory><os><type>hvm</type></os><features><acpi/></features></domain>`)))
	t.Cleanup(func() { l.kill("a", "run/libvirt/qemu/second.pid") })
	if _, err := l.virsh("a", "attach-device", "second", l.file("disk.xml", l.disk("system", "vda")), "--live"); err == nil {
		t.Fatal("a second domain has got the disk")
	}
	at(t, l.s, "a", "volume", "create", "spare", "--size", "1M")
	notOffered := l.file("disk.xml", strings.Replace(l.disk("system", "vda"), "'system'", "'spare'", 1))
	if _, err := l.virsh("a", "attach-device", "second", notOffered, "--live"); !strings.Contains(fmt.Sprint(err), "Denied by server") {
		t.Errorf("a disk that nobody has offered to libvirt: %v, want a refusal", err)
	}
	l.must(l.virsh("a", "attach-device", "second", l.file("disk.xml", l.disk("spare", "vda")), "--live"))

	l.must(l.virsh("a", "managedsave", "web"))
	l.must(l.virsh("a", "start", "web"))
	l.works("a")
	l.must(l.virsh("a", "managedsave", "web"))
	l.start("b")
	l.must(l.virsh("b", "destroy", "web"))
	if _, err := l.virsh("a", "start", "web"); !strings.Contains(fmt.Sprint(err), "--force-boot") {
		t.Fatalf("old memory on changed disks: got %v, want a refusal", err)
	}
	l.await("a", "ack", 1, func() { l.must(l.virsh("a", "start", "web", "--force-boot")) })
}

// fileDisks creates two raw files at both sites, and returns the XML of these disks.
func (l *libvirts) fileDisks(bytes ...int64) (xml string) {
	for i, target := range []string{"vda", "vdb"} {
		for _, site := range libvirtSites {
			path := l.path(site, filepath.Join("run/guest", target))
			check(l.t, errors.Join(os.WriteFile(path, nil, 0o666), os.Chmod(path, 0o666), os.Truncate(path, bytes[i])))
		}
		xml += fmt.Sprintf(`<disk type='file'><driver type='raw' cache='none'/><source file='/run/guest/%s'/><target dev='%[1]s' bus='virtio'/></disk>`, target)
	}
	return xml
}

func TestLibvirt_BlockCopyAndSnapshots(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	l.define(l.fileDisks(32*mib, 32*mib))
	check(t, l.s.Stop("a"))
	l.start("a") // the hook needs no host for this domain
	check(t, l.s.Start(t.Context(), "a"))
	for _, target := range []string{"vda", "vdb"} {
		at(t, l.s, "a", "volume", "create", target, "--size", "32M")
		l.must(l.virsh("a", "blockcopy", "web", target, "--xml", l.file("disk.xml", l.disk(target, target)), "--reuse-external", "--transient-job", "--pivot"))
	}
	if xml := l.must(l.virsh("a", "dumpxml", "--inactive", "web")); strings.Count(xml, "protocol='nbd'") != 2 {
		t.Errorf("the next start would use the old files:\n%s", xml)
	}
	if strings.Contains(l.disk("vda", "vda"), "<reconnect") { // libvirt 9.2 and later
		l.restart("a")
		l.works("a")
	} else if said := l.says("a", "doctor"); !strings.Contains(said, "error_policy") {
		t.Errorf("doctor does not say that a restart would harm the guest: %s", said)
	}
	l.must(l.migrate("a", "--persistent"))
	l.works("b", "vda", "vdb")
	before := l.acknowledged()
	at(t, l.s, "c", "volume", "snapshot", "vda@now", "vdb@now")
	l.works("b")
	l.must(l.virsh("b", "destroy", "web"))
	l.forget()
	at(t, l.s, "b", "volume", "rollback", "vda@now")
	at(t, l.s, "b", "volume", "rollback", "vdb@now")
	if got := l.start("b"); got < before {
		t.Errorf("the snapshots have %d records, and %d were acknowledged before", got, before)
	}
}

// In each step of a migration, each of the four processes is killed. The guest has to survive that of an scstore.
func TestLibvirt_KilledAtEachStep(t *testing.T) {
	l := startLibvirts(t, 20*time.Millisecond, 0, "")
	l.define(l.create())
	l.start("a")
	site := l.interrupt("a", "memory", "cancel")
	for _, step := range []string{"memory", "target:requests", "source:requested", "source:draining", "target:released", "target:applied"} {
		for _, victim := range []string{"source scstore", "destination scstore", "source QEMU", "destination QEMU"} {
			site = l.interrupt(site, step, victim)
		}
	}
	l.tell(site, "read")
	for _, victim := range []string{"source scstore", "destination scstore"} {
		site = l.interrupt(site, "target:requests", victim)
	}
	l.must(l.virsh(site, "destroy", "web"))
	l.start(opposite(site))
}

// interrupt migrates the guest, and kills a process in one step. It returns the site at which the guest runs afterwards.
func (l *libvirts) interrupt(from, step, victim string) string {
	to, ended := opposite(from), make(chan error, 1)
	point, speed := l.path(to, step), "10000"
	if strings.HasPrefix(step, "source:") {
		point = l.path(from, step)
	}
	reached := func() bool { return isThere(point + ".hit") }
	if step == "memory" {
		speed, reached = "1", func() bool { return l.sends(from) }
	}
	check(l.t, os.WriteFile(point, []byte("hold"), 0o600))
	go func() {
		_, err := l.migrate(from, "--bandwidth", speed)
		ended <- err
	}()
	testkit.Eventually(l.t, "the migration reaches "+step, func() bool {
		if len(ended) > 0 {
			check(l.t, <-ended)
			close(ended)
		}
		return reached()
	})
	map[string]func(){
		"cancel": func() {
			l.protects("move system --cancel")
			l.must(l.virsh(from, "domjobabort", "web"))
		},
		"source scstore":      func() { l.restart(from) },
		"destination scstore": func() { l.restart(to) },
		"source QEMU":         func() { l.killQEMU(from) },
		"destination QEMU":    func() { l.killQEMU(to) },
	}[victim]()
	check(l.t, os.RemoveAll(point+".hit"))
	_, _ = l.virsh(from, "migrate-setspeed", "web", "10000") // the domain may be gone
	failed := <-ended
	site, started := l.survivor(from, victim, step == "memory", failed)
	l.works(site, "system", "data")
	l.t.Logf("%s, %s: migrated %v, started anew %v, %d records", step, victim, failed == nil, started, l.acknowledged())
	return site
}

// survivor returns where the guest has to run on. If its own QEMU was killed, it starts the guest anew.
func (l *libvirts) survivor(from, victim string, early bool, failed error) (site string, started bool) {
	to := opposite(from)
	switch {
	case victim == "source QEMU" && early, victim == "destination QEMU" && !early:
		for _, site := range libvirtSites {
			_, _ = l.virsh(site, "destroy", "web") // libvirt may have resumed the source, which has lost its disks
		}
		l.start(from)
		return from, true
	case failed == nil, victim == "source QEMU":
		return to, false
	}
	return from, false
}
