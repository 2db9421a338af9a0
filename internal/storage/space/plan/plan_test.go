package plan_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/storage/space/plan"
	"scstore/internal/testkit"
)

const mib = 1 << 20

// host builds an inventory. The name of a holding is its Target.
type host struct{ plan.Inventory }

func named(kind plan.Kind, name string) plan.Key { return plan.Key{Kind: kind, Target: name} }

func (h *host) holding(key plan.Key) *plan.Holding {
	i := slices.IndexFunc(h.Holdings, func(o plan.Holding) bool { return o.Key == key })
	if i < 0 {
		i, h.Holdings = len(h.Holdings), append(h.Holdings, plan.Holding{Key: key})
	}
	return &h.Holdings[i]
}

// stores adds data that all of some holdings keep, and returns their volume.
func (h *host) stores(bytes int64, keepers ...plan.Key) scstore.VolumeID {
	t := plan.Table{Volume: scstore.VolumeID{byte(len(h.Tables) + 1)}}
	for i, key := range keepers {
		ref := plan.Ref{Volume: t.Volume, At: scstore.Position{Fence: 1, Epoch: scstore.Epoch(i + 1)}}
		t.Versions = append(t.Versions, plan.Version{At: ref.At, Keepers: []plan.Kind{key.Kind}})
		switch one := h.holding(key); {
		case key.Kind == plan.Trash, key.Kind == plan.Cache:
			one.Deletes = append(one.Deletes, plan.Ref{Volume: t.Volume})
		case key.Kind >= plan.UndoPoint:
			t.Versions[i].Keepers[0] = plan.RestorePoint
			fallthrough
		default:
			one.Keeps = append(one.Keeps, ref)
		}
	}
	t.Parts = []plan.Part{{To: len(keepers), Bytes: bytes}}
	h.Tables = append(h.Tables, t)
	return t.Volume
}

func namesOf(p plan.Plan) string {
	var names []string
	for _, s := range p.Steps {
		names = append(names, s.Target)
	}
	return strings.Join(names, " ")
}

func exactly(purpose plan.Purpose, bytes int64) plan.Need {
	return plan.Need{Purpose: purpose, Bytes: bytes, LeastBytes: bytes}
}

// The rows are those of the table in docs/space.md. The host has 10 GiB of each kind.
func TestDecide_FollowsTheDocumentedOrder(t *testing.T) {
	const each, all = 10 << 30, 1 << 50
	var h host
	for kind, name := range slices.Backward(strings.Fields("snapshot overwritten cache trash spare lagging backup undo history flood locked newest")) {
		h.stores(each, named(plan.Kind(kind), name))
	}
	for _, c := range []struct {
		when string
		need plan.Need
		goes string
	}{
		{"guests have written much", plan.Need{Purpose: plan.ForTidiness, Bytes: all}, "overwritten"},
		{"the headroom is used", plan.Need{Purpose: plan.ForHeadroom, Bytes: all}, "overwritten cache"},
		{"a command needs space", plan.Need{Purpose: plan.ForCommand, Bytes: all}, "overwritten cache trash spare"},
		{"half of the headroom is used", plan.Need{Purpose: plan.ForScarcity, Bytes: all}, "overwritten cache trash spare backup undo history flood"},
		{"a placed copy needs space", exactly(plan.ForCopy, 10*each), "overwritten cache trash spare backup undo history flood locked newest"},
		{"a write is refused", exactly(plan.ForWrite, 11*each), "overwritten cache trash spare lagging backup undo history flood locked newest"},
		{"a map does not fit", plan.Need{Purpose: plan.ForAttempt, Bytes: all}, "overwritten cache spare"},
		{"scstore gc runs", plan.Need{Purpose: plan.ForCollection, Bytes: all}, "overwritten trash undo"},

		{"the caches are enough", exactly(plan.ForWrite, 2*each), "overwritten cache"},
		{"a write can do without locked points", plan.Need{Purpose: plan.ForWrite, Bytes: all, LeastBytes: mib}, "overwritten cache trash spare lagging backup undo history flood"},
		{"a command can never fit", exactly(plan.ForCommand, 4*each+1), ""},
		{"the rest of an import may not fit", plan.Need{Purpose: plan.ForCommand, Bytes: mib, LeastBytes: 5 * each}, ""},
	} {
		if got := namesOf(plan.Decide(c.need, h.Inventory)); got != c.goes {
			t.Errorf("if %s, the plan is %q, want %q", c.when, got, c.goes)
		}
	}
	if p := plan.Decide(exactly(plan.ForCommand, 4*each+mib), h.Inventory); p.MissingBytes != mib || p.SupplyBytes != 4*each {
		t.Errorf("a command that lacks 1 MiB gets %+v", p)
	}
}

