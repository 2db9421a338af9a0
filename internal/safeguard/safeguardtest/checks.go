package safeguardtest

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

// Aspect is a kind of protection, by the word that warnings have for it.
type Aspect string

// The aspects.
const (
	Placement Aspect = "placement"
	History   Aspect = "history"
	Backups   Aspect = "backup"
)

// Weakening is a protection that a volume has lost.
type Weakening struct {
	Volume Volume // as it is afterwards
	Aspect Aspect
	Detail string
}

func (w Weakening) String() string {
	return fmt.Sprintf("the %s of %s: %s", w.Aspect, w.Volume.Name, w.Detail)
}

// IsNamedIn reports whether one of some warnings or events tells of the weakening.
func (w Weakening) IsNamedIn(texts []string) bool {
	return slices.ContainsFunc(texts, func(text string) bool {
		namesIt := strings.Contains(text, w.Volume.Name) || strings.Contains(text, w.Volume.Family)
		return namesIt && strings.Contains(text, string(w.Aspect))
	})
}

// WeakenedIn returns the protections that the volumes of both surveys have lost in the later one.
func (s Survey) WeakenedIn(later Survey) (list []Weakening) {
	for id, was := range s.Volumes {
		is, remains := later.Volumes[id]
		if !remains {
			continue
		}
		if isWeaker(is, was) {
			list = append(list, Weakening{is, Placement, describe(was.Placement) + " has become " + describe(is.Placement)})
		}
		if is.History.KeepMs < was.History.KeepMs || is.History.LockMs < was.History.LockMs {
			list = append(list, Weakening{is, History, fmt.Sprintf("%+v has become %+v", was.History, is.History)})
		}
		for target, before := range was.Backups {
			if after := is.Backups[target]; after.KeepMs < before.KeepMs || after.EveryMs > before.EveryMs {
				list = append(list, Weakening{is, Backups, fmt.Sprintf("%+v has become %+v", before.BackupPolicy, after.BackupPolicy)})
			}
		}
	}
	return list
}

// UntoldIn is WeakenedIn without what an event between the two surveys tells.
func (s Survey) UntoldIn(later Survey) []Weakening {
	events := later.Weakened[min(len(s.Weakened), len(later.Weakened)):]
	return slices.DeleteFunc(s.WeakenedIn(later), func(w Weakening) bool { return w.IsNamedIn(events) })
}

func isWeaker(is, was Volume) bool {
	now, before := is.Placement, was.Placement
	return patience(now) < patience(before) || promisedCopies(now) < promisedCopies(before) ||
		max(now.LocalCopies, 1) < before.LocalCopies || before.Mode == "sync" && len(before.Sites) > 0 && now.Mode != "sync" ||
		before.Failover == "auto" && now.Failover != "auto"
}

// patience returns for how many milliseconds a flush waits for a copy that is down.
func patience(p api.Placement) int64 {
	switch {
	case p.Mode != "sync" && p.LocalCopies < 2:
		return -1
	case p.DegradeAfterMs == api.Never:
		return math.MaxInt64
	}
	return p.DegradeAfterMs
}

// promisedCopies leaves out an owner at a site that the placement does not name, so that a move does not change it.
func promisedCopies(p api.Placement) int {
	if p.Mode == "lazy" {
		return 0
	}
	return max(p.CopyCount-max(p.LocalCopies, 1), len(p.Sites))
}

// expiryMargin keeps the checks away from what is just expiring, because the surveys take time.
const expiryMargin = 30 * time.Second

// isOwed reports whether a retention still covers a moment at the time of the survey. Without a retention, everything is owed.
func (s Survey) isOwed(at time.Time, keepMs int64) bool {
	return keepMs == 0 || s.At.Add(expiryMargin).Before(at.Add(time.Duration(keepMs)*time.Millisecond))
}

// LostIn returns the restore points and backups that a later survey lacks, although their retention in this one has not ended.
// Thinning may drop one if an earlier one remains.
func (s Survey) LostIn(later Survey) (list []string) {
	for id, was := range s.Volumes {
		is, remains := later.Volumes[id]
		for _, p := range was.Points {
			reaches := func(other api.RestorePoint) bool { return !other.At.After(p.At) }
			if remains && was.History.KeepMs > 0 && later.isOwed(p.At, was.History.KeepMs) && !slices.ContainsFunc(is.Points, reaches) {
				list = append(list, fmt.Sprintf("%s: the restore point %s is gone", was.Name, p.Name))
			}
		}
	}
	for _, b := range s.Backups {
		reaches := func(other Backup) bool {
			return other.FullID == b.FullID || b.KeepMs > 0 && other.Name == b.Name && other.Target == b.Target && other.At.Before(b.At)
		}
		if later.isOwed(b.At, b.KeepMs) && !slices.ContainsFunc(later.Backups, reaches) {
			list = append(list, fmt.Sprintf("%s: the backup %s at %s is gone", b.Name, b.ID, b.Target))
		}
	}
	return list
}

// ChangedIn returns all that differs in a later survey. It is empty after a refusal and after a dry run.
func (s Survey) ChangedIn(later Survey) []string {
	list := s.LostIn(later)
	for _, thing := range s.Things {
		if !slices.Contains(later.Things, thing) {
			list = append(list, "gone is "+thing)
		}
	}
	for _, thing := range later.Things {
		if !slices.Contains(s.Things, thing) {
			list = append(list, "new is "+thing)
		}
	}
	return list
}

// notInForce returns the policies that have no effect yet, although no problem says so, and the tasks that keep failing.
func (s Survey) notInForce() (list []string) {
	for _, v := range s.Volumes {
		if !slices.ContainsFunc(s.Problems, v.isConcernedBy) {
			list = append(list, v.notInForce()...)
		}
	}
	for _, p := range s.Problems {
		if p.Code == "task-failing" {
			list = append(list, p.Message)
		}
	}
	return list
}

func (v Volume) isConcernedBy(p api.Finding) bool {
	return p.Volume == v.Name || strings.Contains(p.Message, v.Name) || strings.Contains(p.Message, v.Family)
}

func (v Volume) notInForce() (list []string) {
	for _, site := range v.Placement.Sites {
		isThere := func(c api.CopyInfo) bool {
			return c.Site == site && (c.Owner || c.Position != scstore.Position{} || c.Current)
		}
		if v.Placement.Mode != "lazy" && !slices.ContainsFunc(v.Placement.Copies, isThere) {
			list = append(list, fmt.Sprintf("%s has no copy at %s", v.Name, site))
		}
	}
	if v.History.KeepMs > 0 && len(v.Points) == 0 {
		list = append(list, v.Name+" has no restore point")
	}
	for target, subject := range v.Backups {
		if subject.NewestAt == nil && subject.Problem == "" {
			list = append(list, fmt.Sprintf("%s has no backup at %s", v.Name, target))
		}
	}
	return list
}
