//go:build soak

package e2e_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// machineScript gives a site the folders and the name of a machine of its own. $1 is the folder that has them.
const machineScript = `set -e
mkdir -p "$1/etc" && cp -a /etc/apparmor.d "$1/etc"
for folder in run etc/libvirt etc/apparmor.d var/lib/libvirt var/log/libvirt var/cache/libvirt; do
	mkdir -p "$1/$folder" && mount --bind "$1/$folder" "/$folder"
done
# With a /dev/kvm that does not work, libvirt probes QEMU again for each command.
mkdir "$1/dev" && mount -t tmpfs -o mode=755 dev "$1/dev"
cp -a /dev/null /dev/zero /dev/random /dev/urandom /dev/fuse /dev/net "$1/dev" && mount --bind "$1/dev" /dev
hostname "$2"
printf '%s\n' 'listen_tls=0' 'listen_tcp=1' 'auth_tcp="none"' 'auth_unix_rw="none"' "host_uuid=\"$(cat /proc/sys/kernel/random/uuid)\"" >/etc/libvirt/libvirtd.conf
printf '%s\n' 'stdio_handler="file"' 'cgroup_controllers=[]' 'security_driver="none"' 'remember_owner=0' 'dynamic_ownership=0' 'namespaces=[]' >/etc/libvirt/qemu.conf
[ -z "$3" ] || echo "user=\"$3\"" >>/etc/libvirt/qemu.conf
install -d -m 777 /run/guest
exec sleep infinity`

const scribeInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
for module in /modules/*; do insmod "$module"; done
ip link set eth0 up 2>/dev/null && ip addr add ` + scribeAddress + `/24 dev eth0 && { nc -ll -p 7000 -e cat & }
until [ -e /dev/vdb ]; do sleep 0.1; done
exec /scribe
`

const scribeAddress = "10.20.0.20"

// scribeDomain has an odd amount of memory, which libvirt's own element would round. QEMU before 9.0 loses writes to the
// memory of an emulated guest that migrates (see package vmm/qemu), unless the size is no multiple of 256 KiB.
const scribeDomain = `<domain type='qemu' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>web</name><uuid>6d1f7c0e-3b1a-4c57-9a52-0d3f8e2b7a11</uuid>
  <memory unit='MiB'>2</memory>
  <os><type arch='x86_64' machine='pc'>hvm</type><kernel>%[1]s/kernel</kernel><initrd>%[1]s/initrd</initrd><cmdline>console=ttyS0 quiet no_timer_check</cmdline></os>
  <features><acpi/></features>
  <devices>
    <controller type='usb' model='none'/><memballoon model='none'/>
    <serial type='unix'><source mode='bind' path='/run/guest/console'/><log file='/run/guest/log' append='on'/></serial>
    %[2]s
  </devices>
  <qemu:commandline>
    <qemu:arg value='-object'/><qemu:arg value='memory-backend-ram,id=odd,size=163848K'/>
    <qemu:arg value='-machine'/><qemu:arg value='memory-backend=odd'/><qemu:arg value='-m'/><qemu:arg value='size=163848K'/>
  </qemu:commandline>
</domain>`

// libvirts is a cluster of three sites. The machines of a and b each run Debian's libvirt daemon, which knows one domain.
// Its guest is testdata/scribe.
type libvirts struct {
	t       *testing.T
	s       *e2e.Sites
	dir     string
	binary  string
	sites   []string          // the two with a machine
	holders map[string]string // by site, the process that has the machine's namespaces
}

var libvirtSites = []string{"a", "b"}

// opposite returns the other site with a machine, or its host.
func opposite(site string) string { return map[byte]string{'a': "b", 'b': "a"}[site[0]] + site[1:] }

// startLibvirts starts the machines. QEMU runs as user, or as libvirt's own if that is empty.
func startLibvirts(t *testing.T, rtt time.Duration, bitsPerSecond int64, user string) *libvirts {
	t.Helper()
	binary, err := forced()
	check(t, err)
	l := newMachines(t, openFolder(t), libvirtSites, user)
	l.binary = binary
	wrapper := filepath.Join(l.dir, "scstore")
	check(t, testkit.WriteProgram(wrapper, fmt.Appendf(nil, "#!/bin/sh\nexec ${MACHINE:+nsenter -m -u -t $MACHINE} %s \"$@\"\n", binary)))
	env := func(site string) []string {
		return []string{"MACHINE=" + l.holders[site], "SCSTORE_FAILPOINTS=" + l.path(site, "")}
	}
	l.s = openSites(t, e2e.SitesOptions{Binary: wrapper, Dir: l.dir, RTT: rtt, BitsPerSecond: bitsPerSecond, Env: env})
	l.setUp(func(string) string { return binary })
	return l
}

// openFolder returns a temporary folder that QEMU's user can pass, and whose path is short enough for sockets.
func openFolder(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "scstore-libvirt-") //nolint:usetesting // see above
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })
	check(t, os.Chmod(dir, 0o755))
	return dir
}

// newMachines makes the namespaces of the machines. They see the file systems that are mounted now.
func newMachines(t *testing.T, dir string, sites []string, user string) *libvirts {
	t.Helper()
	tool(t, "libvirtd", "--version")
	l := &libvirts{t: t, dir: dir, sites: sites, holders: map[string]string{}}
	for _, site := range sites {
		holder := exec.Command("unshare", "--mount", "--uts", "sh", "-c", machineScript, "sh", l.path(site, ""), site, user)
		holder.Stderr = os.Stderr
		check(t, e2e.StartChild(holder))
		t.Cleanup(func() { _, _ = holder.Process.Kill(), holder.Wait() })
		testkit.Eventually(t, "the machine has its folders", func() bool { return isThere(l.path(site, "run/guest")) })
		l.holders[site] = strconv.Itoa(holder.Process.Pid)
	}
	return l
}

// setUp starts libvirt on each machine, and connects it with the host that runs there.
func (l *libvirts) setUp(binaryAt func(site string) string) {
	l.makeGuest()
	for _, site := range l.sites {
		l.startDaemon(site)
		l.t.Cleanup(func() { l.killQEMU(site) })
		l.must(l.in(site, binaryAt(site), "--host", "unix:"+l.s.Folder(site)+"/api.sock", "libvirt", "setup"))
	}
}

func isThere(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// path returns a file of a site's machine.
func (l *libvirts) path(site, name string) string { return filepath.Join(l.dir, "machine-"+site, name) }

func (l *libvirts) makeGuest() {
	kernel, err := e2e.FetchKernel(l.t.Context(), kernelCache)
	check(l.t, err)
	initrd := filepath.Join(l.dir, "initrd")
	tool(l.t, "env", "CGO_ENABLED=0", "go", "build", "-ldflags=-s", "-o", initrd+".d/scribe", "./testdata/scribe")
	check(l.t, kernel.MakeInitramfs(l.t.Context(), initrd, scribeInit, "virtio_pci", "virtio_blk", "virtio_net"))
	tool(l.t, "install", "-m", "644", kernel.Path, filepath.Join(l.dir, "kernel"))
}

// spawn starts a program on a site's machine, until the end of the test.
func (l *libvirts) spawn(site string, argv ...string) {
	cmd := l.s.Command(l.t.Context(), site, "nsenter", append([]string{"-m", "-u", "-t", l.holders[site]}, argv...)...)
	check(l.t, cmd.Start())
	l.t.Cleanup(func() { _ = cmd.Wait() })
}

func (l *libvirts) startDaemon(site string) {
	l.spawn(site, "libvirtd", "--listen")
	testkit.Eventually(l.t, "libvirt answers", func() bool {
		_, err := l.virsh(site, "list")
		return err == nil
	})
}

// in runs a program on a site's machine.
func (l *libvirts) in(site string, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(l.t.Context(), 5*time.Minute)
	defer cancel()
	var out strings.Builder
	cmd := l.s.Command(ctx, site, "nsenter", append([]string{"-m", "-u", "-t", l.holders[site], "env", "LC_ALL=C"}, argv...)...)
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%v at site %s: %w: %s", argv, site, err, out.String())
	}
	return strings.TrimSpace(out.String()), nil
}

func (l *libvirts) virsh(site string, args ...string) (string, error) {
	return l.in(site, append([]string{"virsh", "--connect", "qemu:///system"}, args...)...)
}

func (l *libvirts) must(out string, err error) string {
	l.t.Helper()
	check(l.t, err)
	return out
}

// file writes a file that both machines see, and returns its path.
func (l *libvirts) file(name, content string) string {
	path := filepath.Join(l.dir, name)
	check(l.t, os.WriteFile(path, []byte(content), 0o644))
	return path
}

// create creates the volumes "system" and "data" at site a, and returns the XML of these disks. The second has qcow2.
func (l *libvirts) create() string {
	for _, name := range []string{"system", "data"} {
		at(l.t, l.s, l.sites[0], "volume", "create", name, "--size", "64M")
	}
	tool(l.t, "qemu-img", "create", "-f", "qcow2", l.s.Host(l.sites[0]).URL("data"), "32M")
	return l.disks("system", "data")
}

func (l *libvirts) disks(raw, qcow2 string) string {
	return l.disk(raw, "vda") + strings.Replace(l.disk(qcow2, "vdb"), "type='raw'", "type='qcow2'", 1)
}

func (l *libvirts) disk(volume, target string) string {
	return at(l.t, l.s, l.sites[0], "nbd", "url", volume, "--libvirt", "--target", target)
}

// define defines the domain at both sites.
func (l *libvirts) define(devices string) {
	for _, site := range l.sites {
		l.must(l.virsh(site, "define", "--validate", l.file("web.xml", fmt.Sprintf(scribeDomain, l.dir, devices))))
	}
}

// said returns the numbers that the guest has printed after a word, at a site. A fault ends the test.
func (l *libvirts) said(site, word string) (numbers []int) {
	l.t.Helper()
	text, _ := os.ReadFile(l.path(site, "run/guest/log")) // there is none before the first guest
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, "FAULT") || strings.Contains(line, "I/O error") {
			l.t.Fatalf("the guest says at site %s: %s", site, line)
		}
		// A migration or a kill may cut a line, so only whole ones count.
		var n, twice int
		if _, err := fmt.Sscanf(line[max(strings.LastIndex(line, word), 0):], word+" %d %d\r\n", &n, &twice); err == nil && n == twice && strings.HasSuffix(line, "\n") {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// await calls do, waits until the guest has said a word so many more times, and returns the last number.
func (l *libvirts) await(site, word string, times int, do func()) int {
	l.t.Helper()
	list := l.said(site, word)
	want := len(list) + times
	do()
	testkit.Eventually(l.t, fmt.Sprintf("the guest says %q at site %s", word, site), func() bool {
		time.Sleep(100 * time.Millisecond)
		list = l.said(site, word)
		return len(list) >= want
	})
	return list[len(list)-1]
}

// works waits until the guest has verified more records at a site, and that site owns its disks.
func (l *libvirts) works(site string, volumes ...string) {
	l.t.Helper()
	l.await(site, "verified", 10, func() {})
	for _, volume := range volumes {
		awaitOwner(l.t, l.s, volume, site)
	}
}

// acknowledged returns the last record that was acknowledged. Two writers would both acknowledge the same one.
func (l *libvirts) acknowledged() int {
	l.t.Helper()
	all := slices.Sorted(slices.Values(slices.Concat([]int{0}, l.said(l.sites[0], "ack"), l.said(l.sites[1], "ack"))))
	if n := len(all); len(slices.Compact(slices.Clone(all))) != n {
		l.t.Fatal("a record was acknowledged twice")
	}
	return all[len(all)-1]
}

// forget empties the logs, for a guest with other disks.
func (l *libvirts) forget() {
	for _, site := range l.sites {
		check(l.t, os.RemoveAll(l.path(site, "run/guest/log")))
	}
}

// start starts the domain, whose guest has to find every acknowledged record. It returns the last one that it finds.
func (l *libvirts) start(site string) int {
	l.t.Helper()
	want := l.acknowledged()
	got := l.await(site, "boot", 1, func() { l.must(l.virsh(site, "start", "web")) })
	if got < want {
		l.t.Fatalf("the guest finds %d records at site %s, and %d were acknowledged", got, site, want)
	}
	l.works(site)
	return got
}

// tell gives the guest a command, and returns its longest request since the last one.
func (l *libvirts) tell(site, command string) time.Duration {
	l.t.Helper()
	conn, err := net.Dial("unix", l.path(site, "run/guest/console"))
	check(l.t, err)
	defer func() { _ = conn.Close() }()
	go func() { _, _ = io.Copy(io.Discard, conn) }()
	return time.Duration(l.await(site, "done", 1, func() { fmt.Fprintln(conn, command) })) * time.Microsecond
}

func (l *libvirts) migrate(from string, flags ...string) (string, error) {
	host, _, _ := net.SplitHostPort(l.s.Addr(opposite(from), 1))
	if !slices.Contains(flags, "--offline") {
		flags = append(flags, "--live")
	}
	return l.virsh(from, append([]string{"migrate", "web", "qemu+tcp://" + host + "/system", "tcp://" + host}, flags...)...)
}

func (l *libvirts) state(site string) string {
	return l.must(l.virsh(site, "domstate", "--reason", "web"))
}

// kill kills a process of a site's machine by its file, if it runs.
func (l *libvirts) kill(site, file string) {
	text, _ := os.ReadFile(l.path(site, file)) // libvirt removes it with the process
	if pid, _ := strconv.Atoi(strings.TrimSpace(string(text))); pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have just ended
	}
}

func (l *libvirts) killQEMU(site string) { l.kill(site, "run/libvirt/qemu/web.pid") }

// restart kills the scstore of a site, and starts it again.
func (l *libvirts) restart(site string) {
	check(l.t, l.s.Kill(site))
	check(l.t, l.s.Start(l.t.Context(), site))
}

// sends reports whether a migration has begun to send memory.
func (l *libvirts) sends(site string) bool {
	job, _ := l.virsh(site, "domjobinfo", "web") // it may fail while the job begins
	return strings.Contains(job, "Memory processed")
}
