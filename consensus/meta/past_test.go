package meta_test

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/testkit"
)

// pastOps has one operation of each kind that meta.LevelHistory adds.
var pastOps = map[string]meta.Op{
	"add_point": meta.AddPoint{
		Volumes: []meta.PointPart{{ID: volumeID(1), Fence: 2, Position: pos(1, 3), ChangedBytes: 8192}},
		AtMs:    1_800_000_000_000, StepMs: 1000, Why: meta.PointTimed, Machine: "machine",
	},
	"add_drill_point": meta.AddDrillPoint{Volumes: []scstore.VolumeID{volumeID(2), volumeID(1)}, Disk: diskB, AtMs: 7, Machine: "machine"},
	"drop_points":     meta.DropPoints{ID: volumeID(1), AtMs: []int64{5, 7}, CutAtMs: 9},
	"put_in_trash":    meta.PutInTrash{ID: volumeID(1), Removal: meta.Removal{AtMs: 5, UntilMs: 9, Kept: true, Details: "details"}},
	"take_from_trash": meta.TakeFromTrash{ID: volumeID(1), AtMs: 5},
	"purge":           meta.Purge{ID: volumeID(1), AtMs: 5},
	"set_memo":        meta.SetMemo{ID: volumeID(1), Memo: meta.MemoDrill, Text: "passed"},
	"copy_network":    meta.CopyNetwork{Name: "drill", Of: "prod", CreatedAtMs: 5},

	"set_backup_mark":  meta.SetBackupMark{ID: volumeID(1), Holder: diskB, Mark: meta.BackupMark{Target: "far", Positions: []scstore.Position{pos(1, 3)}, AtMs: 5, Problem: "late", Note: "note"}},
	"drop_backup_mark": meta.DropBackupMark{ID: volumeID(1), Target: "far", OnlyPositions: true},
	"begin_restore":    meta.BeginRestore{ID: volumeID(1), Holder: diskB, Source: "source"},
	"set_original":     meta.SetOriginal{Network: "drill", Original: meta.Original{Name: "prod", VNI: 7}},
}

// pointOf returns the operation that makes a restore point of some volumes' heads.
func pointOf(s *meta.State, atMs int64, volumes ...byte) meta.AddPoint {
	o := meta.AddPoint{AtMs: atMs, StepMs: 1000, Why: meta.PointTimed, Machine: fmt.Sprint("hardware ", atMs/4)}
	for _, n := range volumes {
		r := record(s, n)
		o.Volumes = append(o.Volumes, meta.PointPart{ID: volumeID(n), Fence: r.Fence, Position: r.Head, ChangedBytes: 4096})
	}
	return o
}

