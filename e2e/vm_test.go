package e2e_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/testkit"
)

// bootLimit is how long a guest may take for anything on a loaded machine.
const bootLimit = 2 * time.Minute

// kernelCache has the guests' kernel between runs, also for the demo.
const kernelCache = "../build/demo-kernel"

// guestInit is the init of the tests' guests. A guest counts its starts on its first disk and
// prints the number, and its user data. It switches itself off when its power button is
// pressed, or by a word on its console.
const guestInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
n=$(dd if=/dev/vda bs=16 count=1 2>/dev/null | tr -dc 0-9)
n=$((${n:-0} + 1))
printf '%-16s' $n | dd of=/dev/vda conv=fsync 2>/dev/null
for disk in /dev/vd[b-z] /dev/sr*; do mount -t iso9660 -o ro "$disk" /disk 2>/dev/null && break; done
cat /disk/user-data /disk/openstack/latest/user_data 2>/dev/null
if [ -e /sys/class/net/eth0 ]; then
	printf '#!/bin/sh\n[ $1 != bound ] || { ip addr add $ip/$mask dev eth0; ip link set eth0 mtu 1350; }\n' >/run/dhcp
	chmod +x /run/dhcp
	ip link set eth0 up
	grep -q $(cat /sys/class/net/eth0/address) /disk/network-config && echo "@configured"
	udhcpc -i eth0 -n -q -s /run/dhcp 2>/dev/null
	nc -ll -p 7000 -e cat &
	until netstat -ltn 2>/dev/null | grep -q ':7000 '; do sleep 0.1; done
fi
echo "@start $n"
for button in /dev/input/event*; do
	(dd if=$button bs=24 count=1 >/dev/null 2>&1 && poweroff -f) &
done
while read -r word; do
	[ "$word" != off ] || poweroff -f
	case $word in beat | load | slow) (
		i=0
		while [ ! -e /run/stop ]; do
			i=$((i + 1))
			printf '%-16s' $i | dd of=/dev/vda seek=512 bs=16 conv=fsync,notrunc 2>/dev/null
			echo "@beat $i."
			[ $word = load ] || sleep 0.1
			[ $word != slow ] || sleep 0.4
		done
	) & ;; esac
	[ "$word" != fill ] || dd if=/dev/urandom of=/dev/vda bs=1M seek=1 conv=fsync,notrunc 2>/dev/null
	[ "$word" != hoard ] || { mount -t tmpfs -o size=90% hoard /disk && dd if=/dev/zero of=/disk/hoard bs=1M count=1500 2>/dev/null; }
	[ "$word" != sleep ] || echo mem >/sys/power/state
	[ "$word" != panic ] || echo c >/proc/sysrq-trigger
	[ "$word" != grown ] || until [ $(cat /sys/block/vda/size) -gt 131072 ]; do sleep 0.1; done
	[ "$word" != stop ] || { : >/run/stop; sleep 0.5; }
	echo "@heard $word"
