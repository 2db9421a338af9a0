package policy

import (
	"cmp"
	"maps"
	"slices"

	"scstore"
	"scstore/internal/base/shell"
	"scstore/internal/control/family"
)

// Weakening is a warning about something that a volume has lost. The names of the volumes go between its two parts.
type Weakening struct {
	Before, After string
	// Volume is the name of the volume if the loss is only its own. Otherwise the warning names its family.
	Volume string
}

// Ended returns the warning that no policy of a kind applies any more. what is a noun such as "backups", where continues
// the name or is empty, and command is the CLI's word for the policy.
func Ended(what, where, command string) Weakening {
	return Weakening{
		Before: "this ends the " + what + " of ",
		After:  where + ", because no " + command + " policy applies any more: set one with scstore " + command + " set",
	}
}

// Comparer is a feature that can tell whether a family is protected less than before.
type Comparer interface {
	// HasPolicies reports whether any policy of its kind is set.
	HasPolicies() bool
	// Remember notes the policy that holds for a volume of a family now. The function that it returns compares that with the
	// policy that holds later, when the volume may have another name or another family.
	Remember(f *family.Family, volume scstore.VolumeID) func(later *family.Family) []Weakening
}

// Comparison warns when a command that is not about policies changes them, as renaming a volume or detaching a disk can.
type Comparison struct {
	Families  family.Finder
	Comparers []Comparer
}

// Needed reports whether there is any policy that a volume could lose.
func (c Comparison) Needed() bool { return slices.ContainsFunc(c.Comparers, Comparer.HasPolicies) }

// Begin notes the policies of some volumes before a command. The function that it returns gives the warnings afterwards.
func (c Comparison) Begin(volumes []family.Key) (warnings func() []string) {
	comparisons := map[family.Key][]func(*family.Family) []Weakening{}
	for _, f := range c.Families.OfAll(volumes) {
		for _, id := range f.IDs {
			key := family.Key{ID: id, Group: f.Group}
			for _, comparer := range c.Comparers {
				comparisons[key] = append(comparisons[key], comparer.Remember(&f, id))
			}
		}
	}
	return func() []string {
		weakened := map[Weakening][]string{}
		for key, list := range comparisons {
			later, ok := c.Families.InAnyGroup(key.ID)
			if !ok {
				continue
			}
			for _, compare := range list {
				for _, w := range compare(&later) {
					name := cmp.Or(w.Volume, later.Name)
					w.Volume = "" // so that several volumes share one sentence
					weakened[w] = append(weakened[w], name)
				}
			}
		}
		return sentences(weakened)
	}
}

func sentences(weakened map[Weakening][]string) (list []string) {
	byText := func(a, b Weakening) int {
		return cmp.Or(cmp.Compare(a.Before, b.Before), cmp.Compare(a.After, b.After))
	}
	for _, w := range slices.SortedFunc(maps.Keys(weakened), byText) {
		names := slices.Compact(slices.Sorted(slices.Values(weakened[w])))
		list = append(list, w.Before+shell.Some(names)+w.After)
	}
	return list
}
