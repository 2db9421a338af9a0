package share

import (
	"slices"
	"testing"
)

func TestPool_EachCallerLeavesSomeForTheNext(t *testing.T) {
	p := New(64)
	var got []int
	var releases []func()
	for _, caller := range []string{"a", "b", "c", "d", "e"} {
		before := len(releases)
		for release, ok := p.Take(caller); ok; release, ok = p.Take(caller) {
			releases = append(releases, release)
		}
		got = append(got, len(releases)-before)
	}
	if want := []int{48, 12, 3, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("they got %v, want %v", got, want)
	}
	for _, release := range slices.Concat(releases, releases) {
		release()
	}
	if p.free != 64 || len(p.held) != 0 {
		t.Errorf("afterwards %d are free, and %v held", p.free, p.held)
	}
}
