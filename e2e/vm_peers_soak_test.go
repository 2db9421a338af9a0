//go:build soak

package e2e_test

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/digitalocean/go-qemu/qmp"

	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/sim/wan"
)

const (
	vmRTT  = 80 * time.Millisecond
	vmRate = 100e6 // bit/s
	// peerLimit is how long QEMU alone may take for a move.
	peerLimit = 4 * time.Minute
	// vmSettles is how long the guest writes before a move begins.
	vmSettles = 10 * time.Second
)

// beat is one write of a guest, which it has reported on its console.
type beat struct {
	n  int
	at time.Time
}

// record collects the writes of a guest. The returned function waits for the console's end.
func (c *vmConsole) record() func() []beat {
	done := make(chan []beat, 1)
	go func() {
		var list []beat
		for line := range c.lines {
			b := beat{at: line.at}
			if _, err := fmt.Sscanf(line.text, "@beat %d.", &b.n); err == nil {
				list = append(list, b)
			}
		}
		done <- list
	}()
	return sync.OnceValue(func() []beat { return <-done })
}

// journey is one move of a running guest.
type journey struct {
	who   string
	total time.Duration // 0: not within peerLimit
	// The guest's own view: between its last write at the old place and its first at the new one,
	// and its writes before and during the move.
	pause          time.Duration
	before, during writes
}

// writes is how a guest writes: how often, and how long the slowest writes take.
type writes struct {
	perSecond float64
	p99       time.Duration
}

// writesIn summarizes the writes between two times.
func writesIn(list []beat, from, to time.Time) writes {
	var gaps []time.Duration
	for i, b := range list {
		if i > 0 && list[i-1].at.After(from) && b.at.Before(to) {
			gaps = append(gaps, b.at.Sub(list[i-1].at))
		}
	}
	return writes{float64(len(gaps)) / to.Sub(from).Seconds(), quantiles(gaps, func(d time.Duration) time.Duration { return d }).p99}
}

// pauseBetween returns the time between the last write at the old place and the first at the new
// one. Nothing may be missing in between, except for a line that the move has cut.
func pauseBetween(t *testing.T, old, moved []beat) time.Duration {
	t.Helper()
	if len(old) == 0 || len(moved) == 0 {
		t.Fatalf("%d writes before the move, %d after it", len(old), len(moved))
	}
	last := old[len(old)-1]
	i := slices.IndexFunc(moved, func(b beat) bool { return b.n > last.n })
	if i < 0 || moved[i].n > last.n+2 {
		t.Fatalf("write %d is followed by %+v", last.n, moved)
	}
	return moved[i].at.Sub(last.at)
}

// TestVM_MovesComparedWithQEMU prints the figures P7, P8 and P14: how long the move of a writing
// guest takes, how long it is paused, and how much slower it writes meanwhile. QEMU alone moves the
// same guest with blockdev-mirror, which copies its disk first, and with a disk that both sites
// share.
func TestVM_MovesComparedWithQEMU(t *testing.T) {
	var list []journey
	for _, gib := range []int{2, 10} {
		disk := filepath.Join(t.TempDir(), "disk.raw")
		makeDisk(t, disk, int64(gib)<<30)
		for who, move := range map[string]func(t *testing.T) journey{
			"scstore":                           func(t *testing.T) journey { return moveOurs(t, disk) },
			"QEMU with a shared disk":           func(t *testing.T) journey { return moveShared(t, disk) },
			"QEMU with a mirror":                func(t *testing.T) journey { return moveMirrored(t, disk, "background") },
			"QEMU with a write-blocking mirror": func(t *testing.T) journey { return moveMirrored(t, disk, "write-blocking") },
		} {
			who = fmt.Sprintf("%d GiB: %s", gib, who)
			t.Run(who, func(t *testing.T) {
				j := move(t)
				j.who = who
				t.Log(j)
				list = append(list, j)
			})
		}
		check(t, os.Remove(disk))
	}
	slices.SortFunc(list, func(a, b journey) int { return strings.Compare(a.who, b.who) })
	t.Logf("%v, %.0f Mbit/s, a guest with 256 MiB of memory under TCG", vmRTT, vmRate/1e6)
	t.Logf("| %-44s | %8s | %7s | %17s | %17s |", "", "total", "pause", "writes/s", "p99 of a write")
	for _, j := range list {
		t.Log(j)
	}
}

// String returns the row of a table.
func (j journey) String() string {
	total, pause := "> "+peerLimit.String(), ""
	if j.total > 0 {
		total, pause = j.total.Round(100*time.Millisecond).String(), j.pause.Round(time.Millisecond).String()
	}
	row := fmt.Sprintf("| %-44s | %8s | %7s |", j.who, total, pause)
	if j.before.perSecond > 0 { // it was measured
		row += fmt.Sprintf(" %7.0f -> %6.0f | %7s -> %6s |", j.before.perSecond, j.during.perSecond, j.before.p99.Round(time.Millisecond), j.during.p99.Round(time.Millisecond))
	}
	return row
}

