package health

import (
	"slices"
	"testing"
)

// People hear of a problem once when it lasts, and once when it has ended.
func TestAlerts_TellOfWhatLasts(t *testing.T) {
	a, b := alert{"a", "a is away"}, alert{"b", "b is away"}
	known := alerts{}
	for i, step := range []struct {
		now  []alert
		want []string
	}{
		{[]alert{a, b}, nil},
		{[]alert{a}, []string{"a is away"}}, // b was only restarted
		{[]alert{a}, nil},
		{[]alert{b}, []string{"no longer: a is away"}},
		{[]alert{b}, []string{"b is away"}},
		{nil, []string{"no longer: b is away"}},
		{nil, nil},
	} {
		var got []string
		for _, e := range known.next(step.now) {
			got = append(got, e.Text)
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("check %d: got %q, want %q", i, got, step.want)
		}
	}
}
