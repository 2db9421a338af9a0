//go:build soak

package e2e_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/testkit"
)

func TestKernelMount_Debian12(t *testing.T) { passesInGuest(t, "testdata/kernel-mount", "fuse") }

// verifyingGuest overwrites the last 32 MiB of its disk, piece by piece. Before each write it compares what an earlier one has
// left there. It flushes only now and then, and prints the size of the disk in MiB after each round.
const verifyingGuest = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
trap 'echo @failed; poweroff -f' EXIT
set -e
n=0
while read -r sectors </sys/block/vda/size; do
	at=$((sectors / 128 - (n += 1) % 8 * 64 - 1))
	[ ! -e /$at ] || dd if=/dev/vda bs=64k skip=$at count=1 iflag=direct status=none | cmp - /$at
	dd if=/dev/urandom of=/$at bs=64k count=1 status=none
	[ $((n % 5)) = 0 ] && flush=,fsync || flush=
	dd if=/$at of=/dev/vda bs=64k seek=$at oflag=direct conv=notrunc$flush status=none
	echo "@verified $((sectors / 2048))"
done
`

// guestOnAFile starts that guest as docs/files.md does, and returns its console and its monitor.
func guestOnAFile(m *bare) (*vmConsole, net.Conn) {
	kernel, err := e2e.FetchKernel(m.t.Context(), kernelCache)
	check(m.t, err)
	m.put(kernel.Path, "kernel")
	check(m.t, kernel.MakeInitramfs(m.t.Context(), filepath.Join(m.root, "root/initrd"), verifyingGuest, "virtio_pci", "virtio_blk"))
	m.do(`truncate -s 64M /mnt/scs/disk
systemd-run --unit guest --same-dir qemu-system-x86_64 -m 256 -nodefaults -display none -no-reboot -kernel kernel -initrd initrd \
	-append 'console=ttyS0 quiet panic=-1' -serial unix:/c,server,nowait -monitor unix:/m,server,nowait \
	-drive id=disk,if=virtio,format=raw,cache=none,aio=native,discard=unmap,file=/mnt/scs/disk`)
	dial := func(name string) (conn net.Conn) {
		testkit.Eventually(m.t, "QEMU listens", func() bool {
			conn, err = net.Dial("unix", "/proc/"+m.init+"/root/"+name)
			return err == nil
		})
		return conn
	}
	return listenTo(m.t, dial("c")), dial("m")
}

// longestPause does something, waits until the guest has verified all its pieces twice, and returns its longest round.
func longestPause(m *bare, guest *vmConsole, script string) (longest time.Duration) {
	last := time.Now()
	m.do(script)
	for done, rounds := time.Now(), 0; rounds < 16 || last.Sub(done) < 2*time.Second; { // systemd limits the rate of starts
		select {
		case line := <-guest.lines:
			if !strings.HasPrefix(line.text, "@verified") {
				m.t.Fatalf("after %s the guest says %q", script, line.text)
			}
			longest, last = max(longest, line.at.Sub(last)), line.at
			if line.at.After(done) {
				rounds++
			}
		case <-time.After(bootLimit):
			m.t.Fatalf("after %s the guest hangs", script)
		}
	}
	return longest.Round(10 * time.Millisecond)
}

// killService returns a script that kills the main process or all processes of the service, and waits for its restart.
func killService(whom string) string {
	return `started() { systemctl show --value --property=ActiveEnterTimestampMonotonic scstore; }; before=$(started)
systemctl kill --kill-who=` + whom + ` -s KILL scstore; for _ in $(seq 100); do sleep 1; [ $(started) = $before ] || break; done`
}

// leftNothing waits for much less than the keeper's patience.
const leftNothing = `timeout 20 sh -c 'while grep -qs "fuse.scstor[e]\|keep-moun[t]" /proc/mounts /proc/[0-9]*/cmdline; do sleep 0.2; done'`

func mountedService(t *testing.T, makePackage func(m *bare)) *bare {
	m := bootBare(t, "ams1")
	makePackage(m)
	m.do(`dpkg --install scstore.deb; scstore setup --site ams </dev/null; mkdir /mnt/scs
