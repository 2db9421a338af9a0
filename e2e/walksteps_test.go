package e2e_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// The steps of a walk. Each changes the test's record of the VM as a user would expect it to change.

// boot gives a command after which the guest has booted anew.
func (w *walk) boot(args ...string) {
	w.t.Helper()
	w.do(args...)
	w.memory = ""
}

// other returns the site at which the VM could run, and does not.
func (w *walk) other() string { return map[string]string{"a": "b", "b": "a"}[w.site] }

// move gives a command after which the VM is at the other site.
func (w *walk) move(args ...string) {
	w.t.Helper()
	w.do(args...)
	w.site = w.other()
}

// newName returns a name that nothing has had.
func (w *walk) newName(prefix string) string {
	w.made++
	return prefix + strconv.Itoa(w.made)
}

// look uses the commands that should change nothing. The guest answers through the console of another site.
func (w *walk) look() {
	w.do("vm", "ls")
	w.do("vm", "info", w.name)
	check(w.t, w.shell().conn.Close())
	id := w.newName("look")
	console := exec.CommandContext(w.t.Context(), program, "--host", "unix:"+filepath.Join(w.folder("c"), "api.sock"), "vm", "console", w.name)
	console.Stdin = strings.NewReader(id + " true\n")
	out, err := console.StdoutPipe()
	check(w.t, err)
	check(w.t, console.Start())
	for lines := bufio.NewScanner(out); !strings.Contains(lines.Text(), "@"+id+" 0"); {
		if !lines.Scan() {
			w.t.Fatal("the console has ended without the guest's answer")
		}
	}
	check(w.t, console.Process.Signal(syscall.SIGINT))
	_ = console.Wait() // its exit code is that of the signal
	w.verbs = append(w.verbs, "console")
}

func (w *walk) cutPowerAndStart() {
	w.do("vm", "stop", "--force", w.name)
	w.boot("vm", "start", w.name)
}

func (w *walk) rebootInside() {
	guest := w.shell()
	guest.say("reboot echo @rebooting; reboot -f")
	guest.expect("@rebooting")
	guest.expect("@ready")
	check(w.t, guest.conn.Close())
	w.memory = ""
}

// refuseInPause asks for a disk and a card while the guest cannot give them up. It must still have them afterwards.
func (w *walk) refuseInPause() {
	if len(w.disks) == 1 {
		w.attach()
	}
	w.do("vm", "pause", w.name)
	for _, args := range [][]string{{"vm", "detach", w.name, w.disks[1].volume}, {"vm", "set", w.name, "--rm-net", "lan"}} {
		if _, err := w.hosts["c"].Run(w.t.Context(), args...); exitCode(err) != 8 {
			w.t.Fatalf("%q in a pause: got %v, want exit code 8", args, err)
		}
	}
	w.do("vm", "start", w.name)
}

// attach gives the VM a disk back that it has had, or else a new one.
func (w *walk) attach() {
	if len(w.detached) == 0 {
		w.detached = append(w.detached, checkedDisk{volume: w.newName("disk")})
		w.doAt(w.site, "volume", "create", w.detached[0].volume, "--size", "8M")
	}
	disk := w.detached[0]
	w.detached = w.detached[1:]
	if w.volume(disk.volume).Where.Owner != e2e.HostName(w.site) {
		w.do("volume", "move", disk.volume, "--to", w.site)
	}
	w.do("vm", "attach", w.name, disk.volume)
	w.describe([]string{disk.volume}, nil)
	w.disks[len(w.disks)-1].text = disk.text
}

func (w *walk) volume(name string) (v api.Volume) {
	check(w.t, json.Unmarshal([]byte(w.do("--json", "volume", "info", name)), &v))
	return v
}

func (w *walk) detach() {
	if len(w.disks) == 1 {
		w.attach()
	}
	w.do("vm", "detach", w.name, w.disks[1].volume)
	w.detached = append(w.detached, w.disks[1])
	w.disks = slices.Delete(w.disks, 1, 2)
}

// toggleCard adds or removes a third card. The name of its network comes before the others.
func (w *walk) toggleCard() {
	if len(w.cards) > 2 {
		w.do("vm", "set", w.name, "--rm-net", "aux")
		w.cards = w.cards[:2]
		return
	}
	w.do("vm", "set", w.name, "--net", "aux")
	w.describe(nil, []string{"aux"})
}