// makeDisk writes a disk of random data behind a first MiB of zeros, which the guest uses.
func makeDisk(t *testing.T, path string, size int64) {
	t.Helper()
	f, err := os.Create(path)
	check(t, err)
	chunk := random(64*mib, uint64(size))
	for off := int64(mib); off < size; off += int64(len(chunk)) {
		chunk[0]++ // so that no two are equal
		_, err := f.WriteAt(chunk[:min(int64(len(chunk)), size-off)], off)
		check(t, err)
	}
	check(t, f.Close())
}

// moveOurs moves a VM with scstore. The image of its disk is at both sites.
func moveOurs(t *testing.T, disk string) (j journey) {
	t.Helper()
	s := startSites(t, vmRTT, 0) // the rate is for the move
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	do("image", "import", disk, "base")
	do("placement", "set", "base", "--replicas", "a,b")
	testkit.Wait{Limit: 10 * time.Minute}.Until(t, "the image is at both sites", func() bool {
		var image api.Volume
		check(t, json.Unmarshal([]byte(do("--json", "image", "info", "base")), &image))
		return image.Where != nil && slices.ContainsFunc(image.Where.Copies, func(c api.CopyInfo) bool { return c.Site == "b" && c.Current })
	})
	check(t, s.SetLinks(vmRTT, vmRate))
	createVM(t, filepath.Dir(s.Folder("a")), do, "web1", "--image", "base")
	do("vm", "start", "web1")
	console := attachConsole(t, s.Folder("a"), "web1")
	console.expect("@start 1")
	console.say("load")
	old := console.record()
	time.Sleep(vmSettles)

	begun, ended := time.Now(), make(chan error, 1)
	go func() {
		out, err := s.Run(t.Context(), "a", "--json", "vm", "migrate", "web1", "--to", "b")
		j.total = time.Since(begun)
		t.Log(out)
		ended <- err
	}()
	there := consoleThere(t, s, "b", "web1")
	first := there.beats(func(int) bool { return true })
	check(t, <-ended)
	before := old()
	j.pause = pauseBetween(t, before, []beat{{first.first, first.firstAt}})
	j.before, j.during = writesIn(before, begun.Add(-vmSettles/2), begun), writesIn(before, begun, before[len(before)-1].at)
	do("vm", "rm", "--force", "web1")
	return j
}

// peerVM is a QEMU at one of the peers' sites.
type peerVM struct {
	t       *testing.T
	dir     string
	console *vmConsole
}

// bootPeer starts a QEMU with the tests' guest. more are further arguments.
func bootPeer(t *testing.T, n *wan.Network, site, disk string, more ...string) peerVM {
	t.Helper()
	files, err := guestFiles()
	check(t, err)
	dir := t.TempDir()
	args := append([]string{
		"-accel", "tcg", "-M", "pc-i440fx-6.2", "-cpu", "qemu64", "-m", "262152K", "-nodefaults", "-display", "none",
		"-kernel", files[0], "-initrd", files[1], "-append", "console=ttyS0 quiet panic=-1",
		"-chardev", "socket,id=m,server=on,wait=off,path=" + dir + "/qmp", "-mon", "chardev=m,mode=control",
		"-chardev", "socket,id=c,server=on,wait=on,path=" + dir + "/console", "-serial", "chardev:c",
		"-blockdev", "driver=file,node-name=file,locking=off,cache.direct=on,filename=" + disk, "-blockdev", "driver=raw,node-name=disk,file=file",
		"-device", "virtio-blk-pci,drive=disk,share-rw=on,cyls=16383,heads=16,secs=63",
	}, more...)
	cmd := n.Command(t.Context(), site, "qemu-system-x86_64", args...)
	cmd.Stderr = os.Stderr
	check(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		_ = cmd.Wait()         // it was killed
	})
	var conn net.Conn
	testkit.Eventually(t, "QEMU listens", func() bool {
		conn, err = net.Dial("unix", dir+"/console")
		return err == nil
	})
	return peerVM{t, dir, listenTo(t, conn)}
}

// command runs a command of the monitor. result may be nil.
func (p peerVM) command(name string, args map[string]any, result any) {
	p.t.Helper()
	monitor, err := qmp.NewSocketMonitor("unix", p.dir+"/qmp", time.Minute)
	check(p.t, err)
	check(p.t, monitor.Connect())
	text, err := json.Marshal(struct {
		Execute   string         `json:"execute"`
		Arguments map[string]any `json:"arguments,omitempty"`
	}{name, args})
	check(p.t, err)
	answer, err := monitor.Run(text)
	if err != nil {
		p.t.Fatalf("%s %v: %v", name, args, err)
	}
	check(p.t, monitor.Disconnect())
	if result != nil {
		check(p.t, json.Unmarshal(answer, &struct{ Return any }{result}))
	}
}

// waits polls the monitor until a command's result is as wanted, or returns false at the limit.
func waits[T any](p peerVM, limit time.Time, name string, wanted func(T) bool) bool {
	p.t.Helper()
	for ; time.Now().Before(limit); time.Sleep(10 * time.Millisecond) {
		var got T
		if p.command(name, nil, &got); wanted(got) {
			return true
		}
	}
	return false
}

