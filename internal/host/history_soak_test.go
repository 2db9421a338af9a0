//go:build soak

package host

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	"scstore/internal/testkit"
)

// agedBytes is the size of the volumes that are measured.
const agedBytes = 1 << 30

// agedHost returns a host whose volume v was filled, and then overwritten in as many steps as a history of a month has
// points. With a history, each step has left one, at the age that it would have.
func agedHost(t *testing.T, withHistory bool) running {
	ctx, h, dice := t.Context(), serveHost(t, Options{}), rand.New(rand.NewPCG(1, 1))
	v := sure(h.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: agedBytes}))(t)
	fio(t, h, "write", "--bs=1M", "--end_fsync=1")
	_, g, _ := h.Disks.Find(ctx, "v")
	h.cluster.TryRaise(ctx, g, meta.LevelHistory)
	const month = 30 * 24 * time.Hour
	var points []meta.RestorePoint
	for age, now := month-time.Hour, time.Now(); age > 0; age -= max(age/1000, time.Second) {
		points = append(points, meta.RestorePoint{AtMs: now.Add(-age).UnixMilli(), ClockMs: (month - age).Milliseconds()})
	}
	c, thinned, clockMs := h.dial(t, "v"), rules.Thin(points, month.Milliseconds()), int64(0)
	for _, p := range slices.DeleteFunc(points, func(p meta.RestorePoint) bool { return slices.Contains(thinned, p.AtMs) }) {
		for range 1024 {
			sure(0, c.WriteAt(ctx, fill(1, scstore.BlockSize), dice.Int64N(agedBytes/scstore.BlockSize)*scstore.BlockSize, 0))(t)
		}
		if withHistory {
			m := sure(replica.Recorder{Set: h.replicas}.Record(ctx, map[scstore.VolumeID]scstore.Position{v.ID: {}}))(t)
			sure(h.cluster.Propose(ctx, g, meta.Batch{Ops: append(m.Commits, meta.AddPoint{Volumes: m.Volumes, AtMs: p.AtMs, StepMs: p.ClockMs - clockMs, Why: meta.PointTimed})}))(t)
			clockMs = p.ClockMs
			m.Release()
		}
	}
	if withHistory {
		sure(h.SetHistory(ctx, api.SetHistory{Name: "v", Policy: &api.HistoryPolicy{KeepMs: month.Milliseconds(), MaxBytes: 64 << 30}}))(t)
	}
	return h
}

// fio returns the requests a second of one job on volume v.
func fio(t *testing.T, h running, pattern string, flags ...string) float64 {
	t.Helper()
	out := sure(exec.CommandContext(t.Context(), "fio", append([]string{
		"--name=job", "--ioengine=nbd", "--uri=nbd+unix:///v?socket=" + h.o.nbdAddr.Address, "--rw=" + pattern, "--output-format=json", "--randrepeat=0",
	}, flags...)...).Output())(t)
	var result struct {
		Jobs []struct{ Read, Write struct{ IOPS float64 } }
	}
	sure(0, json.Unmarshal(out[bytes.IndexByte(out, '{'):], &result))(t)
	return result.Jobs[0].Read.IOPS + result.Jobs[0].Write.IOPS
}

// awaitQuiet waits until this process is nearly idle, so that one host's cleaner does not run in the other's turn.
func awaitQuiet(t *testing.T) {
	const interval = 500 * time.Millisecond
	used := func() time.Duration {
		var u syscall.Rusage
		sure(0, syscall.Getrusage(syscall.RUSAGE_SELF, &u))(t)
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	testkit.Eventually(t, "the hosts are idle", func() bool {
		before := used()
		time.Sleep(interval)
		return used()-before < interval/10
	})
}

// TestHistory_BesideAVolumeWithout is a measurement. Two hosts have got the same writes, and take turns.
func TestHistory_BesideAVolumeWithout(t *testing.T) {
	plain, kept := agedHost(t, false), agedHost(t, true)
	for _, job := range [][2]string{{"randwrite", "1"}, {"randwrite", "32"}, {"randread", "1"}, {"randread", "32"}} {
		var rates [2][]float64
		for range 5 {
			for i, h := range []running{plain, kept} {
				if job[0] == "randread" { // both read from the page cache
					fio(t, h, "read", "--bs=1M", "--iodepth=8")
				}
				awaitQuiet(t)
				rates[i] = append(rates[i], fio(t, h, job[0], "--bs=4k", "--iodepth="+job[1], "--runtime=3", "--time_based", "--end_fsync=1"))
				slices.Sort(rates[i])
			}
		}
		t.Logf("%s at depth %s: %.0f a second without a history, %.0f with it: %.2f", job[0], job[1], rates[0][2], rates[1][2], rates[1][2]/rates[0][2])
	}
	points, longest := sure(kept.History(t.Context(), api.HistoryQuery{Name: "v"}))(t).Points, time.Duration(0)
	for i := 0; i < len(points); i += 25 {
		begun := time.Now()
		chosen := sure(kept.History(t.Context(), api.HistoryQuery{Name: "v", At: points[i].Name}))(t)
		sure(kept.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("c", i), From: "v@" + chosen.Points[0].Name}))(t)
		longest = max(longest, time.Since(begun))
	}
	use := sure(kept.Space(t.Context(), api.SpaceQuery{Name: "v"}))(t).Volumes[0].Use
	if t.Logf("%d points keep %d MiB; the slowest clone at a moment took %v", len(points), (use.HistoryBytes+use.SnapshotBytes)>>20, longest); len(points) < 400 {
		t.Error("the history was not full")
	}
}