done
`

// guestFiles are a kernel and its initramfs, made once for all tests.
var guestFiles = sync.OnceValues(func() (files [2]string, err error) {
	dir := filepath.Dir(program) // removed at the end
	kernel, err := e2e.FetchKernel(context.Background(), kernelCache)
	if err != nil {
		return files, err
	}
	files = [2]string{kernel.Path, filepath.Join(dir, "initramfs")}
	return files, kernel.MakeInitramfs(context.Background(), files[1], guestInit, "virtio_pci", "virtio_blk", "virtio_net", "isofs", "evdev", "button", "pvpanic-mmio")
})

// createVM creates a VM that boots the tests' guest. If the test fails, the VMs below
// dir are killed at its end.
func createVM(t testing.TB, dir string, run func(args ...string) string, name string, args ...string) {
	t.Helper()
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	files, err := guestFiles()
	check(t, err)
	run(append([]string{"vm", "create", name, "--memory", "256M", "--kernel", files[0], "--initrd", files[1], "--append", "console=ttyS0 quiet panic=-1"}, args...)...)
}

// vmConsole is an attached console.
type vmConsole struct {
	t     testing.TB
	conn  io.ReadWriteCloser
	lines chan spoken
	limit time.Duration // This replaces bootLimit, unless it is zero.
}

// timeout fires when the guest counts as hanging.
func (c *vmConsole) timeout() <-chan time.Time { return time.After(cmp.Or(c.limit, bootLimit)) }

// spoken is a line of a guest.
type spoken struct {
	at   time.Time
	text string
}

func attachConsole(t testing.TB, dir, name string) *vmConsole {
	t.Helper()
	client := api.NewClient(api.Addr{Network: "unix", Address: filepath.Join(dir, "api.sock")})
	t.Cleanup(client.Close)
	conn, err := client.Console(t.Context(), name)
	check(t, err)
	return listenTo(t, conn)
}

// listenTo reads what a guest prints.
func listenTo(t testing.TB, conn io.ReadWriteCloser) *vmConsole {
	c := &vmConsole{t: t, conn: conn, lines: make(chan spoken, 4096)}
	go func() {
		defer close(c.lines)
		for scanner := bufio.NewScanner(conn); scanner.Scan(); {
			c.lines <- spoken{time.Now(), strings.TrimSpace(scanner.Text())}
		}
	}()
	t.Cleanup(func() {
		_ = conn.Close()
		for range c.lines { // until the reader has ended
		}
	})
	return c
}

// expect waits for a line of the guest.
func (c *vmConsole) expect(want string) {
	c.t.Helper()
	var heard []string
	for timeout := c.timeout(); ; {
		select {
		case line, open := <-c.lines:
			if heard = append(heard, line.text); line.text == want {
				return
			}
			if !open {
				c.t.Fatalf("the console ended without %q: %q", want, heard)
			}
		case <-timeout:
			c.t.Fatalf("the guest does not print %q: %q", want, heard)
		}
	}
}

func (c *vmConsole) say(word string) {
	c.t.Helper()
	_, err := io.WriteString(c.conn, word+"\n")
	check(c.t, err)
}

// vmInfo returns what a host says of a VM.
func vmInfo(t testing.TB, run func(args ...string) string, name string) (vm api.VM) {
	t.Helper()
	check(t, json.Unmarshal([]byte(run("--json", "vm", "info", name)), &vm))
	return vm
}

// awaitVM waits until a VM is in a state.
func awaitVM(t testing.TB, run func(args ...string) string, name string, state api.VMState) (vm api.VM) {
	t.Helper()
	testkit.Eventually(t, name+" is "+string(state), func() bool {
		vm = vmInfo(t, run, name)
		return vm.State == state
	})
	return vm
}

// fails runs a command that must fail with an exit code, and a message and a hint that contain
// these texts.
func fails(t testing.TB, s *e2e.Server, code int, texts []string, args ...string) {
	t.Helper()
	_, err := s.Run(t.Context(), args...)
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok || exit.ExitCode() != code {
		t.Errorf("%v: %v, want exit code %d", args, err, code)
		return
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%v: %v does not say %q", args, err, text)
		}
	}
}

// A VM lives through restarts of its host, guests that switch themselves off, and a
// killed process.
//
//test:slow
func TestVM_Life(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := serve(t, dir)
	do := func(args ...string) string { t.Helper(); return run(t, s, args...) }
	user := filepath.Join(dir, "..", "user-data")
	check(t, os.WriteFile(user, []byte("#cloud-config\n@user data\n"), 0o600))
	createVM(t, dir, do, "prod/web1", "--size", "64M", "--cpus", "2", "--user-data", user, "--restart", "on-failure")
	if vm := vmInfo(t, do, "prod/web1"); vm.State != api.VMStopped || vm.CPUs != 2 || len(vm.Disks) != 2 {
		t.Errorf("a new VM: %+v", vm)
	}
	do("vm", "start", "prod/web1")
	console := attachConsole(t, dir, "prod/web1")
	console.expect("@user data")
	console.expect("@start 1")

	check(t, s.Kill()) // the guest waits for its disk, and does not notice more
	s = serve(t, dir)
	console = attachConsole(t, dir, "prod/web1")
	console.say("hello")
	console.expect("@heard hello")
	do("volume", "resize", "prod/web1", "--size", "96M")
	console.say("grown")
	console.expect("@heard grown")
	do("volume", "resize", "prod/web1", "--size", "128M")
	console.say("fill") // up to the new end
	console.expect("@heard fill")
	vm := awaitVM(t, do, "prod/web1", api.VMRunning)
	if vm.Accel == "" || vm.AccelWhy == "" || vm.Restarts != 0 {
		t.Errorf("after a restart of the host: %+v", vm)
	}
	fails(t, s, 8, []string{"disk of virtual machine"}, "volume", "rm", "--force", "prod/web1")
	fails(t, s, 8, []string{"vm stop"}, "vm", "rm", "prod/web1")

	do("vm", "stop", "prod/web1") // the power button
	if vm := vmInfo(t, do, "prod/web1"); vm.State != api.VMStopped {
		t.Errorf("after stop: %+v", vm)
	}
	do("vm", "start", "prod/web1")
	do("vm", "start", "prod/web1") // no effect
	console = attachConsole(t, dir, "prod/web1")
	console.expect("@start 2")
	console.say("off")
	awaitVM(t, do, "prod/web1", api.VMStopped)

	do("vm", "start", "prod/web1")
	attachConsole(t, dir, "prod/web1").expect("@start 3")
	check(t, e2e.KillMachines(dir))
	testkit.Eventually(t, "the VM runs again", func() bool {
		vm = vmInfo(t, do, "prod/web1")
		return vm.State == api.VMRunning && vm.Restarts == 1
	})
	attachConsole(t, dir, "prod/web1").expect("@start 4")
	do("vm", "rm", "--force", "prod/web1")
	if left := processes(t, dir); len(left) > 0 {
		t.Errorf("after the VM was removed, these processes are left: %v", left)
	}
}

// A guest that sleeps, wakes up, or whose kernel panics is shown so. A console that is watched follows
// the VM into its next run.
//
//test:slow
func TestVM_StatesOfTheGuest(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := serve(t, dir)
	do := func(args ...string) string { t.Helper(); return run(t, s, args...) }
	createVM(t, dir, do, "web1", "--size", "64M", "--restart", "on-failure")
	do("vm", "start", "web1")
	watched := watch(t, func(ctx context.Context) (string, error) { return s.Run(ctx, "vm", "console", "web1") })
	console := attachConsole(t, dir, "web1")
	console.expect("@start 1")
	console.say("sleep")
	awaitVM(t, do, "web1", api.VMAsleep)
	if list := do("vm", "ls"); !strings.Contains(list, "asleep") {
		t.Errorf("the list says %s", list)
	}
	do("vm", "start", "web1")
	console.expect("@heard sleep")

	console.say("panic")
	testkit.Eventually(t, "the VM runs again", func() bool {
		vm := vmInfo(t, do, "web1")
		return vm.State == api.VMRunning && vm.Restarts == 1
	})
	console = attachConsole(t, dir, "web1")
	console.expect("@start 2")
	console.say("sleep")
	awaitVM(t, do, "web1", api.VMAsleep)
	do("vm", "stop", "web1")
	if text := watched(); !strings.Contains(text, "@start 1") || !strings.Contains(text, "@start 2") {
		t.Errorf("vm console printed %q", text)
	}
	if vm := vmInfo(t, do, "web1"); vm.State != api.VMStopped {
		t.Errorf("after stop: %+v", vm)
	}
	do("vm", "rm", "web1")
}

// watch runs a command beside the test. The result waits for its end, and returns what it printed.
func watch(t testing.TB, command func(ctx context.Context) (string, error)) (ended func() string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*bootLimit)
	t.Cleanup(cancel)
	text, failed := "", make(chan error, 1)
	go func() { // ends with the test
		var err error
		text, err = command(ctx)
		failed <- err
	}()
	return func() string {
		t.Helper()
		check(t, <-failed)
		return text
	}
}

// processes returns the VMs' processes in the stores below dir.
func processes(t testing.TB, dir string) []int {
	t.Helper()
	pids, err := e2e.MachinePIDs(dir)
	check(t, err)
	return pids
}

//test:slow
func TestVM_BadInputChangesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := serve(t, dir)
	do := func(args ...string) string { t.Helper(); return run(t, s, args...) }
	do("volume", "create", "disk", "--size", "1M")
	do("volume", "create", "taken", "--size", "1M")
	do("volume", "create", "data", "--size", "1M") // of another group than the first one
	createVM(t, dir, do, "vm", "--volume", "disk", "--volume", "data")
	names := func() (names []string) {
		var list api.List
		check(t, json.Unmarshal([]byte(do("--json", "volume", "ls")), &list))
		for _, v := range list.Volumes {
			names = append(names, v.Name)
		}
		return names
	}
	before := names()
	files, err := guestFiles()
	check(t, err)
	blank := filepath.Join(dir, "..", "blank")
	check(t, os.WriteFile(blank, make([]byte, 1<<20), 0o600))
	do("image", "import", blank, "blank")
	empty := filepath.Join(dir, "..", "empty")
	check(t, os.WriteFile(empty, nil, 0o600))
	for _, c := range []struct {
		code  int
		texts []string
		args  []string
	}{
		{4, []string{"already exists", "vm rm vm"}, []string{"vm", "--volume", "taken"}},
		{8, []string{"disk of a virtual machine", "vm ls"}, []string{"other", "--volume", "disk"}},
		{3, []string{"volume \"nothing\"", "volume ls"}, []string{"other", "--volume", "nothing"}},
		{3, []string{"\"nothing\"", "image ls"}, []string{"other", "--image", "nothing"}},
		{4, []string{"already exists", "--volume taken"}, []string{"taken", "--size", "1M", "--kernel", files[0]}},
		{12, []string{"memory", "--memory"}, []string{"other", "--volume", "taken", "--memory", "8T"}},
		{5, []string{"CPUs"}, []string{"other", "--volume", "taken", "--cpus", "1000"}},
		{5, []string{"256 CPUs", "255"}, []string{"other", "--volume", "taken", "--cpus", "256"}},
		{5, []string{"no disk", "--image"}, []string{"other"}},
		{5, []string{"nothing to boot", "--kernel"}, []string{"other", "--size", "1M"}},
		{5, []string{"boot loader", "--kernel"}, []string{"other", "--image", "blank"}},
		{5, []string{"restart policy", "on-failure"}, []string{"other", "--volume", "taken", "--restart", "always"}},
		{5, []string{"empty"}, []string{"other", "--volume", "taken", "--user-data", empty}},
		{3, []string{"--kernel", "nowhere"}, []string{"other", "--volume", "taken", "--kernel", "/nowhere"}},
		{5, []string{"name"}, []string{"a@b", "--volume", "taken"}},
	} {
		fails(t, s, c.code, c.texts, append([]string{"vm", "create"}, c.args...)...)
	}
	if after := names(); !slices.Equal(after, before) {
		t.Errorf("volumes before %q, after %q", before, after)
	}
	for _, args := range [][]string{{"info"}, {"start"}, {"stop"}, {"console"}, {"rm"}, {"migrate", "--to", "b"}} {
		fails(t, s, 3, []string{"nothing", "vm ls"}, append(append([]string{"vm"}, args...), "nothing")...)
	}
	fails(t, s, 3, []string{"site"}, "vm", "migrate", "vm", "--to", "nowhere")
	fails(t, s, 3, []string{"no host remembers", "--to"}, "vm", "migrate", "vm", "--back")
	fails(t, s, 3, []string{"only a running VM"}, "vm", "console", "vm")

	// A kernel that is none: the VM says so, and stays stopped.
	do("vm", "create", "broken", "--size", "1M", "--kernel", filepath.Join(dir, "store.json"))
	fails(t, s, 5, []string{"qemu", "kernel"}, "vm", "start", "broken")
	if vm := vmInfo(t, do, "broken"); vm.State != api.VMFailed || vm.Detail == "" {
		t.Errorf("a VM that cannot boot: %+v", vm)
	}
	do("vm", "rm", "broken")
	do("vm", "rm", "vm")
	if after := names(); !slices.Equal(after, []string{"data", "disk", "taken"}) {
		t.Errorf("after the VMs were removed there are the volumes %q", after)
	}
}

// A VM moves to another site with its disks and back, also while its console is watched
// from the first site, and without the power button.
//
//test:slow
func TestVM_MovesToAnotherSite(t *testing.T) {
	t.Parallel()
	s := startSites(t, 40*time.Millisecond, 0)
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	createVM(t, filepath.Dir(s.Folder("a")), do, "web1", "--size", "64M")
	do("vm", "start", "web1")
	attachConsole(t, s.Folder("a"), "web1").expect("@start 1")

	var plan, moved api.Migration
	check(t, json.Unmarshal([]byte(do("--json", "vm", "migrate", "web1", "--to", "b", "--dry-run")), &plan))
	t.Logf("the plan is %+v", plan)
	if !plan.DryRun || plan.To != "b/b1" || plan.BytesPerSecond == 0 || plan.MemoryBytes == 0 || plan.TotalMs <= plan.PauseMs || vmInfo(t, do, "web1").Host != "a/a1" {
		t.Errorf("the plan is %+v", plan)
	}
	fails(t, s.Host("a"), 8, []string{"vm migrate"}, "volume", "move", "web1", "--to", "b")
	check(t, json.Unmarshal([]byte(do("--json", "vm", "migrate", "web1", "--to", "b", "--cold")), &moved))
	console := attachConsole(t, s.Folder("a"), "web1")
	console.expect("@start 2")
	if vm := vmInfo(t, do, "web1"); vm.State != api.VMRunning || vm.Host != "b/b1" || vm.Accel == "" {
		t.Errorf("after the move: %+v", vm)
	}
	if where := waitVolume(t, s, "a", "web1", func(w api.Where) bool { return w.Owner == "b1" }); where.Site != "b" {
		t.Errorf("its disk is at %+v", where)
	}
	t.Logf("%+v", moved.Steps)

	console.say("hello")
	console.expect("@heard hello")
	do("vm", "migrate", "web1", "--back", "--cold", "--force")
	attachConsole(t, s.Folder("c"), "web1").expect("@start 3")
	fails(t, s.Host("c"), 4, []string{"already"}, "vm", "migrate", "web1", "--to", "a")

	for _, after := range []time.Duration{0, 100, 500, 1000} { // any moment is right
		cancelMove(t, s, after*time.Millisecond)
		awaitVM(t, do, "web1", api.VMRunning)
	}

	// The guest shuts itself down while its memory is sent.
	result := make(chan error, 1)
	go func() {
		_, err := s.Run(t.Context(), "a", "vm", "migrate", "web1", "--to", "b", "--bandwidth", "1M")
		result <- err
	}()
	awaitVM(t, do, "web1", api.VMMoving)
	attachConsole(t, s.Folder("a"), "web1").say("off")
	if err := <-result; err == nil || !strings.Contains(err.Error(), "shut down meanwhile") {
		t.Errorf("a guest that shuts itself down: %v", err)
	}
	do("vm", "start", "web1")

	// The target is down: the guest runs where it was.
	check(t, s.Kill("b"))
	if out, err := s.Run(t.Context(), "a", "--timeout", "5s", "vm", "migrate", "web1", "--to", "b"); err == nil {
		t.Errorf("moved to a host that is down: %s", out)
	}
	attachConsole(t, s.Folder("a"), "web1").expect("@start 4")
	do("vm", "rm", "--force", "web1")
}

// cancelMove begins a slow move of web1 from a to b, and cancels it. That breaks its streams, which is no failure.
func cancelMove(t *testing.T, s *e2e.Sites, after time.Duration) {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = s.Run(t.Context(), "a", "vm", "migrate", "web1", "--to", "b", "--bandwidth", "1M") // its job tells the result
	}()
	client := s.Client("a")
	defer client.Close()
	var move api.Job
	testkit.Eventually(t, "the move has begun", func() bool {
		list, err := client.Jobs(t.Context())
		check(t, err)
		i := slices.IndexFunc(list.Jobs, func(j api.Job) bool { return j.State == job.Running && j.About == "web1" })
		if i >= 0 {
			move = list.Jobs[i]
		}
		return i >= 0
	})
	time.Sleep(after)
	_, err := client.CancelJob(t.Context(), move.ID)
	check(t, err)
	<-ended
	if move, err = client.Job(t.Context(), move.ID, api.MaxJobWait); err != nil || move.State != job.Cancelled {
		t.Errorf("a move that was cancelled after %v has the state %q and the error %+v: %v", after, move.State, move.Failure, err)
	}
}

// heartbeat records the first and the last beat that a guest printed.
type heartbeat struct {
	first, last     int
	firstAt, lastAt time.Time
}

// beats listens to a guest's heartbeat until the console ends, or until enough returns true.
func (c *vmConsole) beats(enough func(n int) bool) (b heartbeat) {
	c.t.Helper()
	for timeout := c.timeout(); ; {
		select {
		case line, open := <-c.lines:
			if !open {
				return b
			}
			n := 0
			if _, err := fmt.Sscanf(line.text, "@beat %d.", &n); err != nil {
				continue // a line that the move has cut
			}
			if b.last != 0 && n != b.last+1 {
				c.t.Fatalf("beat %d follows beat %d", n, b.last)
			}
			if b.first == 0 {
				b.first, b.firstAt = n, line.at
			}
			if b.last, b.lastAt = n, line.at; enough(n) {
				return b
			}
		case <-timeout:
			c.t.Fatalf("the heartbeat stands still at %d", b.last)
		}
	}
}

// consoleThere attaches to a VM's console as soon as it is at a site.
func consoleThere(t testing.TB, s *e2e.Sites, site, name string) *vmConsole {
	t.Helper()
	client := s.Client(site)
	defer client.Close()
	testkit.Eventually(t, name+" is at "+site, func() bool {
		vms, err := client.VMs(t.Context()) // as this host knows it, which takes no round trip
		return err == nil && slices.ContainsFunc(vms, func(vm api.VM) bool { return vm.Name == name && vm.Host == site+"/"+e2e.HostName(site) })
	})
	return attachConsole(t, s.Folder(site), name)
}

// moveTo moves the VM web1 to a site: with post-copy, or to a by an evacuation of b.
func moveTo(t testing.TB, s *e2e.Sites, to string) (moved api.Migration, err error) {
	if to != "a" {
		out, err := s.Run(t.Context(), "c", "--json", "vm", "migrate", "web1", "--to", to, "--post-copy")
		err = errors.Join(err, json.Unmarshal([]byte(out), &moved))
		return moved, err
	}
	var all struct {
		VMs []struct{ Migration api.Migration }
	}
	out, err := s.Run(t.Context(), "c", "--json", "vm", "evacuate", "--site", "b", "--to", to, "--bandwidth", "200M")
	if err = errors.Join(err, json.Unmarshal([]byte(out), &all)); err == nil && len(all.VMs) != 1 {
		err = fmt.Errorf("the evacuation moved %d VMs: %s", len(all.VMs), out)
	}
	if err != nil {
		return moved, err
	}
	return all.VMs[0].Migration, nil
}

// startReachable starts the VM web1 at site a, in the network blue. It returns its console, and
// a connection of a client in that network, at site c, and a function that makes another one.
func startReachable(t *testing.T, s *e2e.Sites, flags ...string) (*vmConsole, net.Conn, func() net.Conn) {
	t.Helper()
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	do("net", "create", "blue", "--subnet", "10.20.0.0/24")
	createVM(t, filepath.Dir(s.Folder("a")), do, "web1", append(flags, "--size", "64M", "--net", "blue")...)
	do("vm", "start", "web1")
	console := attachConsole(t, s.Folder("a"), "web1")
	console.expect("@configured")
	console.expect("@start 1")
	ns := netns(t, "client")
	attach(t, s, "c", "blue", "client", "--netns", ns)
	address := vmInfo(t, do, "web1").Nets[0].Address + ":7000"
	connect := func() net.Conn { return dialFrom(t, ns, address) }
	return console, connect(), connect
}

// A guest that writes to its disk every tenth of a second moves to another site and back while
// it runs. It never starts anew, no write is lost, and a client keeps its connection.
func TestVM_MigratesWhileItRuns(t *testing.T) {
	t.Parallel()
	s := startSites(t, 40*time.Millisecond, 0)
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	console, client, _ := startReachable(t, s)
	do("volume", "resize", "web1", "--size", "96M")
	talk(t, client, 1)
	watched := watch(t, func(ctx context.Context) (string, error) { return s.Run(ctx, "c", "vm", "console", "web1") })
	console.say("beat")
	last := console.beats(func(n int) bool { return n >= 10 }).last
	for _, to := range []string{"b", "a"} {
		result := make(chan error, 1)
		var moved api.Migration
		go func() {
			var err error
			if moved, err = moveTo(t, s, to); err != nil {
				err = fmt.Errorf("to %s: %w", to, err)
			}
			result <- err
		}()
		next := consoleThere(t, s, to, "web1")
		arrived := next.beats(func(int) bool { return true })
		left := console.beats(func(int) bool { return false }) // its process has ended
		check(t, <-result)
		talk(t, client, 2)
		if left.last < last || arrived.first <= left.last || arrived.first > left.last+2 { // the move may cut one line
			t.Errorf("to %s: the guest left at beat %d and arrived at %d", to, left.last, arrived.first)
		}
		t.Logf("to %s: %+v, %d bytes missing, pause at most %.0f ms, between two beats %v", to, moved.Steps, moved.MissingBytes, moved.PauseMs, arrived.firstAt.Sub(left.lastAt))
		if vm := vmInfo(t, do, "web1"); vm.State != api.VMRunning || vm.Host != to+"/"+to+"1" || vm.Restarts != 0 {
			t.Errorf("after the move to %s: %+v", to, vm)
		}
		console, last = next, arrived.last
	}
	var history api.VMHistory
	check(t, json.Unmarshal([]byte(do("--json", "vm", "info", "web1", "--history")), &history))
	if m := history.Migrations; len(m) != 2 || m[0].From != "a/a1" || m[1].From != "b/b1" || m[1].PauseMs == 0 || m[1].Steps[1].Bytes == 0 {
		t.Errorf("its history is %+v", history)
	}
	last = console.beats(func(n int) bool { return n > last+5 }).last
	console.say("stop")
	console.say("grown")
	console.expect("@heard grown")
	do("vm", "stop", "--force", "web1")
	if text := watched(); !strings.Contains(text, fmt.Sprintf("@beat %d.", last)) {
		t.Errorf("vm console has not followed the VM to beat %d: %q", last, text[max(0, len(text)-1000):])
	}
	guest := dial(t, s.Host("a").URL("web1"))
	disk := make([]byte, 16)
	check(t, guest.ReadAt(t.Context(), disk, 512*16))
	check(t, guest.Close())
	if n, err := strconv.Atoi(strings.TrimSpace(string(disk))); err != nil || n < last {
		t.Errorf("the disk has beat %q, the guest printed %d", disk, last)
	}
	do("vm", "rm", "web1")
	do("net", "detach", "blue", "client")
	do("net", "rm", "blue") // the VM's port is gone, too
}