// withPoints returns a group whose volume 1 has restore points at the times 1 to n.
func withPoints(t testing.TB, n int64) *meta.State {
	s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelHistory})
	for atMs := range n {
		r := record(s, 1)
		s.Apply(meta.Command{Op: commit(1, uint64(r.Fence), r.Head, uint64(r.Head.Epoch)+1)})
		if err := s.Apply(meta.Command{Op: pointOf(s, atMs+1, 1)}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return reopen(t, s)
}

// pastState has every field that meta.LevelHistory adds to a group of volumes.
func pastState(t testing.TB) *meta.State {
	return made(t, withPoints(t, 6), pastOps["drop_points"], pastOps["set_memo"], pastOps["put_in_trash"])
}

func TestPast_ACloneKeepsThePositionOfADroppedPoint(t *testing.T) {
	s := withPoints(t, 40)
	point, clone := s.Past().Points(volumeID(1))[1], volume(9)
	clone.Base, clone.BasePosition, clone.SizeBytes = volumeID(1), point.Position, point.SizeBytes
	made(t, s, clone, meta.DropPoints{ID: volumeID(1), AtMs: []int64{2, 3}})
	if s = reopen(t, s); len(s.CompleteHolders(volumeID(1), point.Position)) != 1 {
		t.Error("the base of the clone is gone")
	}
	if next := s.Past().Points(volumeID(1))[1]; next.AtMs != 4 || next.ChangedBytes != 3*4096 {
		t.Errorf("the next point is %+v, want that at 4 with the changes of three", next)
	}
	apply(t, s, pastOps["put_in_trash"], meta.CodeInUse)
	made(t, s, meta.PutInTrash{ID: clone.ID, AtMs: 1, UntilMs: 2}, pastOps["put_in_trash"])
	apply(t, s, meta.Remove{ID: clone.ID}, meta.CodeInUse)
	apply(t, s, meta.Purge{ID: clone.ID, AtMs: 2}, meta.CodeStale)
	apply(t, s, pastOps["purge"], meta.CodeInUse)
	made(t, s, meta.Purge{ID: clone.ID, AtMs: 1}, meta.Forget{ID: clone.ID}, pastOps["purge"])
}

func TestPast_AFullHistoryChangesItsGroup(t *testing.T) {
	for memoBytes, want := range map[int]int{0: meta.MaxRestorePoints, meta.MaxMemoBytes: meta.MaxRestorePoints / 2} {
		s := made(t, withPoints(t, meta.MaxRestorePoints+3), meta.SetMemo{ID: volumeID(1), Text: strings.Repeat("x", memoBytes)}, meta.Freeze{ID: volumeID(1), To: 3, N: 1})
		text, _ := s.Export(volumeID(1))
		other := made(t, meta.NewGroup(3), meta.SetLevel{Level: meta.LevelHistory}, meta.Import{From: s.Group(), N: 1, Record: text})
		if points := other.Past().Points(volumeID(1)); len(points) != want || points[0].AtMs != 4 {
			t.Errorf("beside a memo of %d bytes %d points have arrived, want %d from the time 4 on", memoBytes, len(points), want)
		}
	}
}

// past draws an operation of meta.LevelHistory, or a clone of a restore point.
func (c *chaos) past() meta.Op {
	n, atMs := byte(1+c.pick(5)), int64(1+c.pick(12))
	id := volumeID(n)
	removal, _ := c.s.Past().Removal(id)
	switch r, _ := c.s.Get(id); c.pick(16) {
	case 0:
		return meta.DropPoints{ID: id, AtMs: []int64{atMs, atMs + 1}, CutAtMs: int64(c.pick(2))}
	case 1:
		return meta.AddDrillPoint{Volumes: c.s.Together(id), Disk: c.disk(), AtMs: atMs}
	case 2:
		return meta.PutInTrash{ID: id, AtMs: atMs, UntilMs: int64(c.pick(4)), Kept: c.pick(2) == 0}
	case 3, 4:
		return meta.TakeFromTrash{ID: id, AtMs: removal.AtMs}
	case 5:
		return meta.Purge{ID: id, AtMs: removal.AtMs}
	case 6:
		return meta.SetMemo{ID: id, Memo: meta.MemoKind(c.pick(3)), Text: "text"[:c.pick(3)]}
	case 7:
		p := c.s.Past().Newest(id)
		return meta.CreateVolume{ID: c.id(), SizeBytes: p.SizeBytes, Base: id, BasePosition: p.Position}
	case 8, 9:
		mark := c.s.Past().Backup(id, fmt.Sprint("target", c.pick(6)))
		mark.Target, mark.Positions = cmp.Or(mark.Target, fmt.Sprint("target", c.pick(6))), append([]scstore.Position{r.Head}, mark.Positions...)
		return meta.SetBackupMark{ID: id, Holder: r.Holder, Mark: mark}
	case 10:
		return meta.DropBackupMark{ID: id, Target: fmt.Sprint("target", c.pick(6)), OnlyPositions: c.pick(2) == 0}
	case 11:
		return meta.BeginRestore{ID: id, Holder: c.disk(), Source: "source"}
	}
	return pointOf(c.s, atMs, c.together(n)...)
}

func TestChaos_EveryPastKeepsTheInvariantsAndIsReadBack(t *testing.T) {
	seen, first := map[string]int{}, testkit.Seed(t)
	for n := range testkit.Cases(30, uint64(modelChecks/4)) {
		level := meta.SetLevel{Level: meta.LevelHistory}
		c := &chaos{pick: rand.New(rand.NewPCG(first+n, 15)).IntN, s: made(t, sealedVM(t), level), peer: made(t, meta.NewGroup(3), level), promises: true, n: 100}
		addVolume(t, c.s, 3)
		twin := reopen(t, c.s)
		for step := range 400 {
			op := []func() meta.Op{c.gentle, c.gentle, c.past}[c.pick(3)]()
			r := c.s.Apply(meta.Command{Op: op})
			if r.Code == meta.CodeOK {
				seen[fmt.Sprintf("%T", op)]++
			}
			if err, got := c.s.Verify(), twin.Apply(meta.Command{Op: op}); err != nil || !got.Equal(r) {
				t.Fatalf("seed %d, step %d, after %T%+v: %v, at another host %v: %v", first+n, step, op, op, r.Code, got.Code, err)
			}
			if c.pick(20) == 0 {
				if twin = reopen(t, twin); !bytes.Equal(twin.AppendTo(nil), c.s.AppendTo(nil)) {
					t.Fatalf("seed %d: the states differ after step %d", first+n, step)
				}
			}
		}
	}
	for name, op := range pastOps {
		if seen[fmt.Sprintf("%T", op)] == 0 && name != "copy_network" && name != "set_original" {
			t.Errorf("no history has %s", name)
		}
	}
}
