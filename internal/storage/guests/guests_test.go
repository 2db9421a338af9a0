package guests_test

import (
	"log/slog"
	"os"
	"os/exec"
	"testing"

	"scstore"
	"scstore/internal/storage/guests"
	"scstore/internal/testkit"
)

func TestRegistry_RemembersAGuestUntilItLeavesOrEnds(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sh")
	cmd.Args = []string{"/usr/bin/qemu-system-x86_64", "-c", "read line", "-name", "guest=a,,b,debug-threads=on", "-uuid", "6d1f7c0e-3b1a-4c57-9a52-0d3f8e2b7a11"}
	input, err := cmd.StdinPipe()
	if err != nil || cmd.Start() != nil {
		t.Fatal("the process does not start")
	}
	var p guests.Process
	testkit.Eventually(t, "the process has its command line", func() (ok bool) { p, ok = guests.Identify(cmd.Process.Pid); return ok })
	if _, is := guests.Identify(os.Getpid()); is || p.Domain != "a,b" || p.Incoming {
		t.Fatalf("got %+v; the test is a guest: %v", p, is)
	}
	dir, away, all := t.TempDir(), false, func(guests.Use) bool { return true }
	restart := func() *guests.Registry {
		return guests.Open(dir, func(scstore.VolumeID, scstore.Fence) bool { return away }, slog.Default())
	}
	kept, r := guests.Use{Process: p, Volume: scstore.VolumeID{1}, Fence: 7, Managed: true}, restart()
	r.Attach(kept)(false, false)
	r.Attach(guests.Use{Process: p, Volume: scstore.VolumeID{2}, Fence: 7})(true, false)
	if got := restart().Find(all); len(got) != 1 || got[0] != kept {
		t.Fatalf("got %+v, want only %+v", got, kept)
	}
	for _, away = range []bool{true, false} {
		if got := restart().Find(all); !got[0].Displaced {
			t.Errorf("the volume is away: %v; got %+v, want it displaced", away, got)
		}
	}
	_, _ = input.Close(), cmd.Wait()
	if found, first, second := restart().Find(all), restart().Sweep(), restart().Sweep(); len(found) != 0 || len(first) != 1 || len(second) != 0 {
		t.Errorf("after its end: found %v, swept %v and then %v", found, first, second)
	}
}
