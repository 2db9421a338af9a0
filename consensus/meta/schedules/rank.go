package schedules

import (
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Ranks say who has set each part of a policy. A part that restricts nothing has none.
type Ranks struct{ Mode, Hours, Near, Apart, Sites scstore.Rank }

// SetPolicyBy is SetPolicy that records Policy.By.
type SetPolicyBy struct{ SetPolicy }

// Kind returns the number of the operation in the log.
func (SetPolicyBy) Kind() subject.OpKind { return 137 }

// Highest returns the highest of the ranks.
func (r Ranks) Highest() scstore.Rank { return max(r.Mode, r.Hours, r.Near, r.Apart, r.Sites) }

// RanksAfter returns the ranks of the policy that replaces p. named has the caller's rank for each part that the caller
// has named. Errors: ErrDenied if next lifts what a higher rank has set.
func (p Policy) RanksAfter(next Policy, named Ranks) (Ranks, error) {
	by := p.By
	for _, part := range []struct {
		name            string
		by              *scstore.Rank
		caller          scstore.Rank
		kept, restricts bool
	}{
		{"schedule", &by.Mode, named.Mode, next.Mode == p.Mode, next.Mode == Off},
		{"hours", &by.Hours, named.Hours, next.Hours == p.Hours, next.Hours != Hours{}},
		{"near", &by.Near, named.Near, includes(next.Near, p.Near), len(next.Near) > 0},
		{"apart", &by.Apart, named.Apart, includes(next.Apart, p.Apart), len(next.Apart) > 0},
		{"sites", &by.Sites, named.Sites, slices.Equal(next.Sites, p.Sites), len(next.Sites) > 0},
	} {
		if !part.kept && part.caller < *part.by {
			return by, fmt.Errorf("--%s: %w", part.name, subject.Result{Code: subject.CodeRestricted}.Err())
		}
		if *part.by = max(*part.by, part.caller); !part.restricts {
			*part.by = scstore.RankUnknown
		}
	}
	return by, nil
}

func includes(all, some []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool { return !slices.Contains(all, name) })
}

func (r *Ranks) wire(c *subject.Codec) {
	for _, rank := range []*scstore.Rank{&r.Mode, &r.Hours, &r.Near, &r.Apart, &r.Sites} {
		subject.Octet(c, rank)
	}
}

func (o SetPolicyBy) wire(c *subject.Codec) subject.Op {
	o.SetPolicy, _ = o.SetPolicy.wire(c).(SetPolicy)
	o.By.wire(c)
	return o
}