// snapshot replaces the VM's snapshot.
func (w *walk) snapshot() {
	if w.saved != nil {
		w.do("vm", "rm", w.name+"@saved")
	}
	w.do("vm", "snapshot", w.name+"@saved")
	w.saved = map[string]string{}
	for _, d := range w.disks {
		w.saved[d.volume] = d.text
	}
}

// rollback returns to the snapshot. Disks that were attached or detached since stay as they are.
func (w *walk) rollback() {
	if w.saved == nil {
		w.snapshot()
		w.check() // it writes what the rollback undoes
	}
	w.do("vm", "stop", "--force", w.name)
	w.do("vm", "rollback", w.name+"@saved")
	w.boot("vm", "start", w.name)
	for i, d := range w.disks {
		if text, saved := w.saved[d.volume]; saved {
			w.disks[i].text = text
		}
	}
}

// rollBackAndForth returns to a restore point, and undoes that. The history stays on for the rest of the walk.
func (w *walk) rollBackAndForth() {
	w.do("history", "set", w.name, "--keep", "1h")
	points := decoded[api.History](w.t, w.do("--json", "history", "ls", w.name)).Points
	w.check() // it writes what the rollback undoes
	w.do("vm", "stop", "--force", w.name)
	undo := decoded[api.VMRollback](w.t, w.do("--json", "vm", "rollback", w.name, "--at", points[len(points)-1].Name)).Undo
	w.do("vm", "rollback", w.name+"@"+undo)
	w.boot("vm", "start", w.name)
}

func (w *walk) undelete() {
	if w.saved != nil {
		w.do("vm", "rm", w.name+"@saved")
		w.saved = nil
	}
	w.do("net", "unexpose", w.exposed)
	w.do("vm", "rm", "--force", w.name)
	w.do("vm", "undelete", w.name)
	w.expose(w.exposed)
	w.boot("vm", "start", w.name)
}

// visit starts another VM in the networks of this one, lets its guest check itself, and removes it. disks are what it
// must find, without their names.
func (w *walk) visit(name string, disks []checkedDisk) {
	vm := vmInfo(w.t, w.do, name)
	site, _, _ := strings.Cut(vm.Host, "/")
	guest := &checkedVM{campus: w.campus, name: name, site: site}
	for i, d := range disks {
		d.volume = vm.Disks[i].Volume
		if d.serial == "" {
			d.serial = vm.Disks[i].Serial
		}
		guest.disks = append(guest.disks, d)
	}
	for _, card := range w.cards {
		guest.describe(nil, []string{card.network})
	}
	guest.expose("9001")
	w.do("vm", "start", name)
	guest.check()
	w.do("net", "unexpose", "9001")
	w.do("vm", "rm", "--force", name)
}

// clone visits a clone, which has the disks of its source with their serial numbers, and its cards in their order.
func (w *walk) clone() {
	name := w.newName("clone")
	w.do("vm", "snapshot", w.name+"@"+name)
	w.doAt(w.site, "vm", "clone", w.name+"@"+name, name)
	w.visit(name, w.disks)
	w.do("vm", "rm", w.name+"@"+name)
}

// makeBootDisk makes a qcow2 file from which a BIOS boots a kernel.
func makeBootDisk(t testing.TB, path, kernel, initramfs string) {
	t.Helper()
	tool(t, "sh", "-ec", `kernel=$(realpath "$1"); cd "$(dirname "$0")"; truncate -s 64M raw; echo '2048,,6,*' | sfdisk -q raw
dd if=/usr/lib/syslinux/mbr/mbr.bin of=raw conv=notrunc status=none
mformat -i raw@@1M -T $((63 * 2048)) -h 16 -s 32 -H 2048
echo 'default linux initrd=initrd console=ttyS0 quiet panic=-1' >syslinux.cfg
mcopy -i raw@@1M syslinux.cfg ::; mcopy -i raw@@1M "$kernel" ::linux; mcopy -i raw@@1M "$2" ::initrd
syslinux --offset $((1 << 20)) --install raw; qemu-img convert -O qcow2 raw "$0"`, path, kernel, initramfs)
}

