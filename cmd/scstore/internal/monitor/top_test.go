package monitor

import (
	"strings"
	"testing"
	"time"

	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func TestTop_ShowsWhatIsIllThenTheBusiest(t *testing.T) {
	machine := func(name string, state api.VMState, cpus, read float64) show.ListedVM {
		return show.ListedVM{Name: name, State: state, Usage: &api.VMUsage{CPUs: cpus, ReadBytesPerSecond: read}}
	}
	before := []api.VolumeTraffic{{Volume: "old", ReadBytes: 1 << 40}, {Volume: "busy"}, {Volume: "restarted", ReadBytes: 9}}
	after := []api.VolumeTraffic{
		{Volume: "old", ReadBytes: 1 << 40}, {Volume: "busy", ReadBytes: 4 << 20},
		{Volume: "restarted"}, {Volume: "ill\x1b[2J\u202e", Stalled: true},
	}
	p := picture{
		VMs: []show.ListedVM{
			machine("reads", api.VMRunning, 1, 9), machine("computes", api.VMRunning, 2, 0), machine("down", api.VMFailed, 0, 0),
		},
		Volumes: volumeUses(before, after, 2*time.Second)}
	for key, want := range map[byte]string{'r': "down reads ill\ufffd[2J\ufffd busy", '?': "down computes ill\ufffd[2J\ufffd busy"} {
		screen := p.screen(orderOf(key, "cpus"), 4)
		var names []string
		for _, line := range strings.Split(screen, "\r\n")[3:9] {
			if name, _, _ := strings.Cut(line, " "); name != "VOLUME" && name != "\x1b[K" {
				names = append(names, name)
			}
		}
		if got := strings.Join(names, " "); got != want || !strings.Contains(screen, " 2MiB/s") ||
			strings.Count(screen, "\n")+1 != 4+topFrame {
			t.Errorf("key %c: got %q in\n%q", key, got, screen)
		}
	}
}
