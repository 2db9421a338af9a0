//go:build soak

package e2e_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"scstore/e2e"
	"scstore/internal/testkit"
)

// debs builds the packages once, and returns their files by processor.
var debs = sync.OnceValues(func() (map[string]string, error) {
	_, err := e2e.Output(context.Background(), "make", "-C", "..", "deb", "VERSION=1")
	return map[string]string{"amd64": "../build/scstore_1_amd64.deb", "arm64": "../build/scstore_1_arm64.deb"}, err
})

func deb(t *testing.T, arch string) string {
	files, err := debs()
	check(t, err)
	return files[arch]
}

// bare is a Debian with nothing but systemd, QEMU and curl, booted in namespaces of its own.
type bare struct {
	t        *testing.T
	root, ns string
	init     string // process id
}

// bootScript boots the root $1 in the network namespace $2, and in a new cgroup with the same name.
const bootScript = `mount -t cgroup2 none /sys/fs/cgroup; mkdir -p /sys/fs/cgroup/$2/$$; echo $$ >/sys/fs/cgroup/$2/$$/cgroup.procs
exec env SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 systemd-nspawn --quiet --boot --directory=$1 --network-namespace-path=/run/netns/$2 --register=no --keep-unit \
	--console=passive --link-journal=no --resolv-conf=off --bind=/dev/fuse --capability=CAP_NET_ADMIN --system-call-filter='bpf @memlock'`

func bootBare(t *testing.T, name string) *bare {
	m := &bare{t: t, root: filepath.Join(t.TempDir(), name), ns: netns(t, name)}
	unpackDebian(t, m.root)
	tool(t, "sh", "-ec", "echo $1 >$0/etc/hostname; mkdir -p $0/var/log/journal", m.root, name)
	m.boot()
	return m
}

// unpackDebian makes a root folder with a small Debian that has systemd and QEMU.
func unpackDebian(t *testing.T, root string) {
	archive, err := filepath.Abs(filepath.Join(filepath.Dir(kernelCache), "bare.tar"))
	check(t, err)
	tool(t, "sh", "-ec", `[ -e $0 ] || { mmdebstrap --variant=minbase --include=systemd,dbus,curl,qemu-system-x86,qemu-utils --format=tar \
	$(. /etc/os-release; echo $VERSION_CODENAME) $0.new; mv $0.new $0; }
mkdir $1; tar -xf $0 -C $1; rm -f $1/etc/dpkg/dpkg.cfg.d/99mmdebstrap`, archive, root)
}

func (m *bare) boot() {
	t, name := m.t, filepath.Base(m.root)
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", bootScript, "sh", m.root, m.ns)
	check(t, e2e.StartChild(cmd))
	t.Cleanup(func() {
		_, _ = cmd.Process.Signal(syscall.SIGTERM), cmd.Wait() // it shuts the system down
		_, err := e2e.Output(context.Background(), "unshare", "--mount", "sh", "-ec",
			"mount -t cgroup2 none /sys/fs/cgroup; [ ! -d /sys/fs/cgroup/$0 ] || find /sys/fs/cgroup/$0 -depth -type d -exec rmdir {} +", m.ns)
		check(t, err)
	})
	testkit.Eventually(t, name+" has booted", func() bool {
		children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid))
		m.init = strings.TrimSpace(string(children))
		out, _ := m.try("[ $(hostname) = " + name + " ] && systemctl is-active multi-user.target")
		return out == "active\n"
	})
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := e2e.Output(context.Background(), m.argv("journalctl --no-pager -n 40 -u scstore")...)
			t.Log(out)
		}
	})
}

