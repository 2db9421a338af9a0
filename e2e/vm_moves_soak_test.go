//go:build soak

package e2e_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore/internal/api"
)

const (
	vmMoves     = 20
	vmsToEmpty  = 5       // on the site that is evacuated
	evacuateCap = 5 * mib // bytes a second of each VM
)

// speaker is a client that sends random bytes to an echo server without a pause, and wants them
// back.
type speaker struct {
	conn net.Conn

	mu      sync.Mutex
	rounds  uint64
	longest time.Duration // of a round since the last call of pause
	err     error
}

func speak(t *testing.T, conn net.Conn) *speaker {
	s := &speaker{conn: conn}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for t.Context().Err() == nil && s.round() == nil {
			time.Sleep(5 * time.Millisecond) // the guest needs the processor, too
		}
	}()
	t.Cleanup(func() {
		_ = conn.Close()
		<-ended
	})
	return s
}

func (s *speaker) round() error {
	begun, want := time.Now(), random(4*kib, s.rounds)
	got := make([]byte, len(want))
	_, err := s.conn.Write(want)
	if err == nil {
		_, err = io.ReadFull(s.conn, got)
	}
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("round %d: other bytes came back", s.rounds)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rounds, s.longest, s.err = s.rounds+1, max(s.longest, time.Since(begun)), err
	return err
}

// pause returns the longest round since the last call.
func (s *speaker) pause(t *testing.T) time.Duration {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	check(t, s.err)
	longest := s.longest
	s.longest = 0
	return longest
}

// TestVM_TwentyMovesUnderClients moves a running VM there and back between two sites. Its guest
// writes to its disk. One client at the third site keeps a connection to its address, and another
// one to its exposed port.
func TestVM_TwentyMovesUnderClients(t *testing.T) {
	s := startSites(t, vmRTT, vmRate)
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	console, inside, _ := startReachable(t, s)
	do("net", "expose", "web1:7000", "--port", "9000")
	outside := dialExposed(t, s, "c", s.Addr("c", 9000))
	for _, conn := range []net.Conn{inside, outside} {
		check(t, conn.SetDeadline(time.Now().Add(time.Hour)))
	}
	tenant, public := speak(t, inside), speak(t, outside)
	console.say("beat")
	last := console.beats(func(n int) bool { return n >= 10 }).last

	var guest, one, other []time.Duration
	for i := range vmMoves {
		to := []string{"b", "a"}[i%2]
		tenant.pause(t)
		public.pause(t)
		ended := make(chan error, 1)
		go func() {
			_, err := s.Run(t.Context(), "c", "vm", "migrate", "web1", "--to", to)
			ended <- err
		}()
		next := consoleThere(t, s, to, "web1")
		arrived := next.beats(func(int) bool { return true })
		left := console.beats(func(int) bool { return false }) // its process has ended
		check(t, <-ended)
		if left.last < last || arrived.first <= left.last || arrived.first > left.last+2 { // the move may cut one line
			t.Errorf("move %d: the guest left at beat %d and arrived at %d", i, left.last, arrived.first)
		}
		last = next.beats(func(n int) bool { return n > arrived.last+20 }).last
		guest, one, other = append(guest, arrived.firstAt.Sub(left.lastAt)), append(one, tenant.pause(t)), append(other, public.pause(t))
		t.Logf("%2d, to %s: between two beats %s; longest answer to a tenant %s, to the exposed port %s", i, to, rounded(guest[i]), rounded(one[i]), rounded(other[i]))
		console = next
	}
	same := func(d time.Duration) time.Duration { return d }
	t.Logf("%s, %.0f Mbit/s: beats %s", vmRTT, vmRate/1e6, quantiles(guest, same))
	t.Logf("answers to a tenant %s; to the exposed port %s", quantiles(one, same), quantiles(other, same))
	if vm := vmInfo(t, do, "web1"); vm.State != api.VMRunning || vm.Restarts != 0 {
		t.Errorf("after the moves: %+v", vm)
	}
	do("vm", "stop", "--force", "web1")
	disk, sector := dial(t, s.Host("a").URL("web1")), make([]byte, 16)
	check(t, disk.ReadAt(t.Context(), sector, 512*16))
	check(t, disk.Close())
	if n, err := strconv.Atoi(strings.TrimSpace(string(sector))); err != nil || n < last {
		t.Errorf("the disk has beat %q, the guest printed %d", sector, last)
	}
}

// TestVM_EvacuationUnderACap empties a site with several running VMs.
func TestVM_EvacuationUnderACap(t *testing.T) {
	s := startSites(t, vmRTT, vmRate)
	do := func(args ...string) string { t.Helper(); return at(t, s, "a", args...) }
	for i := range vmsToEmpty {
		name := fmt.Sprint("vm", i)
		createVM(t, filepath.Dir(s.Folder("a")), do, name, "--size", "16M")
		do("vm", "start", name)
		attachConsole(t, s.Folder("a"), name).expect("@start 1")
	}
	begun := time.Now()
	var all struct {
		VMs []struct{ Migration api.Migration }
	}
	check(t, json.Unmarshal([]byte(do("--json", "vm", "evacuate", "--site", "a", "--bandwidth", fmt.Sprint(evacuateCap))), &all))
	t.Logf("%d VMs in %s", len(all.VMs), rounded(time.Since(begun)))
	for _, vm := range all.VMs {
		for _, step := range vm.Migration.Steps {
			if rate := float64(step.Bytes) / step.Ms * 1000; step.Name == "memory" && rate > 1.1*evacuateCap {
				t.Errorf("%s was sent with %.1f MB/s", vm.Migration.VM, rate/1e6)
			}
		}
		t.Logf("%s to %s in %.1f s, pause %.0f ms", vm.Migration.VM, vm.Migration.To, vm.Migration.TotalMs/1000, vm.Migration.PauseMs)
	}
	for i := range vmsToEmpty {
		if vm := vmInfo(t, do, fmt.Sprint("vm", i)); vm.State != api.VMRunning || strings.HasPrefix(vm.Host, "a/") || vm.Restarts != 0 {
			t.Errorf("after the evacuation: %+v", vm)
		}
	}
}