// peerMove is a guest at the site a and a QEMU at b that waits for it.
type peerMove struct {
	t        *testing.T
	from, to peerVM
	host     string // the address of the site b
	old      func() []beat
	begun    time.Time
}

func startPeerMove(t *testing.T, disk, there string) *peerMove {
	t.Helper()
	n, err := wan.Open(t.Context(), wan.Options{Sites: []string{"a", "b"}, Link: wan.RTT(vmRTT).WithRate(vmRate), Seed: 1})
	check(t, err)
	t.Cleanup(func() { check(t, n.Close()) })
	m := &peerMove{t: t, host: n.Addrs("b")[0].String()}
	m.from, m.to = bootPeer(t, n, "a", disk), bootPeer(t, n, "b", there, "-S", "-incoming", "defer")
	m.from.console.expect("@start 1")
	m.from.console.say("load")
	m.old = m.from.console.record()
	time.Sleep(vmSettles)
	m.begun = time.Now()
	return m
}

type migrationState struct{ Status string }

// memory sends the memory, and lets the guest go on at b. switched is called while it is paused.
func (m *peerMove) memory(switched func()) (j journey) {
	m.t.Helper()
	limit := m.begun.Add(peerLimit)
	uri := map[string]any{"uri": fmt.Sprintf("tcp:%s:%d", m.host, peerPort)}
	late := map[string]any{"capabilities": []map[string]any{{"capability": "pause-before-switchover", "state": true}}}
	m.to.command("migrate-incoming", uri, nil)
	m.from.command("migrate-set-capabilities", late, nil)
	m.from.command("migrate-set-parameters", map[string]any{"max-bandwidth": 1 << 30, "downtime-limit": 300}, nil)
	m.from.command("migrate", uri, nil)
	if waits(m.from, limit, "query-migrate", func(s migrationState) bool { return s.Status == "pre-switchover" }) {
		switched()
		m.from.command("migrate-continue", map[string]any{"state": "pre-switchover"}, nil)
		if !waits(m.from, limit, "query-migrate", func(s migrationState) bool { return s.Status == "completed" }) {
			m.t.Fatal("QEMU does not end its migration")
		}
		m.to.command("cont", nil, nil)
		first := m.to.console.beats(func(int) bool { return true })
		j.total = time.Since(m.begun)
		m.quit()
		j.pause = pauseBetween(m.t, m.old(), []beat{{first.first, first.firstAt}})
	}
	return j
}

// quit ends the QEMU at a, so that its console ends.
func (m *peerMove) quit() { m.from.command("quit", nil, nil) }

// moveShared moves a guest whose disk both sites share, as a file.
func moveShared(t *testing.T, disk string) journey {
	t.Helper()
	resetStarts(t, disk)
	return startPeerMove(t, disk, disk).memory(func() {})
}

// resetStarts resets the guest's count of its starts.
func resetStarts(t *testing.T, disk string) {
	t.Helper()
	f, err := os.OpenFile(disk, os.O_WRONLY, 0)
	check(t, err)
	_, err = f.WriteAt(make([]byte, mib), 0)
	check(t, err)
	check(t, f.Close())
}

// moveMirrored copies a guest's disk while it runs, and then moves the guest.
func moveMirrored(t *testing.T, disk, mode string) (j journey) {
	t.Helper()
	resetStarts(t, disk)
	there := filepath.Join(t.TempDir(), "there.raw")
	check(t, os.WriteFile(there, nil, 0o600))
	size, err := os.Stat(disk)
	check(t, err)
	check(t, os.Truncate(there, size.Size()))
	m := startPeerMove(t, disk, there)
	address := map[string]any{"type": "inet", "host": m.host, "port": fmt.Sprint(peerPort + 1)}
	m.to.command("nbd-server-start", map[string]any{"addr": map[string]any{"type": "inet", "data": map[string]any{"host": m.host, "port": fmt.Sprint(peerPort + 1)}}}, nil)
	m.to.command("block-export-add", map[string]any{"type": "nbd", "id": "e", "node-name": "disk", "writable": true}, nil)
	m.from.command("blockdev-add", map[string]any{"driver": "nbd", "node-name": "there", "server": address, "export": "disk"}, nil)
	m.from.command("blockdev-mirror", map[string]any{"job-id": "mirror", "device": "disk", "target": "there", "sync": "full", "copy-mode": mode}, nil)
	type job struct{ Ready bool }
	ready := waits(m.from, m.begun.Add(peerLimit), "query-block-jobs", func(jobs []job) bool { return len(jobs) == 1 && jobs[0].Ready })
	mirrored := time.Now()
	if ready {
		j = m.memory(func() {
			m.from.command("block-job-cancel", map[string]any{"device": "mirror"}, nil) // both have the same content now
			waits(m.from, m.begun.Add(2*peerLimit), "query-block-jobs", func(jobs []job) bool { return len(jobs) == 0 })
			m.to.command("nbd-server-stop", nil, nil)
		})
	}
	if j.total == 0 {
		m.quit()
	}
	before := m.old()
	j.before, j.during = writesIn(before, m.begun.Add(-vmSettles/2), m.begun), writesIn(before, m.begun, mirrored)
	return j
}