// importOther visits a VM that comes from Proxmox, with a disk that boots and one with a text.
func (w *walk) importOther() {
	const text = "from-proxmox"
	name, dir := w.newName("imported"), w.t.TempDir()
	boot, err := shellFiles()
	check(w.t, err)
	makeBootDisk(w.t, filepath.Join(dir, "boot.qcow2"), boot[1], boot[3])
	check(w.t, os.WriteFile(filepath.Join(dir, "data.raw"), append([]byte(text), make([]byte, 1<<20-len(text))...), 0o600))
	description := fmt.Sprintf("boot: order=virtio0\ncores: 1\nmemory: 256\nvirtio0: %[1]s/boot.qcow2\nvirtio1: %[1]s/data.raw\n", dir)
	check(w.t, os.WriteFile(filepath.Join(dir, "100.conf"), []byte(description), 0o600))
	args := []string{"vm", "import", filepath.Join(dir, "100.conf"), name}
	for _, card := range w.cards {
		args = append(args, "--net", card.network)
	}
	w.doAt(w.site, args...)
	w.visit(name, []checkedDisk{{boots: true}, {text: text}})
}

// drain takes the promise of a drain at its word: the guest checks itself while its former host is off.
func (w *walk) drain() {
	from := w.site
	w.move("host", "drain", e2e.HostName(from), "--by", "10m")
	check(w.t, w.hosts[from].Kill())
	w.check()
	w.start(from)
	w.do("host", "drain", e2e.HostName(from), "--cancel")
	w.awaitVoters()
}

// awaitVoters waits until the cluster survives the loss of any site, as it did at its start.
func (w *walk) awaitVoters() {
	client := api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(w.folder("c"), "api.sock")})
	defer client.Close()
	testkit.Eventually(w.t, "each site has its vote", func() bool {
		c, err := client.Cluster(w.t.Context())
		return err == nil && len(c.Survives.Sites) == len(siteAddresses)
	})
}

// takeover cuts the power of the VM's site, with its host and its guest. The site returns after the takeover.
func (w *walk) takeover() {
	w.awaitVoters()
	w.do("vm", "set", w.name, "--restart", "anywhere")
	w.do("placement", "set", w.name, "--replicas", "a,b", "--mode", "sync", "--failover", "auto", "--lease", "10s")
	for _, d := range vmInfo(w.t, w.do, w.name).Disks {
		testkit.Eventually(w.t, d.Volume+" is in sync", func() bool {
			p := w.volume(d.Volume).Where.Protection
			return p != nil && slices.Contains(p.InSync, w.other())
		})
	}
	from := w.site
	check(w.t, w.hosts[from].Kill())
	tool(w.t, "sh", "-c", `ip netns pids "$0" | xargs -r kill -KILL`, w.namespaces[from])
	w.site, w.memory = w.other(), ""
	testkit.Eventually(w.t, "the VM runs at the other site", func() bool {
		var vm api.VM
		out, err := w.hosts["c"].Run(w.t.Context(), "--json", "vm", "info", w.name)
		return err == nil && json.Unmarshal([]byte(out), &vm) == nil && vm.State == api.VMRunning && strings.HasPrefix(vm.Host, w.site+"/")
	})
	w.start(from)
	w.do("vm", "set", w.name, "--restart", "no")
	w.do("placement", "set", w.name, "--replicas", "a,b", "--mode", "async", "--failover", "manual")
}

func (w *walk) restartHost() {
	check(w.t, w.hosts[w.site].Stop())
	w.start(w.site)
}

func (w *walk) killHost() {
	check(w.t, w.hosts[w.site].Kill())
	w.start(w.site)
}

// restore replaces the VM by its backup, at the other site.
func (w *walk) restore() {
	if w.saved != nil {
		w.do("vm", "rm", w.name+"@saved")
		w.saved = nil
	}
	if !strings.Contains(w.do("backup", "target", "ls"), "nas") {
		w.do("backup", "target", "add", "nas", filepath.Join(w.dir, "backups"), "--key-file", filepath.Join(w.dir, "backup.key"))
	}
	w.do("net", "unexpose", w.exposed)
	w.do("backup", "now", w.name, "--to", "nas")
	w.doAt(w.other(), "vm", "drill", w.name, "--from", "nas")
	var removal api.VMRemoval
	check(w.t, json.Unmarshal([]byte(w.do("vm", "rm", "--force", "--purge", "--json", w.name)), &removal))
	for _, volume := range removal.Kept {
		w.do("volume", "rm", "--force", "--purge", volume)
	}
	w.site = w.other()
	w.doAt(w.site, "backup", "restore", w.name, "--from", "nas")
	w.expose(w.exposed)
	w.boot("vm", "start", w.name)
}
