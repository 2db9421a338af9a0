package rules_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/history/rules"
	"scstore/internal/testkit"
)

// The log drops the oldest point of a volume that has too many. So no flood may get that far.
func TestThin_AYearAndAFloodOfRollbacksFitIntoTheLog(t *testing.T) {
	var points []meta.RestorePoint
	for age := rules.MaxKeep; age > 0; age -= max(age/1000, 20*time.Millisecond) {
		at := (rules.MaxKeep - age).Milliseconds()
		points = append(points, meta.RestorePoint{AtMs: at, ClockMs: at, Kind: meta.PointUndo})
	}
	drop := rules.Thin(points, rules.MaxKeep.Milliseconds())
	if n := len(points) - len(drop); n+rules.MaxUndo+2 > meta.MaxRestorePoints || n < 500 || slices.Contains(drop, 0) {
		t.Errorf("%d points stay, and the log keeps %d", n, meta.MaxRestorePoints)
	}
}

func TestGiveWay_UnderALockAFloodEatsOnlyItself(t *testing.T) {
	var costs []rules.Cost
	for i, mib := range []int64{1, 2, 1, 900, 800, 900, 1, 1} { // the flood follows the point at 3
		costs = append(costs, rules.Cost{AtMs: int64(i), Bytes: mib << 20, DurationMs: 1000})
	}
	if got := rules.GiveWay(costs, false); !slices.Equal(got, costs) {
		t.Errorf("without a lock: %v", got)
	}
	if got := rules.GiveWay(costs, true); got[0].AtMs != 4 || got[1].AtMs != 5 || got[len(got)-1].AtMs != 0 {
		t.Errorf("with a lock: %v", got)
	}
}

func TestChoose_NamesTheCauseOfARefusal(t *testing.T) {
	for name, c := range map[string]struct {
		wall    []int64 // of points that are 100 s apart
		at      int64
		want    int
		refusal error
	}{
		"between two":                {[]int64{100, 200, 300}, 299, 1, nil},
		"after the last":             {[]int64{100, 200, 300}, 9000, 2, nil},
		"before the first":           {[]int64{100, 200}, 99, 0, scstore.ErrNotFound},
		"in an outage":               {[]int64{100, 200, 9000}, 5000, 1, nil},
		"after a clock was ahead":    {[]int64{100, 90000, 300, 400}, 350, 2, nil},
		"shown twice":                {[]int64{100, 200, 300, 150, 250}, 210, 0, scstore.ErrInvalid},
		"shown twice, named exactly": {[]int64{100, 200, 300, 150, 250}, 200, 1, nil},
	} {
		var points []meta.RestorePoint
		for i, wall := range c.wall {
			points = append(points, meta.RestorePoint{AtMs: wall * 1000, ClockMs: int64(i) * 100_000})
		}
		if got, err := rules.Choose(points, time.Unix(c.at, 0)); got != c.want || !errors.Is(err, c.refusal) {
			t.Errorf("%s: point %d, %v; want %d, %v", name, got, err, c.want, c.refusal)
		}
	}
}

func TestSetting_NoSequenceOfChangesBeatsTheDelay(t *testing.T) {
	dice := rand.New(rand.NewPCG(testkit.Seed(t), 7))
	draw := func() rules.Policy {
		return rules.Policy{KeepMs: dice.Int64N(4), MaxBytes: dice.Int64N(3), Daily: dice.IntN(3), Zone: []string{"UTC", "Asia/Tokyo"}[dice.IntN(2)], LockMs: 5 * dice.Int64N(3)}
	}
	for range 2000 {
		first, wanted := draw(), rules.Policy{}
		first.KeepMs, first.LockMs = first.KeepMs+1, 10
		s := rules.Setting{Policy: first}
		for now := range first.LockMs {
			if dice.IntN(2) == 0 {
				wanted = draw()
			}
			s = rules.Decode(s.At(now).Change(wanted, now).Encode())
			if p := s.At(now).Policy; p.KeepMs < first.KeepMs || p.Daily < first.Daily || p.Zone != first.Zone || p.LockMs < first.LockMs || p.Cap(0) < first.Cap(0) {
				t.Fatalf("after %d ms %+v has become %+v", now, first, p)
			}
		}
		if got := s.At(2 * first.LockMs).Policy; got != wanted {
			t.Fatalf("after the delay: %+v, want %+v", got, wanted)
		}
	}
}

func TestScheduled_LeavesAUsersSnapshotAlone(t *testing.T) {
	now := time.Date(2026, 12, 29, 9, 15, 30, 0, berlin(t))
	for name, want := range map[string]bool{"scheduled-2026-12-29T0915+0100": true, "scheduled-2026-12-28T0915+0100": false, "scheduled-2026-12-29T0915Z": false, "daily": false} {
		if _, got := rules.Scheduled(meta.Snap{Name: name, CreatedAtMs: now.UnixMilli()}); got != want {
			t.Errorf("%s counts as scheduled: %v", name, got)
		}
	}
}

func TestRetain_ASnapshotOfAWrongClockStaysOnlyAsLongAsAnyOther(t *testing.T) {
	now, policy := time.Date(2026, 12, 1, 0, 5, 0, 0, time.UTC), rules.Policy{Hourly: 2, Daily: 3}
	snapshot := func(at time.Time, epoch scstore.Epoch) meta.Snap {
		return meta.Snap{Name: rules.SnapshotName(at), CreatedAtMs: at.UnixMilli(), Position: scstore.Position{Fence: 1, Epoch: epoch}}
	}
	list := []meta.Snap{snapshot(now.AddDate(10, 0, 0), 1)}
	for day := range 5 {
		now = now.AddDate(0, 0, 1)
		list = append(list, snapshot(now, scstore.Epoch(2+day)))
		decisions := rules.Retain(list, policy, now)
		if got := decisions[len(decisions)-1]; got.Stays != (day+1 < policy.Daily) {
			t.Errorf("with %d later snapshots: %+v", day+1, got)
		}
	}
	// If it is this clock that has gone back, no snapshot is later, and all stay.
	for _, d := range rules.Retain(list, policy, now.AddDate(-1, 0, 0)) {
		if !d.Stays {
			t.Errorf("a year too early: %+v", d)
		}
	}
}

// The seeds are in the stored forms, which every later release has to read.
func FuzzDecode(f *testing.F) {
	const setting = `{"policy":{"keep_ms":1,"max_bytes":2,"hourly":3,"daily":4,"weekly":5,"monthly":6,"zone":"UTC","drill_every_ms":7,"drill_port":8,"lock_ms":9},"next":{"keep_ms":1},"next_at_ms":10}`
	id := `"` + scstore.VolumeID{1}.String() + `"`
	machine := `{"disks":[` + id + `],"variables":` + id + `,"seed":` + id + `,"cpus":1,"memory_bytes":2,"cpu_model":"m","firmware":"uefi","bus":"scsi","nic":"e1000e"}`
	if m, _ := rules.DecodeMachine(machine); m.Encode() != machine || rules.Decode(setting).Encode() != setting {
		f.Error("a stored form has changed")
	}
	for _, seed := range []string{setting, machine, rules.PointName(1_800_000_000_123)} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s := rules.Decode(text); !s.Policy.IsZero() && rules.Decode(s.Encode()) != s {
			t.Errorf("%+v does not survive its encoding", s)
		}
		if m, ok := rules.DecodeMachine(text); ok && len(m.Volumes()) == 0 {
			t.Error("a VM without a disk")
		}
		if at, ok := rules.ParsePointName(text); ok && rules.PointName(at) != text {
			t.Errorf("the point at %d has two names", at)
		}
	})
}
