// Package plan decides what a host gives up when it needs space. It only computes: package budget collects its input
// and carries the steps out, and the simulation runs it too.
//
// The obvious way is to free one thing after the other until the work fits. But then the trash is gone before it turns
// out that the work never fits, and restore points go whose blocks a snapshot keeps anyway. So Decide sees the whole
// need and the whole supply first.
//
// Invariants:
//
//	I1 A plan for a need that cannot be met has no steps.
//	I2 Each step is necessary to free some block, or has to precede such a step. Only ForCollection takes more.
//	I3 The steps are in the order of their kinds, except that positions which cost a whole transfer and free little
//	   come last.
package plan

import (
	"cmp"
	"slices"
)

// A spare position or the base of a backup is worth the next transfer if it shows worthBytes, or a share of the need.
// The transfer after the former only compares the volume, and that after the latter sends it.
const (
	worthBytes       = 1 << 30
	spareWorthShare  = 64
	backupWorthShare = 4
)

// Plan is the answer to a Need.
type Plan struct {
	Steps        []Step
	SupplyBytes  int64 // the most that could be freed for the purpose
	MissingBytes int64 // by which that falls short of Need.LeastBytes
}

// Step gives one holding up.
type Step struct {
	Holding       // with only those of its positions that the plan ends
	Bytes   int64 // that it frees after the earlier steps; of a cache, no more is evicted
	Ends    []Ref // the positions whose last keeper it is
}

// Decide returns the steps that meet a need, or says by how much it cannot be met.
func Decide(need Need, stored Inventory) Plan {
	ordered, ordinary := order(need, stored)
	shares := newRanking(ordered, stored.Tables).shares()
	var p Plan
	for _, s := range shares {
		p.SupplyBytes += s.bytes
	}
	if p.SupplyBytes < need.LeastBytes {
		p.MissingBytes = need.LeastBytes - p.SupplyBytes
		return p
	}
	freed := int64(0)
	for i, h := range ordered {
		goal := need.Bytes
		if i >= ordinary { // a last resort goes only for what is indispensable
			goal = min(goal, need.LeastBytes)
		}
		if freed >= goal {
			break
		}
		step := Step{Holding: h, Bytes: shares[i].bytes, Ends: shares[i].ends}
		if h.Kind == Cache {
			step.Bytes = min(step.Bytes, goal-freed)
		}
		freed += step.Bytes
		p.Steps = append(p.Steps, step)
	}
	if need.Purpose != ForCollection {
		p.Steps = necessary(p.Steps, shares)
	}
	narrow(p.Steps)
	return p
}

// order returns the holdings that may go for a need, in the order in which they do. Those after the first ordinary
// ones are last resorts.
func order(need Need, stored Inventory) (ordered []Holding, ordinary int) {
	sorted := slices.SortedStableFunc(slices.Values(stored.Holdings), func(a, b Holding) int { return cmp.Compare(a.Kind, b.Kind) })
	var allowed, lastResorts []Holding
	listed := map[Key]bool{}
	for _, h := range sorted {
		if need.Allows(h) && !slices.ContainsFunc(h.After, func(k Key) bool { return !listed[k] }) {
			allowed = append(allowed, h)
			listed[h.Key] = true
		}
	}
	all := newRanking(allowed, stored.Tables)
	for _, h := range allowed {
		switch {
		case h.Kind < LockedPoint && all.worthItsTransfer(h, need):
			ordered = append(ordered, h)
		case need.Purpose != ForScarcity: // nobody waits for that space
			lastResorts = append(lastResorts, h)
		}
	}
	return append(ordered, lastResorts...), len(ordered)
}

// worthItsTransfer reports whether a holding keeps enough to outweigh the transfer that its loss causes.
func (r ranking) worthItsTransfer(h Holding, need Need) bool {
	switch {
	case h.Kind == BackupBase:
		return r.shownBytes(h) >= min(worthBytes, need.Bytes/backupWorthShare)
	case h.Kind == Spare && len(h.Deletes) == 0:
		return r.shownBytes(h) >= min(worthBytes, need.Bytes/spareWorthShare)
	}
	return true
}

// necessary leaves out the steps that contribute nothing (I2). A step depends only on earlier ones.
func necessary(steps []Step, shares []share) []Step {
	needed := map[Key]bool{}
	for i, s := range slices.Backward(steps) {
		if s.Bytes == 0 && !needed[s.Key] {
			continue
		}
		needed[s.Key] = true
		for _, earlier := range s.After {
			needed[earlier] = true
		}
		for helper := range shares[i].helpers {
			needed[steps[helper].Key] = true
		}
	}
	return slices.DeleteFunc(steps, func(s Step) bool { return !needed[s.Key] })
}

// narrow removes from some steps the positions that stay anyway, or that keep no data.
func narrow(steps []Step) {
	ended := map[Ref]bool{}
	for _, s := range steps {
		for _, ref := range s.Ends {
			ended[ref] = true
		}
	}
	for i, s := range steps {
		steps[i].Keeps = slices.DeleteFunc(slices.Clone(s.Keeps), func(ref Ref) bool { return !ended[ref] })
	}
}