func (m *bare) argv(script string) []string {
	return []string{"nsenter", "--target", m.init, "--all", "env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "sh", "-ec", "cd; " + script}
}

func (m *bare) try(script string) (string, error) { return toolError(m.t, m.argv(script)...) }

func (m *bare) do(script string) string { m.t.Helper(); return tool(m.t, m.argv(script)...) }

// put copies a file to root's home.
func (m *bare) put(file, name string) { tool(m.t, "cp", file, filepath.Join(m.root, "root", name)) }

func (m *bare) folder() string { return filepath.Join(m.root, "var/lib/scstore") }

// converse runs a command on a terminal, answers its questions, and returns the rest of what it prints.
func (m *bare) converse(command string, answers ...string) string {
	argv := m.argv("script -qec '" + command + "' /dev/null")
	cmd := exec.CommandContext(m.t.Context(), argv[0], argv[1:]...)
	keys, err := cmd.StdinPipe()
	check(m.t, err)
	out, err := cmd.StdoutPipe()
	check(m.t, err)
	check(m.t, e2e.StartChild(cmd))
	screen := bufio.NewReader(out)
	for _, answer := range answers {
		_, err := screen.ReadString(':')
		check(m.t, err)
		fmt.Fprint(keys, answer+"\r")
	}
	rest, _ := io.ReadAll(screen)
	if err := cmd.Wait(); err != nil {
		m.t.Fatalf("%s: %v\n%s", command, err, rest)
	}
	return string(rest)
}

// startGuest starts the tests' guest, and returns its console.
func (m *bare) startGuest(flags string) *vmConsole {
	files, err := guestFiles()
	check(m.t, err)
	m.put(files[0], "kernel")
	m.put(files[1], "initrd")
	m.do("scstore volume create disk --size 64M; scstore vm create linux --volume disk --memory 256M --kernel kernel --initrd initrd --append 'console=ttyS0 quiet' " + flags)
	m.do("scstore vm start linux")
	c := attachConsole(m.t, m.folder(), "linux")
	c.expect("@start 1")
	return c
}

// bootPair boots two machines with a cable between them, and gives both the package's file.
func bootPair(t *testing.T) (a, b *bare) {
	a, b = bootBare(t, "ams1"), bootBare(t, "fra1")
	tool(t, "sh", "-ec", `ip -n $0 link add cable up type veth peer name cable netns $1; ip -n $1 link set cable up
ip -n $0 addr add 192.0.2.1/24 dev cable; ip -n $1 addr add 192.0.2.2/24 dev cable`, a.ns, b.ns)
	a.put(deb(t, "amd64"), "scstore.deb")
	b.put(deb(t, "amd64"), "scstore.deb")
	return a, b
}

// If systemd went on starting a host that the cluster refuses, those starts would compete with setup for the data directory.
func TestPackage_ARefusedHostStaysDownUntilItJoinsAgain(t *testing.T) {
	a, b := bootPair(t)
	a.do("dpkg --install scstore.deb; scstore setup --site ams")
	join := func() {
		b.do("scstore setup --join " + a.do("scstore host token --site fra") + "scstore status --wait")
	}
	b.do("dpkg --install scstore.deb")
	join()
	b.do("systemctl stop scstore")
	a.do("systemctl stop scstore; scstore cluster recover --dir /var/lib/scstore --majority-is-lost; systemctl start scstore")
	b.do("systemctl start scstore || true")
	testkit.Eventually(t, "the service has given up", func() bool {
		return b.do("systemctl show --value -p ActiveState scstore") == "failed\n"
	})
	if restarts := b.do("systemctl show --value -p NRestarts scstore"); restarts != "0\n" {
		t.Errorf("systemd has started the host again %s times", strings.TrimSpace(restarts))
	}
	a.do("scstore status | grep 'has not joined since the cluster was recovered'")
	join()
}

func TestPackage_TwoSites(t *testing.T) {
	a, b := bootPair(t)
	a.put(echoImage(t), "echo.raw")
	address := forward(t, func() (net.Conn, error) {
		return socketIn(t, a.ns, func() (net.Conn, error) { return net.Dial("tcp", "192.0.2.1:7443") }), nil
	})

	begun := time.Now()
	a.do("apt-get install -y ./scstore.deb")
	said := a.converse("scstore setup", "", "ams", "")
	a.do("scstore image import echo.raw echo")
	page := openBrowser(t, address)
	page.logIn("admin", regexp.MustCompile(`password +(\w+)`).FindStringSubmatch(said)[1])
	page.press("VMs", "Create a VM")
	page.enter("Name", "web1")
	page.enter("Memory", "64M\r")
	page.press("Console")
	testkit.Eventually(t, "the guest answers", func() bool {
		page.do(chromedp.KeyEvent("hello"))
		return strings.Contains(page.text("pre"), "hello")
	})
	t.Logf("| first site, with a machine that answers on the page | 3 commands | %.0f s |\n%s", time.Since(begun).Seconds(), said)
	page.do(chromedp.Navigate("about:blank")) // the host will be restarted

	begun = time.Now()
	b.do("apt-get install -y ./scstore.deb")
	b.do("scstore setup --join " + a.do("scstore host token --site fra"))
	t.Logf("| second site | 3 commands | %.0f s |", time.Since(begun).Seconds())
	b.do("scstore status --wait; scstore vm migrate web1 --to fra")
	useUnderTheUnit(a, b)
	shutDown(a)
	remove(b)
}

// useUnderTheUnit tries what the limits of the service could break.
func useUnderTheUnit(a, b *bare) {
	t := a.t
	t.Log(a.do("systemd-analyze verify --man=no scstore.service 2>&1; systemd-analyze security --threshold=42 scstore.service >report; tail -1 report"))
	a.startGuest("--net default")
	if info := a.do("scstore net expose linux:7000 --port 7001; scstore --json vm info linux"); !strings.Contains(info, `"kind": "nftables"`) {
		t.Errorf("the kernel is not the way out: %s", info)
	}
	const answers = "bash -c 'exec 3<>/dev/tcp/192.0.2.1/7001; echo hello >&3; read -r -t 60 word <&3; [ $word = hello ]'"
	b.do(answers + "; scstore vm migrate linux --to fra --post-copy; " + answers + "; scstore vm migrate linux --to ams; scstore vm snapshot linux@one")
	a.do(`mkdir /mnt/scs; mount -t fuse.scstore /var/lib/scstore /mnt/scs; cp echo.raw /mnt/scs/copy; sync /mnt/scs/copy
systemctl restart scstore; cmp echo.raw /mnt/scs/copy
systemctl kill --kill-who=main -s KILL scstore; timeout 60 sh -c 'while ! cmp -s echo.raw /mnt/scs/copy; do sleep 1; done'
scstore status --wait; scstore umount /mnt/scs; ! mountpoint -q /mnt/scs`)
	b.do(answers)
	a.do(`useradd -G scstore ann; useradd bob; su ann -c 'scstore vm ls'; scstore doctor
ls /usr/share/man/man1/scstore-setup.1.gz /usr/share/bash-completion/completions/scstore`)
	if _, err := a.try("su bob -c 'scstore vm ls'"); err == nil {
		t.Error("a user outside of the group may use the socket")
	}
	a.do(`echo 'scrub-every: 1s' >>/etc/scstore/scstore.yaml; systemctl reload scstore; timeout 90 sh -c 'until scstore scrub --last; do sleep 1; done'`)
	a.do(`echo 'scrub-evry: 2s' >>/etc/scstore/scstore.yaml; if systemctl reload scstore; then exit 1; fi
scstore status | grep 'would fail to restart'; sed -i '$d' /etc/scstore/scstore.yaml; systemctl reload scstore`)
	b.do(`rm /etc/scstore/scstore.yaml.store; systemctl restart scstore; systemctl stop scstore
mount -t tmpfs missing /var/lib/scstore; if systemctl start scstore; then exit 1; fi; systemctl stop scstore
journalctl -u scstore | grep 'was set up before'; [ ! -e /var/lib/scstore/store.json ]
umount /var/lib/scstore; systemctl reset-failed; systemctl start scstore; scstore status --wait`)
	a.do("scstore vm stop --force web1") // the other one runs until the shutdown
}

// shutDown lets the service see a shutdown of its machine. The guest must switch itself off, and boot again afterwards.
func shutDown(m *bare) {
	m.do(`grep -qs '^Uid:.[12][0-9]\{9\}' /proc/[0-9]*/status; [ -z "$(scstore doctor | grep 'runs as')" ]`)
	m.do("systemctl poweroff || true")
	testkit.Eventually(m.t, "the machine is off", func() bool { _, err := m.try("true"); return err != nil })
	m.boot()
	m.do("scstore status --wait")
	attachConsole(m.t, m.folder(), "linux").expect("@start 2")
	if log := m.do("journalctl -u scstore"); !strings.Contains(log, "and so do its guests") || strings.Contains(log, "loses its power") || strings.Contains(log, "has failed") {
		m.t.Errorf("the guest was not shut down cleanly:\n%s", log)
	}
}

// remove removes the package, which keeps the data for the next installation.
func remove(m *bare) {
	m.do(`dpkg --remove scstore; test ! -e /usr/bin/scstore; test -e /etc/scstore/scstore.yaml; [ $(systemctl is-active scstore) = inactive ]
dpkg --install scstore.deb; scstore status --wait; scstore vm info web1
dpkg --purge scstore; test ! -e /etc/scstore; test -e /var/lib/scstore/store.json; [ -z "$(find /etc /usr -name '*scstore*')" ]`)
}

// releasePackage makes the package $2 from the program $1, with the unit that the release's documents have.
const releasePackage = `mkdir -p $0/DEBIAN $0/usr/lib/systemd/system; install -D $1 $0/usr/bin/scstore; chmod 755 $0
printf 'Package: scstore\nVersion: 0\nArchitecture: amd64\nMaintainer: test\nDescription: the release\n' >$0/DEBIAN/control
printf '[Service]\nType=notify\nExecStart=/usr/bin/scstore serve --dir /var/lib/scstore\nRestart=on-failure\nKillMode=process\nOOMPolicy=continue
[Install]\nWantedBy=multi-user.target\n' >$0/usr/lib/systemd/system/scstore.service
dpkg-deb -Znone --build $0 $2`

func TestPackage_Upgrade(t *testing.T) {
	m := bootBare(t, "ams1")
	tool(t, "sh", "-ec", releasePackage, t.TempDir(), releasedProgram(t, "1f40248"), filepath.Join(m.root, "root/old.deb"))
	m.put(deb(t, "amd64"), "new.deb")
	m.do("dpkg --install old.deb; systemctl enable --now scstore")
	c := m.startGuest("")
	c.say("beat")
	c.expect("@beat 5.")
	const process = "grep -ls ^qemu-system /proc/[0-9]*/comm || true"
	before, version := m.do(process), m.do("scstore --json status | grep version")
	for range 2 { // from the release, and from this package
		m.do("dpkg --install new.deb; scstore status --wait")
		c = attachConsole(t, m.folder(), "linux")
		c.say("again")
		c.expect("@heard again")
		c.beats(func(n int) bool { return n > 20 })
	}
	if m.do("scstore --json status | grep version") == version {
		t.Errorf("the host still has %s", version)
	}
	if vm := m.do("scstore --json vm info linux"); !strings.Contains(vm, `"restarts": 0`) || !strings.Contains(vm, `"running"`) || before == "" || m.do(process) != before {
		t.Errorf("the machine had the process %v: %s", before, vm)
	}
	m.do("scstore vm stop linux; scstore doctor")
}

// Both packages have the versions that their own make deb gives them. That of release 0.4 is a date.
func TestPackage_AptCountsItAsNewerThanRelease04(t *testing.T) {
	m := bootBare(t, "ams1")
	const build = `git clone -q .. $0; git -C $0 checkout -q 8350834; make -C $0 deb ARCHS=amd64; mv $0/build/*.deb $1/old.deb
make -C .. deb ARCHS=amd64; mv "$(ls -t ../build/scstore_[0-9]*.*_amd64.deb | head -n 1)" $1/new.deb`
	tool(t, "sh", "-ec", build, t.TempDir(), filepath.Join(m.root, "root"))
	m.do(`apt-get install -y ./old.deb; scstore setup --site ams </dev/null; scstore status --wait
scstore volume create db --size 1M; qemu-io -f raw -c 'write -P 7 0 64k' "$(scstore nbd url db)"`)
	said := m.do("apt-get install -y ./new.deb; scstore status --wait")
	t.Log(said)
	if !strings.Contains(said, "1 upgraded") {
		t.Error("apt has not upgraded the package")
	}
	m.do(`qemu-io -f raw -c 'read -P 7 0 64k' "$(scstore nbd url db)"`)
	if release, hosts := strings.TrimSpace(tool(t, "cat", "../cmd/scstore/VERSION")), m.do("scstore host ls"); !strings.Contains(hosts, release) {
		t.Errorf("the host does not run release %s:\n%s", release, hosts)
	}
}

func TestPackage_ForArm(t *testing.T) {
	dir := t.TempDir()
	tool(t, "dpkg-deb", "--extract", deb(t, "arm64"), dir)
	about := tool(t, "dpkg-deb", "--field", deb(t, "arm64"), "Architecture") + tool(t, "go", "version", "-m", filepath.Join(dir, "usr/bin/scstore"))
	if !strings.HasPrefix(about, "arm64\n") || !strings.Contains(about, "GOARCH=arm64") {
		t.Error(about)
	}
}

func TestPackage_MakeInstall(t *testing.T) {
	m := bootBare(t, "ams1")
	tool(t, "make", "-C", "..", "install", "DESTDIR="+m.root)
	m.put(echoImage(t), "echo.raw")
	m.do("scstore setup --site ams; scstore image import echo.raw echo; scstore vm create web1 --image echo --memory 64M; scstore vm start web1")
	m.do("curl -fsSk https://localhost:7443/ | grep 'scstore at ams1'")
	m.do("scstore vm stop --force web1") // its guest would keep the shutdown waiting
}
