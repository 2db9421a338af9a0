//go:build soak

package e2e_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"image/png"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

var pictureFile = flag.String("vm.picture", "", "file for a picture of the installer's first screen")

// debianLimit is how long an emulated Debian may take to boot.
const debianLimit = 10 * time.Minute

// debianFile returns the path of a result of testdata/debian-files.
func debianFile(t *testing.T, name string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join(filepath.Dir(kernelCache), "debian"))
	check(t, err)
	tool(t, "testdata/debian-files", dir)
	return filepath.Join(dir, name)
}

// The databases of the guest. The log of PostgreSQL is on another disk than its tables, so only a snapshot of one
// instant is sound.
const (
	startDatabases = `mke2fs -q -t ext4 -L data /dev/disk/by-id/virtio-%s; mount /srv; cd /
pg_ctlcluster $(pg_lsclusters -h | cut -d' ' -f1,2) stop
wal=$(echo /var/lib/postgresql/*/main/pg_wal); mv $wal /srv; ln -s /srv/pg_wal $wal
pg_ctlcluster $(pg_lsclusters -h | cut -d' ' -f1,2) start
sudo -u postgres pgbench -q -i
sqlite3 /srv/db 'create table a (n); insert into a values (0), (0)'
systemd-run -q --uid postgres pgbench -n -T 900 -R 20
systemd-run -q sh -c 'while sqlite3 /srv/db "begin; update a set n = n + 1 where rowid = 1; update a set n = n - 1 where rowid = 2; commit"; do :; done'
until [ $(sudo -u postgres psql -Atc 'select count(*) from pgbench_history') -gt 100 ]; do sleep 1; done`
	checkDatabases = `cd /; until pg_isready -q; do sleep 1; done; hostname
sudo -u postgres $(echo /usr/lib/postgresql/*/bin/pg_amcheck) --install-missing --heapallindexed --relation 'pgbench*' postgres
sudo -u postgres psql -Atc 'select count(*) > 100, sum(delta) = (select sum(abalance) from pgbench_accounts) from pgbench_history'
sqlite3 /srv/db 'pragma integrity_check; select sum(n), max(n) > 0 from a'`
)

// ssh runs a script as root in the guest behind an exposed port.
func (w *world) ssh(t *testing.T, port, script string) (string, error) {
	t.Helper()
	return within(t, w.ns, "sh", "-c", `echo "$0" | ssh -F none -i "$1" -p $2 -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error debian@$3 sudo sh -e`,
		script, filepath.Join(w.dir, "id"), port, hostA)
}

// boot starts a VM, and waits until cloud-init has ended.
func (w *world) boot(t *testing.T, name, port string) {
	t.Helper()
	run(t, w.a, "net", "expose", name+":22", "--port", port)
	run(t, w.a, "vm", "start", name)
	testkit.Wait{Limit: debianLimit}.Until(t, "ssh reaches "+name, func() bool {
		_, err := w.ssh(t, port, "test -e /var/lib/cloud/instance/boot-finished")
		if err != nil {
			time.Sleep(2 * time.Second) // each attempt takes the guest's processor
		}
		return err == nil
	})
}

// The first day of a VM. Host b has no capabilities, like a process that root does not run.
func TestDebian_FirstDay(t *testing.T) {
	disk, w := debianFile(t, "root.raw"), newWorld(t, "setpriv --bounding-set=-all --inh-caps=-all")
	do := func(args ...string) string { t.Helper(); return run(t, w.a, args...) }
	guest := func(port, script string) string {
		t.Helper()
		out, err := w.ssh(t, port, script)
		check(t, err)
		return out
	}
	begun, enough, sum := make(chan struct{}), make(chan struct{}), sha256.New()
	pages := http.NewServeMux()
	pages.Handle("/", http.FileServer(http.Dir(debianFile(t, "packages"))))
	pages.HandleFunc("/long", func(to http.ResponseWriter, _ *http.Request) {
		close(begun)
		for seed := uint64(0); t.Context().Err() == nil; seed++ {
			select {
			case <-enough:
				return
			case <-time.After(20 * time.Millisecond):
				_, _ = io.MultiWriter(sum, to).Write(random(8*kib, seed)) // the sum tells
			}
		}
	})
	l := listenIn(t, w.ns, farServer+":80")
	go func() { _ = (&http.Server{Handler: pages, ReadHeaderTimeout: debianLimit}).Serve(l) }() // it ends with its socket

	tool(t, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(w.dir, "id"))
	do("image", "import", disk, "debian")
	do("vm", "create", "web1", "--image", "debian", "--memory", "512M", "--net", "default", "--ssh-key", filepath.Join(w.dir, "id.pub"))
	w.boot(t, "web1", "2201")
	guest("2201", "apt-get update; apt-get install -y nginx; curl -fsS localhost")

	loaded := make(chan string, 1)
	go func() {
		out, err := w.ssh(t, "2201", "curl -fsS www.example.org/long | sha256sum")
		loaded <- fmt.Sprint(out, err)
	}()
	<-begun
	do("vm", "migrate", "web1", "--to", "b")
	if e := vmInfo(t, do, "web1").Nets[0].Exit; e == nil || e.Kind != api.ExitUser {
		t.Errorf("its way out at b: %+v", e)
	}
	t.Log(do("vm", "info", "web1"), guest("2201", "apt-get update"))
	do("vm", "migrate", "web1", "--to", "a")
	close(enough)
	if got := <-loaded; !strings.HasPrefix(got, fmt.Sprintf("%x", sum.Sum(nil))) {
		t.Errorf("the download over two moves: %s", got)
	}

	do("volume", "create", "data", "--size", "256M")
	serial := decoded[api.VM](t, do("--json", "vm", "attach", "web1", "data")).Disks[1].Serial
	guest("2201", fmt.Sprintf("until [ -e /dev/disk/by-id/virtio-%s ]; do sleep 1; done\n"+startDatabases, serial, serial))
	t.Log(do("--json", "vm", "snapshot", "web1@s", "--quiesce"), do("vm", "ls", "--usage"))
	do("vm", "stop", "--force", "web1")
	snapshotFile(t, w.a, "web1@s", 64*mib, "/etc/hostname")
	snapshotFile(t, w.a, "data@s", 0, "db")
	do("vm", "clone", "web1@s", "web2")
	w.boot(t, "web2", "2202")
	if got := strings.Fields(guest("2202", checkDatabases)); fmt.Sprint(got) != "[web2 t|t ok 0|1]" {
		t.Errorf("the clone says %q", got)
	}
	do("vm", "stop", "web2")
}

