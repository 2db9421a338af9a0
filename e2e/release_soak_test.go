//go:build soak

package e2e_test

import (
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// countingInit is a guest that writes one numbered sector after the other, each with a flush. At a
// line on its console it waits for another write. At "end" it stops, and compares the disk with
// what it wrote.
const countingInit = `#!/bin/sh
mount -t devtmpfs dev /dev; mount -t proc proc /proc
exec </dev/ttyS0 >/dev/ttyS0 2>&1
stty -echo
for module in /modules/*; do insmod "$module"; done
until [ -b /dev/vda ]; do sleep 0.1; done
: >/run/errors
(
	i=0
	while [ ! -e /run/stop ]; do
		printf '%-512s' $i >/run/sector
		dd if=/run/sector of=/dev/vda seek=$i conv=fsync,notrunc 2>/dev/null || echo $i >>/run/errors
		printf '%-512s' $i >>/run/written
		: >/run/wrote
		i=$((i + 1))
		sleep 0.1
	done
) &
echo "@start"
while read -r word; do
	rm -f /run/wrote
	until [ -e /run/wrote ]; do sleep 0.1; done
	if [ "$word" = end ]; then
		: >/run/stop; wait
		echo 3 >/proc/sys/vm/drop_caches
		head -c $(wc -c </run/written) /dev/vda | cmp - /run/written || echo differs >>/run/errors
	fi
	echo "@$word: $(wc -l </run/errors) errors"
done
`

// TestRelease_GuestsSeeNoErrorDuringAnUpgrade restarts three hosts with this program, one after the
// other, under four machines that write. After each host one of them moves: to an older host,
// from an older one, and between two new ones.
func TestRelease_GuestsSeeNoErrorDuringAnUpgrade(t *testing.T) {
	m := newMachine(t, "guests")
	c := found(t, m, m.install(t, releasedProgram(t, firstRelease), "old"), "a1", "b1", "c1")
	c.program = m.install(t, program, "new")
	linux, err := e2e.FetchKernel(t.Context(), kernelCache)
	check(t, err)
	kernel, initramfs := filepath.Join(m.dir, "kernel"), filepath.Join(m.dir, "initramfs")
	tool(t, "cp", linux.Path, kernel)
	check(t, linux.MakeInitramfs(t.Context(), initramfs, countingInit, "virtio_pci", "virtio_blk"))
	guests := map[string]string{"ga": "a1", "gb": "b1", "gc": "c1", "moving": "a1"}
	for name, host := range guests {
		c.run(t, host, "volume", "create", name, "--size", "64M")
		c.run(t, host, "vm", "create", name, "--volume", name, "--memory", "192M", "--kernel", kernel, "--initrd", initramfs, "--append", "console=ttyS0 quiet")
		c.run(t, host, "vm", "start", name)
		console := attachConsole(t, c.folder(host), name)
		console.expect("@start")
		check(t, console.conn.Close())
	}
	ask := func(word string) {
		t.Helper()
		for name, host := range guests {
			console := attachConsole(t, c.folder(host), name)
			console.say(word)
			console.expect("@" + word + ": 0 errors")
			check(t, console.conn.Close())
		}
	}
	for i, to := range []string{"c1", "b1", "a1"} {
		host := c.names[i]
		ask("before " + host)
		check(t, c.hosts[host].Stop())
		check(t, c.start(t, host))
		for _, other := range c.names {
			c.run(t, other, "status", "--wait")
		}
		t.Log(c.run(t, host, "vm", "migrate", "moving", "--to", site(to)))
		guests["moving"] = to
		testkit.Eventually(t, "the new host has the whole disk", func() bool {
			return decoded[api.Volume](t, c.run(t, to, "--json", "volume", "info", "moving")).Where.Tether == nil
		})
	}
	ask("end")
	for name, host := range guests {
		if vm := decoded[api.VM](t, c.run(t, host, "--json", "vm", "info", name)); vm.State != api.VMRunning || vm.Restarts > 0 {
			t.Errorf("%s is %s after %d restarts: %s", name, vm.State, vm.Restarts, vm.Detail)
		}
	}
}

// TestRelease_ThisProgramUsesOlderHosts calls every command of the release at its hosts. Newer
// commands say that they need a newer host. So does vm evacuate, whose plan the host makes now.
func TestRelease_ThisProgramUsesOlderHosts(t *testing.T) {
	u := callEverything(t, releasedProgram(t, firstRelease), program, "vm evacuate")
	for _, args := range [][]string{{"job", "ls"}, {"events"}} {
		if _, err := u.run(t.Context(), "a1", args...); err == nil || !strings.Contains(err.Error(), needsRelease) {
			t.Errorf("%v: got %v, want an error that asks for a newer release", args, err)
		}
	}
}

// TestRelease_CommandsAreNotSlower gives the same commands in turns to a cluster of the release and
// to one of this program, at a host that has to ask the owner.
func TestRelease_CommandsAreNotSlower(t *testing.T) {
	const (
		pairs = 21
		noise = 10 * time.Millisecond // and a quarter of the time
	)
	var clusters [2]*testCluster
	for i, binary := range []string{releasedProgram(t, firstRelease), program} {
		m := newMachine(t, "timed")
		c := found(t, m, m.install(t, binary, "scstore"), "a1", "b1", "c1")
		c.run(t, "a1", "volume", "create", "v", "--size", "1M")
		c.run(t, "a1", "volume", "create", "s", "--size", "1M")
		c.run(t, "a1", "volume", "create", "disk", "--size", "1M")
		c.run(t, "a1", "vm", "create", "guest", "--volume", "disk", "--memory", "32M")
		c.run(t, "a1", "vm", "start", "guest")
		clusters[i] = c
	}
	hosts := []string{"a1", "b1"}
	for _, prepare := range []func(c *testCluster, n int) (command []string){
		func(c *testCluster, n int) []string {
			c.write(t, "a1", "s", strconv.Itoa(n), 0, 64, 1)
			return []string{"volume", "snapshot", "s@" + strconv.Itoa(n)}
		},
		func(c *testCluster, n int) []string {
			c.write(t, hosts[n%2], "v", strconv.Itoa(n), 0, 64, 1)
			return []string{"volume", "move", "v", "--to", site(hosts[1-n%2])}
		},
		func(_ *testCluster, n int) []string {
			return []string{"vm", "migrate", "guest", "--to", site(hosts[1-n%2])}
		},
	} {
		var took [2][]time.Duration
		var command []string
		for n := range pairs {
			for _, i := range []int{n / 2 % 2, 1 - n/2%2} { // each comes first in both directions
				command = prepare(clusters[i], n)
				began := time.Now()
				clusters[i].run(t, "c1", command...)
				took[i] = append(took[i], time.Since(began))
			}
		}
		same := func(d time.Duration) time.Duration { return d }
		old, now := quantiles(took[0], same), quantiles(took[1], same)
		t.Logf("%v: %s: %v; now: %v", command[:2], firstRelease, old, now)
		if now.p50 > old.p50+old.p50/4+noise {
			t.Errorf("%v is slower than in %s", command[:2], firstRelease)
		}
	}
}

// A guest that the second release has started gains devices after an upgrade, and moves to a host of that release and
// back. From then on it is confined.
func TestRelease_AGuestChangesAndMovesAfterAnUpgrade(t *testing.T) {
	m := newMachine(t, "change")
	c := found(t, m, m.install(t, releasedProgram(t, "ae9b4aa"), "old"), "a1", "b1", "c1")
	c.program = m.install(t, program, "new")
	boot, err := shellFiles()
	check(t, err)
	kernel, initramfs := filepath.Join(m.dir, "kernel"), filepath.Join(m.dir, "initramfs")
	tool(t, "sh", "-ec", "cp $0 $1; cp $2 $3", boot[1], kernel, boot[3], initramfs)
	c.run(t, "a1", "vm", "create", "web", "--size", "64M", "--memory", "256M", "--kernel", kernel, "--initrd", initramfs, boot[4], boot[5])
	c.run(t, "a1", "vm", "start", "web")
	guest := attachConsole(t, c.folder("a1"), "web")
	guest.expect("@ready")
	guest.do("echo kept >/run/mark")
	check(t, c.hosts["a1"].Stop())
	check(t, c.start(t, "a1"))

	for i, host := range []string{"a1", "b1", "a1"} {
		c.run(t, host, "status", "--wait")
		if i > 0 {
			c.run(t, host, "vm", "migrate", "web", "--to", site(host))
		}
		c.run(t, host, "volume", "create", "data"+strconv.Itoa(i), "--size", "8M")
		c.run(t, host, "vm", "attach", "web", "data"+strconv.Itoa(i))
		attachConsole(t, c.folder(host), "web").do(`wait_for '[ $(ls /dev/vd? | wc -l) = %d ]' && dd if=/run/mark of=$(ls /dev/vd? | tail -n 1) conv=fsync`, 3+i)
	}
	vm := decoded[api.VM](t, c.run(t, "a1", "--json", "vm", "info", "web"))
	if _, _, status := processOf(t, c.folder("a1"), vm.ID); vm.Restarts > 0 || !strings.Contains(status, "Seccomp:\t2") {
		t.Errorf("after %d restarts its process has\n%s", vm.Restarts, status)
	}
}
