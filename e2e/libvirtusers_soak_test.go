//go:build soak

package e2e_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestLibvirt_SavedMemoryIsBoundToItsDisks(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	l.define(l.create())
	refused := func(after, site string, args ...string) {
		t.Helper()
		for range 2 { // a refusal must not count as a run
			if _, err := l.virsh(site, args...); !strings.Contains(fmt.Sprint(err), "--force-boot") {
				t.Fatalf("old memory after %s: got %v, want a refusal", after, err)
			}
		}
	}
	l.start("a")
	l.must(l.virsh("a", "managedsave", "web"))
	l.start("b")
	l.must(l.migrate("b"))
	l.works("a", "system", "data")
	l.must(l.virsh("a", "destroy", "web"))
	refused("a run at another host and a migration back", "a", "start", "web")
	l.must(l.virsh("a", "managedsave-remove", "web"))
	l.start("a")

	at(t, l.s, "a", "volume", "snapshot", "system@old")
	l.works("a")
	l.must(l.virsh("a", "managedsave", "web"))
	at(t, l.s, "a", "volume", "snapshot", "system@saved")
	at(t, l.s, "a", "volume", "rollback", "system@old")
	refused("a rollback", "a", "start", "web")
	at(t, l.s, "a", "volume", "rollback", "system@saved")
	l.restart("a")
	l.must(l.virsh("a", "start", "web"))
	l.works("a")

	first, second := l.file("first.save", ""), l.file("second.save", "")
	l.must(l.virsh("a", "save", "web", first))
	l.must(l.virsh("a", "restore", first))
	l.works("a")
	l.must(l.virsh("a", "save", "web", second))
	refused("a later save", "a", "restore", first)
	at(t, l.s, "b", "volume", "move", "system", "data", "--to", "b", "--if-unused")
	refused("a later save at another host", "b", "restore", first)
	l.must(l.virsh("b", "restore", second))
	l.works("b")

	swap := func() {
		for _, names := range [][2]string{{"system", "other"}, {"data", "system"}, {"other", "data"}} {
			at(t, l.s, "a", "volume", "mv", names[0], names[1])
		}
	}
	check(t, l.s.Stop("b"))
	at(t, l.s, "a", "volume", "mv", "system", "other")
	check(t, l.s.Start(t.Context(), "b"))
	at(t, l.s, "b", "volume", "mv", "other", "system")
	l.works("b")

	l.must(l.virsh("b", "managedsave", "web"))
	swap()
	refused("its disks have swapped their names", "b", "start", "web")
	swap()
	late := fmt.Sprintf("#!/bin/sh\n[ $2 != start ] || qemu-io -f raw -c 'write 63M 512' '%s' >&2\n", l.s.Host("b").URL("system"))
	check(t, testkit.WriteProgram(l.path("b", "etc/libvirt/hooks/qemu.d/writes"), []byte(late)))
	if _, err := l.virsh("b", "start", "web"); !strings.Contains(fmt.Sprint(err), "has changed since") {
		t.Fatalf("a write between the hook and QEMU: got %v, want a refusal", err)
	}
	refused("a write by another program", "b", "start", "web")
}

// says returns what a command prints, whether it fails or not.
func (l *libvirts) says(site string, args ...string) string {
	return fmt.Sprint(l.s.Run(l.t.Context(), site, args...))
}

func TestLibvirt_GuestThatWritesPastItsVolumeIsNotSafe(t *testing.T) {
	const overlay = "/run/guest/overlay"
	l := startLibvirts(t, 10*time.Millisecond, 0, "root") // libvirt changes the owners of no files here
	l.define(l.create())
	at(t, l.s, "a", "placement", "set", "system", "--replicas", "a,b", "--mode", "sync")
	at(t, l.s, "a", "backup", "target", "add", "vault", t.TempDir(), "--key-file", t.TempDir()+"/key")
	at(t, l.s, "a", "backup", "set", "system", "--to", "vault", "--keep", "1d")
	l.start("a")
	l.must(l.virsh("a", "snapshot-create-as", "web", "--disk-only", "--no-metadata", "--diskspec", "vda,file="+overlay, "--diskspec", "vdb,snapshot=no"))
	warned := func() {
		t.Helper()
		for _, command := range []string{"status", "doctor", "backup ls", "backup now system", "volume info system"} {
			testkit.Eventually(t, command+" names the file", func() bool { return strings.Contains(l.says("c", strings.Fields(command)...), overlay) })
		}
		w := decoded[api.Volume](t, at(t, l.s, "c", "--json", "volume", "info", "system")).Where
		if w.IfLost.Grade != api.GradeNone || slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool { return c.Current }) {
			t.Errorf("the volume counts as protected: %+v, %+v", w.IfLost, w.Copies)
		}
	}
	warned()
	l.works("a")
	l.must(l.virsh("a", "destroy", "web"))
	l.restart("a")
	warned()
	if _, err := l.virsh("b", "start", "web"); !strings.Contains(fmt.Sprint(err), overlay) {
		t.Fatalf("a start without the file: got %v, want a refusal", err)
	}
	l.start("a")
	warned()
	l.must(l.virsh("a", "blockcommit", "web", "vda", "--active", "--pivot"))
	testkit.Eventually(t, "the problem is gone", func() bool { return !strings.Contains(l.says("c", "status"), overlay) })
	l.must(l.virsh("a", "destroy", "web"))
	l.start("b")
}