func TestDecide_TakesOnlyWhatFreesSomething(t *testing.T) {
	snapshot, backup, spare := named(plan.Promised, "snapshot"), named(plan.BackupBase, "backup"), named(plan.Spare, "spare")
	first, second := named(plan.RestorePoint, "first"), named(plan.RestorePoint, "second")
	clone, base := named(plan.Trash, "clone"), named(plan.Trash, "base")
	for name, c := range map[string]struct {
		build func(*host)
		goes  string
	}{
		"a snapshot keeps the blocks of a point":  {func(h *host) { h.stores(99*mib, first, snapshot); h.stores(64*mib, second) }, "second"},
		"a point and a backup share their blocks": {func(h *host) { h.stores(64*mib, first, backup) }, "backup first"},
		"a backup keeps little":                   {func(h *host) { h.stores(mib, backup); h.stores(64*mib, first) }, "first"},
		"a former owner's position keeps 4 KiB":   {func(h *host) { h.stores(4096, spare); h.stores(64*mib, first) }, "first"},
		"these 4 KiB are missing":                 {func(h *host) { h.stores(4096, spare); h.stores(64*mib-4096, first) }, "first spare"},
		"a removed volume is empty":               {func(h *host) { h.stores(0, clone); h.stores(64*mib, base) }, "base"},
		"an empty clone keeps its base": {func(h *host) {
			h.stores(0, clone)
			h.stores(64*mib, base)
			h.holding(base).After = []plan.Key{clone}
		}, "clone base"},
		"the clone of a base has to stay": {func(h *host) {
			h.stores(64*mib, base)
			h.holding(base).After = []plan.Key{clone}
		}, ""},
	} {
		var h host
		c.build(&h)
		if got := namesOf(plan.Decide(exactly(plan.ForCopy, 64*mib), h.Inventory)); got != c.goes {
			t.Errorf("%s: the plan is %q, want %q", name, got, c.goes)
		}
	}
}

func TestDecide_SparesTheCacheOfTheVolumeThatArrives(t *testing.T) {
	var h host
	need := exactly(plan.ForCommand, mib)
	need.Uses = []scstore.VolumeID{h.stores(64*mib, named(plan.Cache, "own"))}
	h.stores(64*mib, named(plan.Cache, "other"))
	if p := plan.Decide(need, h.Inventory); namesOf(p) != "other" || p.Steps[0].Bytes != mib {
		t.Errorf("got %+v, want 1 MiB of the other cache", p)
	}
}

// The model removes the holdings of a plan, and looks which data have no keeper left.
func TestDecide_FreesWhatItSays(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	kinds := []plan.Kind{plan.Promised, plan.Unneeded, plan.Spare, plan.Lagging, plan.BackupBase, plan.UndoPoint, plan.RestorePoint, plan.LockedPoint}
	for range 2000 {
		var h host
		keepers := make([][]plan.Key, 1+random.IntN(12))
		for i := range keepers {
			for range 1 + random.IntN(3) {
				keepers[i] = append(keepers[i], plan.Key{Kind: kinds[random.IntN(len(kinds))], AtMs: random.Int64N(2)})
			}
			h.stores(1+random.Int64N(100), keepers[i]...)
		}
		freed := func(goes func(plan.Key) bool) (sum int64) {
			for i, list := range keepers {
				if !slices.ContainsFunc(list, func(k plan.Key) bool { return !goes(k) }) {
					sum += h.Tables[i].Parts[0].Bytes
				}
			}
			return sum
		}
		need := exactly([]plan.Purpose{plan.ForCommand, plan.ForCopy, plan.ForWrite}[random.IntN(3)], 1+random.Int64N(300))
		p, planned, said := plan.Decide(need, h.Inventory), map[plan.Key]bool{}, int64(0)
		for _, s := range p.Steps {
			planned[s.Key] = true
			said += s.Bytes
		}
		missing := max(need.Bytes-freed(func(k plan.Key) bool { return need.Purpose.MayTake(k.Kind) }), 0)
		got := freed(func(k plan.Key) bool { return planned[k] })
		if p.MissingBytes != missing || got != said || missing > 0 && len(p.Steps) > 0 || missing == 0 && got < need.Bytes {
			t.Fatalf("%+v of %+v: the plan %+v frees %d, and %d are missing", need, keepers, p, got, missing)
		}
		for spared := range planned {
			if freed(func(k plan.Key) bool { return planned[k] && k != spared }) == got {
				t.Fatalf("%+v of %+v: %+v goes in vain", need, keepers, spared)
			}
		}
	}
}

func TestDisk_TakesItsStepsInOrder(t *testing.T) {
	for _, total := range []int64{64 << 20, 10 << 30, 100 << 40} {
		for free := total; free > 0; free -= free/20 + 1 {
			d := plan.Disk{FreeBytes: free, TotalBytes: total}
			if d.ForWork() <= 0 && d.Scarcity().Bytes == 0 || d.Scarce() && d.Headroom().Bytes == 0 {
				t.Fatalf("%d of %d bytes are free, and a step is skipped", free, total)
			}
		}
	}
}

func TestDisk_ACopyStaysCompleteRatherThanRaceGuestsForTheLastBytes(t *testing.T) {
	d := plan.Disk{TotalBytes: 100 << 30}
	d.FreeBytes = d.GuestReserve() + mib
	if d.FitsInPlace(2*mib, 2*mib) {
		t.Error("a copy gives up its position although only 1 MiB would be left")
	}
	if !d.FitsInPlace(2*mib, 1<<30) {
		t.Error("a copy does not follow a discard of 1 GiB")
	}
}