func TestDebian_AnInstallerShowsItsFirstScreen(t *testing.T) {
	dir := t.TempDir()
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	run(t, s, "image", "import", debianFile(t, "installer.iso"), "debian.iso")
	run(t, s, "vm", "create", "new", "--size", "4G", "--cdrom", "debian.iso", "--disk-bus", "sata")
	run(t, s, "vm", "start", "new")
	v := view(t, dir, "new")
	testkit.Wait{Limit: debianLimit}.Until(t, "its picture fills the screen", func() bool { return v.look() > 640*480*9/10 })
	if *pictureFile != "" {
		time.Sleep(2 * time.Second) // the menu follows its background
		v.look()
		f, err := os.Create(*pictureFile)
		check(t, err)
		check(t, png.Encode(f, v.picture))
		check(t, f.Close())
	}
	const enter = 0xff0d
	testkit.Wait{Limit: debianLimit}.Until(t, "a key starts the installer", func() bool {
		v.press(enter)
		return v.look() < 640*480/2
	})
}

// press presses a key, by its number in X11.
func (v *viewer) press(key uint16) {
	v.t.Helper()
	v.send(4, 1, 0, 0, 0, 0, byte(key>>8), byte(key), 4, 0, 0, 0, 0, 0, byte(key>>8), byte(key))
}

func TestDebian_ADomainOfLibvirtRuns(t *testing.T) {
	dir, files := t.TempDir(), t.TempDir()
	s := serve(t, dir)
	t.Cleanup(func() { check(t, e2e.KillMachines(dir)) })
	tool(t, "qemu-img", "create", "-f", "qcow2", filepath.Join(files, "data.qcow2"), "64M")
	check(t, os.WriteFile(filepath.Join(files, "old.xml"), fmt.Appendf(nil, `<domain type='kvm'><name>old</name><memory unit='MiB'>512</memory><devices>
<disk type='file' device='disk'><driver type='raw'/><source file='%s'/><target dev='sda' bus='scsi'/></disk>
<disk type='file' device='disk'><driver type='qcow2'/><source file='data.qcow2'/><target dev='sdb' bus='scsi'/></disk>
<controller type='scsi' model='virtio-scsi'/></devices></domain>`, debianFile(t, "root.raw")), 0o600))
	run(t, s, "vm", "import", filepath.Join(files, "old.xml"))
	run(t, s, "vm", "start", "old")
	console, heard := attachConsole(t, dir, "old"), ""
	testkit.Wait{Limit: debianLimit}.Until(t, "Debian boots with both disks", func() bool {
		for len(console.lines) > 0 {
			heard += (<-console.lines).text
		}
		return strings.Contains(heard, "131072 512-byte logical blocks") && strings.Contains(heard, "Welcome to")
	})
}

func TestVM_AGuestWithUEFIMoves(t *testing.T) {
	s, of := shellVM(t, "web", "--memory", "512M", "--firmware", "uefi")
	const variable = "/sys/firmware/efi/efivars/Test-11111111-2222-3333-4444-555555555555"
	const mount = "mount -t efivarfs none /sys/firmware/efi/efivars && "
	of("a")("vm", "start", "web")
	consoleThere(t, s, "a", "web").expect("@ready")
	of("a")("vm", "migrate", "web", "--to", "b")
	consoleThere(t, s, "b", "web").do(mount+`printf '\007\000\000\000kept' >/run/v && cp /run/v %s`, variable)
	of("b")("vm", "migrate", "web", "--to", "c", "--cold")
	guest := consoleThere(t, s, "c", "web")
	guest.expect("@ready")
	guest.do(mount+"grep -q kept %s", variable)
}