func TestLibvirt_AsynchronousCopiesAreFromOneMoment(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	for _, name := range []string{"system", "data"} {
		at(t, l.s, "a", "volume", "create", name, "--size", "64M")
		at(t, l.s, "a", "placement", "set", name, "--replicas", "a,b", "--mode", "async", "--failover", "auto", "--lease", "8s", "--max-loss", "30s")
	}
	l.define(l.disk("system", "vda") + l.disk("data", "vdb"))
	l.start("a")
	for _, site := range libvirtSites {
		before := l.acknowledged()
		for range 4 { // the first seals may be from before the tie
			l.works(site)
			head := decoded[api.Volume](t, at(t, l.s, site, "--json", "volume", "info", "system")).Where.Head
			waitVolume(t, l.s, site, "system", func(w api.Where) bool {
				return slices.ContainsFunc(w.Copies, func(c api.CopyInfo) bool {
					return c.Site == opposite(site) && c.Position.Fence == head.Fence && c.Position.Epoch > head.Epoch
				})
			})
		}
		check(t, l.s.Kill(site))
		l.must(l.virsh(site, "destroy", "web"))
		awaitOwner(t, l.s, "system", opposite(site))
		awaitOwner(t, l.s, "data", opposite(site))
		l.forget()
		if got := l.start(opposite(site)); got < before { // the guest reports a fault for disks from two moments
			t.Errorf("the copies have %d records, want at least %d", got, before)
		}
		check(t, l.s.Start(t.Context(), site))
		at(t, l.s, opposite(site), "history", "set", "/", "--keep", "1h") // in the second round, restore points seal the disks
	}
}

