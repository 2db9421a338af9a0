package safeguard

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/storage/protection"
)

// Loss is a sentence about something that volumes have lost. Their names go between its two parts.
type Loss struct{ Before, After string }

// Losses has the names of the volumes and VMs that have each loss.
type Losses map[Loss][]string

func (l Losses) add(name, before, after string) {
	l[Loss{before, after}] = append(l[Loss{before, after}], name)
}

// Compare adds what a volume loses when it goes from one profile to another.
func (l Losses) Compare(was, is Profile) {
	l.comparePlacements(was, is)
	l.compareHistories(was, is)
	l.compareBackups(was, is)
	for record, holder := range was.Limits {
		if _, stays := is.Limits[record]; !stays {
			l.add(is.Family, "this ends the limit of "+holder+" for ", ", because it no longer applies: set one with scstore limit set")
		}
	}
}

func (l Losses) comparePlacements(was, is Profile) {
	if lost := was.Placement.LostIn(is.Placement, is.Home); len(lost) > 0 {
		source := is.PlacementSource
		if source == "that of "+is.Path {
			source = "beside the other disks of its VM it"
		}
		reason := ", because " + source + " has " + strings.Join(lost, " and ") + ": set one with scstore placement set"
		l.add(is.Path, "this weakens the placement of ", reason)
	}
	if is.Scattered && !was.Scattered {
		l.add(is.Family, "the disks of ", protection.ScatteredConsequence)
	}
}

// compareHistories warns despite a lock, which only delays the loss.
func (l Losses) compareHistories(was, is Profile) {
	const (
		ended = ", because no history policy applies any more: set one with scstore history set"
		kept  = "; the restore points and snapshots that exist stay for their former retention"
	)
	before, after := was.History, is.History
	smallerCap := before.KeepMs > 0 && after.Cap(is.SizeBytes) < before.Cap(is.SizeBytes)
	if after.TrashMs() < before.TrashMs() && before.KeepMs == 0 { // otherwise the next warning covers it
		const reason = ", because of its new history policy"
		l.add(is.Family, "this shortens the time that ", " would stay in the trash to "+showMs(after.TrashMs())+reason)
	}
	switch {
	case before.IsZero():
	case after.IsZero() && before.LockMs > 0:
		l.add(is.Family, "this ends the history of ", " in "+showMs(before.LockMs)+", when its lock is over"+ended+kept)
	case after.IsZero():
		l.add(is.Family, "this ends the history of ", ended+kept)
	case after.With(before) != after, smallerCap:
		l.add(is.Family, "this weakens the history policy of ", kept)
	}
	hasOtherFirstDisk := !was.FirstDisk.IsZero() && !is.FirstDisk.IsZero() && was.VM == is.VM && was.FirstDisk != is.FirstDisk
	if before.KeepMs > 0 && !after.IsZero() && hasOtherFirstDisk {
		const remedy = " as a whole, because it has another first disk: scstore volume clone --at still reaches those of each disk"
		l.add(is.Family, "this ends the earlier restore points of ", remedy)
	}
}

func showMs(ms int64) string { return userinput.ShowDuration(time.Duration(ms) * time.Millisecond) }

func (l Losses) compareBackups(was, is Profile) {
	for target, before := range was.Backups {
		where, after := " at target "+target, is.Backups[target]
		switch {
		case !before.HasPolicy() && after.HasPolicy() && was.FirstDisk == is.FirstDisk:
			l.add(is.Family, "this lets new backups of ", where+" expire; those that exist stay until scstore backup rm deletes them")
		case !before.HasPolicy() && !after.HasPolicy() && was.InTrash: // its folder may have lost the policy meanwhile
			l.add(is.Family, "no policy continues the backups of ", where+": set one with scstore backup set")
		case !before.HasPolicy():
		case !after.HasPolicy():
			const reason = ", because no backup policy applies any more: set one with scstore backup set"
			l.add(is.Family, "this ends the backups of ", where+reason)
		default:
			if after.EveryMs > before.EveryMs {
				l.add(is.Family, "this lengthens the interval between the backups of ", where)
			}
			if after.KeepMs < before.KeepMs {
				l.add(is.Family, "this shortens the retention of ", where+"; the backups that exist stay for their former retention")
			}
		}
	}
}

// noteSharing adds what a VM's other disks do to the placement of a volume, although it loses nothing.
func (l Losses) noteSharing(was, is Profile) {
	switch {
	case is.FirstDisk.IsZero() || was.Path != is.Path:
	case was.Placement.Mode == meta.ModeAsync && !was.Placement.Waits() &&
		is.Placement.Waits() && is.Placement.Failover == meta.FailoverAuto:
		l.add(is.Path, "flushes of ", " wait for the copies from now on, because the disks of a VM with automatic failover share one mode")
	case strings.HasPrefix(was.PlacementSource, "the default") && is.PlacementSource == "that of "+is.Path:
		l.add(is.Path, "the inherited placement of ", " becomes its own, because that of the VM is weaker")
	}
}

// Sentences returns one for each loss, sorted.
func (l Losses) Sentences() (list []string) {
	byText := func(a, b Loss) int { return cmp.Or(cmp.Compare(a.Before, b.Before), cmp.Compare(a.After, b.After)) }
	for _, loss := range slices.SortedFunc(maps.Keys(l), byText) {
		names := slices.Compact(slices.Sorted(slices.Values(l[loss])))
		list = append(list, loss.Before+shell.Some(names)+loss.After)
	}
	return list
}
