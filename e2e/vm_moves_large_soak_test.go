//go:build soak

package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
)

const (
	largeMoves = 20
	// busyMiB is how much memory the program in the guest uses.
	busyMiB = 192
	// pauseSlack is by how much the silence that a client sees may differ from the reported pause.
	pauseSlack = time.Second
)

// busyInit is the init of a guest that checks its memory and answers clients.
const busyInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc; mount -t sysfs sys /sys
exec </dev/ttyS0 >/dev/ttyS0 2>&1
for module in /modules/*; do insmod "$module"; done
printf '#!/bin/sh\n[ $1 != bound ] || { ip addr add $ip/$mask dev eth0; ip link set eth0 mtu 1350; }\n' >/run/dhcp
chmod +x /run/dhcp
ip link set eth0 up
udhcpc -i eth0 -n -q -s /run/dhcp 2>/dev/null
nc -ll -p 7000 -e cat &
until netstat -ltn 2>/dev/null | grep -q ':7000 '; do sleep 0.1; done
exec /busy %d
`

// busyInitrd adds the program and its init to the initramfs of the tests' guests.
func busyInitrd(t *testing.T) (kernel, initrd string) {
	t.Helper()
	files, err := guestFiles()
	check(t, err)
	dir := t.TempDir()
	tool(t, "env", "CGO_ENABLED=0", "go", "build", "-o", filepath.Join(dir, "busy"), "./testdata/busy")
	check(t, os.WriteFile(filepath.Join(dir, "init"), fmt.Appendf(nil, busyInit, busyMiB), 0o755))
	initrd = filepath.Join(dir, "initrd")
	tool(t, "sh", "-c", `cp "$1" "$2/initrd" && cd "$2" && printf 'init\nbusy\n' | cpio --create --format=newc --quiet | gzip -1 >>initrd`, "sh", files[1], dir)
	return files[0], initrd
}

// TestVM_LargeGuestsMove moves guests with much memory there and back. They check their memory all the
// time, and a client never waits for longer than the reported pause.
func TestVM_LargeGuestsMove(t *testing.T) {
	kernel, initrd := busyInitrd(t)
	for _, gib := range []int{1, 4, 8} {
		t.Run(fmt.Sprint(gib, "GiB"), func(t *testing.T) {
			s := startSites(t, time.Millisecond, 0)
			do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
			t.Cleanup(func() { check(t, e2e.KillMachines(filepath.Dir(s.Folder("a")))) })
			do("net", "create", "blue", "--subnet", "10.20.0.0/24")
			do("vm", "create", "web1", "--size", "64M", "--net", "blue", "--memory", fmt.Sprint(gib, "G"), "--kernel", kernel, "--initrd", initrd, "--append", "console=ttyS0 quiet panic=-1")
			do("vm", "start", "web1")
			console := attachConsole(t, s.Folder("a"), "web1")
			console.expect("@ready")
			ns := netns(t, "client")
			attach(t, s, "c", "blue", "client", "--netns", ns)
			conn := dialFrom(t, ns, vmInfo(t, do, "web1").Nets[0].Address+":7000")
			check(t, conn.SetDeadline(time.Now().Add(time.Hour)))
			client := speak(t, conn)
			for i := range largeMoves {
				to := []string{"b", "a"}[i%2]
				client.pause(t)
				var moved api.Migration
				check(t, json.Unmarshal([]byte(do("--json", "vm", "migrate", "web1", "--to", to)), &moved))
				console = attachConsole(t, s.Folder(to), "web1")
				seen := 0
				for seen < 10 {
					line := <-console.lines
					if strings.Contains(line.text, "@wrong") {
						t.Fatalf("move %d: %s", i, line.text)
					}
					if strings.Contains(line.text, "@beat") {
						seen++
					}
				}
				silence, pause := client.pause(t), time.Duration(moved.PauseMs*float64(time.Millisecond))
				t.Logf("%d GiB, move %d: %.1f s, pause %s, silence %s", gib, i, moved.TotalMs/1000, rounded(pause), rounded(silence))
				if silence > pause+pauseSlack {
					t.Errorf("move %d: a client waited %s, the reported pause is %s: %+v", i, silence, pause, moved.Steps)
				}
			}
			do("vm", "rm", "--force", "web1")
		})
	}
}