func TestLibvirt_StartsOnceAndMigratesOnlyOntoItsOwnDisks(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	l.define(l.create())
	ended := make(chan error)
	for _, site := range libvirtSites {
		go func() { _, err := l.virsh(site, "start", "web"); ended <- err }()
	}
	if first, second := <-ended, <-ended; (first == nil) == (second == nil) || !strings.Contains(fmt.Sprint(first, second), `libvirt domain "web"`) {
		t.Fatalf("got %v and %v, want one refusal that names the other guest", first, second)
	}
	site := "a"
	if !strings.HasPrefix(l.state(site), "running") {
		site = "b"
	}
	l.works(site, "system", "data")
	for _, command := range []string{"volume ls", "volume info data", "vm create try --volume system", "--json host drain " + site + "1 --dry-run"} {
		if said := l.says("c", strings.Fields(command)...); !strings.Contains(strings.ReplaceAll(said, `\`, ""), `libvirt domain "web"`) {
			t.Errorf("%s does not name the domain: %s", command, said)
		}
	}
	for _, owner := range libvirtSites { // as in another cluster, the destination's names mean other volumes
		xml := l.must(l.virsh(site, "dumpxml", "--migratable", "web"))
		for _, name := range []string{"system", "data"} {
			at(t, l.s, owner, "volume", "create", name+owner, "--size", "64M")
			xml = strings.Replace(xml, "name='"+name, "name='"+name+owner, 1)
		}
		if _, err := l.migrate(site, "--xml", l.file("other.xml", xml)); !strings.Contains(fmt.Sprint(err), "not the disk of the migrating guest") {
			t.Fatalf("a migration onto other volumes: got %v, want a refusal", err)
		}
	}
	if _, err := l.migrate(site, "--copy-storage-all"); err == nil {
		t.Fatal("the volumes were copied onto themselves")
	}
	l.works(site, "system", "data")

	// A local file is copied, and a volume that the guest only reads stays where it is.
	at(t, l.s, site, "volume", "create", "fixed", "--size", "1M")
	l.fileDisks(mib, mib)
	fixed := at(t, l.s, site, "nbd", "url", "fixed", "--libvirt", "--target", "vdc")
	l.must(l.virsh(site, "attach-device", "web", l.file("disk.xml", strings.Replace(fixed, "</disk>", "<readonly/></disk>", 1))))
	l.must(l.migrate(site))
	l.works(opposite(site), "system", "data")
	l.must(l.migrate(opposite(site)))
	l.works(site, "system", "data")
	l.must(l.virsh(site, "attach-disk", "web", "/run/guest/vda", "vdd", "--cache", "none"))
	l.must(l.migrate(site, "--copy-storage-all", "--migrate-disks", "vdd"))
	l.works(opposite(site), "system", "data")
	l.must(l.virsh(opposite(site), "detach-disk", "web", "vdd"))
	tool(t, "qemu-io", "-f", "raw", "-c", "write 0 512", l.s.Host(site).URL("fixed"))
	if _, err := l.migrate(opposite(site), "--unsafe"); !strings.Contains(fmt.Sprint(err), "not the disk of the migrating guest") {
		t.Errorf("a migration onto a read-only disk that has changed: got %v, want a refusal", err)
	}
}

func TestLibvirt_GuestNeverGetsAnImageThatHasReplacedItsOwn(t *testing.T) {
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	at(t, l.s, "a", "image", "import", l.file("cd.iso", strings.Repeat("x", mib)), "cd")
	l.define(l.create() + l.disk("cd", "vdc"))
	l.start("a")
	l.must(l.migrate("a"))
	l.works("b", "system", "data")
	at(t, l.s, "a", "image", "rm", "cd", "--force")
	at(t, l.s, "a", "image", "import", l.file("cd.iso", strings.Repeat("y", mib)), "cd")
	if _, err := l.migrate("b"); !strings.Contains(fmt.Sprint(err), `"cd" was replaced`) {
		t.Fatalf("a migration: got %v, want a refusal", err)
	}
	l.must(l.virsh("b", "managedsave", "web"))
	if _, err := l.virsh("b", "start", "web"); !strings.Contains(fmt.Sprint(err), `"cd" has changed`) {
		t.Errorf("a restore: got %v, want a refusal", err)
	}
}

// These are the recipes of docs/libvirt.md.
func TestLibvirt_InstallShareACDAndGrow(t *testing.T) {
	const socket = ",source.host.transport=unix,source.host.socket=/run/scstore/nbd.sock"
	l := startLibvirts(t, 10*time.Millisecond, 0, "")
	at(t, l.s, "a", "image", "import", l.file("cd.iso", strings.Repeat("x", mib)), "cd")
	for _, site := range libvirtSites {
		t.Cleanup(func() { l.kill(site, "run/libvirt/qemu/new.pid") })
		at(t, l.s, "a", "volume", "create", "disk-"+site, "--size", "1M")
		l.must(l.in(site, "virt-install", "--connect", "qemu:///system", "--name", "new", "--memory", "32", "--osinfo", "linux2022", "--import", "--boot", "hd,cdrom",
			"--graphics", "none", "--network", "none", "--serial", "null", "--noautoconsole",
			"--disk", "source.protocol=nbd,source.name=disk-"+site+socket+",format=raw,cache=none,error_policy=stop",
			"--disk", "source.protocol=nbd,source.name=cd"+socket+",format=raw,device=cdrom,error_policy=stop",
			"--xml", "./devices/disk[1]/driver/@rerror_policy=stop", "--xml", "./devices/disk[2]/driver/@rerror_policy=stop"))
		if said := l.says(site, "doctor"); strings.Contains(said, "libvirt:") {
			t.Errorf("doctor says: %s", said)
		}
	}
	if said := l.says("c", "image", "rm", "cd"); strings.Count(said, `libvirt domain "new"`) != 2 {
		t.Errorf("got %s, want a refusal that names both guests", said)
	}
	at(t, l.s, "a", "volume", "resize", "disk-a", "--size", "2M")
	l.must(l.virsh("a", "destroy", "new"))
	l.must(l.virsh("a", "start", "new"))
	if said := l.must(l.virsh("a", "domblkinfo", "new", "vda")); !strings.Contains(said, "2097152") {
		t.Errorf("the guest's disk has not grown: %s", said)
	}

	odd := l.file("odd.raw", string(random(mib-512, 1)))
	check(t, os.Chmod(odd, 0o666))
	l.must(l.virsh("a", "attach-disk", "new", odd, "vdb"))
	l.must(l.virsh("a", "blockresize", "new", "vdb", "1048576B"))
	at(t, l.s, "a", "volume", "create", "odd", "--size", "1048576")
	l.must(l.virsh("a", "blockcopy", "new", "vdb", "--xml", l.file("disk.xml", l.disk("odd", "vdb")), "--reuse-external", "--transient-job", "--pivot"))
	tool(t, "qemu-img", "compare", odd, l.s.Host("a").URL("odd"))
}