echo '/var/lib/scstore /mnt/scs fuse.scstore _netdev,x-systemd.after=scstore.service 0 0' >>/etc/fstab
systemctl daemon-reload; systemctl start mnt-scs.mount; echo kept >/mnt/scs/f; sync /mnt/scs/f`)
	return m
}

// nativeDeb is debs without the minutes for another processor.
var nativeDeb = sync.OnceValue(func() error {
	_, err := e2e.Output(context.Background(), "make", "-C", "..", "deb", "VERSION=1", "ARCHS=amd64")
	return err
})

func thisPackage(m *bare) {
	check(m.t, nativeDeb())
	m.put("../build/scstore_1_amd64.deb", "scstore.deb")
}

func TestServiceMount_AGuestGoesOn(t *testing.T) {
	m := mountedService(t, thisPackage)
	m.do("dpkg-deb -R scstore.deb next; sed -i 's/^Version: .*/&.1/' next/DEBIAN/control; dpkg-deb -Znone -b next next.deb")
	guest, monitor := guestOnAFile(m)
	defer monitor.Close()
	size := 64
	for _, c := range []struct {
		what, script string
		times        int
	}{
		{"nothing", "true", 3}, {"restart", "systemctl restart scstore", 10}, {"kill", killService("main"), 10},
		{"upgrade", "dpkg --install next.deb", 1}, {"kill with the keeper", killService("all"), 3},
	} {
		guest.expect("@verified " + strconv.Itoa(size))
		var pauses []time.Duration
		for range c.times {
			pauses = append(pauses, longestPause(m, guest, c.script))
		}
		t.Logf("| %s | %v | %v |", c.what, slices.Max(pauses), pauses)
		size += 64
		fmt.Fprintf(monitor, "block_resize disk %dM\n", size)
	}
	guest.expect("@verified " + strconv.Itoa(size))
	m.do("systemctl stop scstore; " + leftNothing)
	guest.expect("@failed")
}

func TestServiceMount_NothingWaitsForAServiceThatIsDown(t *testing.T) {
	m := mountedService(t, thisPackage)
	m.do(`cd /etc/systemd/system; mkdir scstore.service.d
printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestartSec=1h\n' >scstore.service.d/slow.conf; systemctl daemon-reload`)
	const (
		up     = "systemctl restart scstore; scstore mount /mnt/scs; grep kept /mnt/scs/f; "
		crash  = "systemctl kill --kill-who=main -s KILL scstore; sleep 1; "
		inUse  = "systemd-run sh -c 'while echo more; do sleep 0.1; done >>/mnt/scs/f'; sleep 1; "
		within = "timeout 30 "
		failed = "; if timeout 30 touch /mnt/scs/new; then exit 1; fi; grep /mnt/scs /proc/mounts; umount --lazy /mnt/scs"
	)
	m.do("exec 3</mnt/scs/f; " + crash + "sleep 1; " + within + "systemctl daemon-reload; systemctl restart scstore; grep kept <&3")
	for _, script := range []string{
		"scstore umount /mnt/scs", crash + within + "umount /mnt/scs", crash + within + "scstore umount /mnt/scs",
		inUse + crash + within + "systemctl stop scstore" + failed, inUse + crash + within + "dpkg --remove scstore" + failed,
	} {
		m.do(up + script + "; " + leftNothing)
	}
	m.do("dpkg --install scstore.deb; " + up + inUse + crash + "systemctl poweroff || true")
	began := time.Now()
	testkit.Eventually(t, "the machine is off", func() bool { _, err := os.Stat("/proc/" + m.init + "/root"); return err != nil })
	t.Logf("the shutdown took %s", rounded(time.Since(began)))
	m.boot()
	m.do("grep kept /mnt/scs/f")
}

func TestServiceMount_UpgradeFromRelease04(t *testing.T) {
	m := mountedService(t, func(m *bare) {
		const build = "git clone -q .. $0; git -C $0 checkout -q 8350834; make -C $0 deb ARCHS=amd64; mv $0/build/*.deb $1/root/scstore.deb"
		tool(t, "sh", "-ec", build, t.TempDir(), m.root)
	})
	thisPackage(m)
	m.do("sed -i s/x-systemd.after/x-systemd.requires/ /etc/fstab; systemctl daemon-reload") // as the manual of 0.4 has it
	m.do(`exec 3>>/mnt/scs/f; dpkg --install scstore.deb 3>&-; if /bin/echo lost >&3; then exit 1; fi`)
	m.do(`exec 3>>/mnt/scs/f; systemctl restart scstore; echo more >&3; [ "$(xargs </mnt/scs/f)" = "kept more" ]`)
	m.do(`mkdir /bound; mount --bind /mnt/scs /bound; exec 3>>/bound/f; systemctl restart scstore; echo bound >&3; grep bound /mnt/scs/f`)
}

// The unit is that of another program, such as a script or a terminal multiplexer, which has started a host by hand.
func TestServiceMount_AStopInsideAnotherUnitEndsTheMount(t *testing.T) {
	m := bootBare(t, "ams1")
	thisPackage(m)
	m.do(`dpkg --install scstore.deb; systemctl stop scstore; mkdir /mnt/scs
cat >script <<'END'
set -e
PATH=$1 /usr/bin/scstore serve --dir /root/store --mount /mnt/scs &
until grep -q fuse.scstore /proc/mounts; do kill -0 $!; sleep 0.1; done
echo kept >/mnt/scs/f; kill $!; wait $!
! grep fuse.scstore /proc/mounts
END`)
	for _, path := range []string{"/usr/bin", "/without/systemctl"} {
		m.do("systemd-run --wait --pipe sh /root/script " + path + "; " + leftNothing)
	}
}
