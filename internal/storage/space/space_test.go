package space

import (
	"reflect"
	"testing"

	"scstore"
	"scstore/fs/block"
)

func TestTally_CountsEachByteForItsStrongestKeeper(t *testing.T) {
	one, two := scstore.Position{Fence: 1, Epoch: 1}, scstore.Position{Fence: 1, Epoch: 2}
	type names = map[scstore.Position][]string
	both := names{one: {"a"}, two: {"b"}}
	for name, c := range map[string]struct {
		keepers  Keepers
		second   block.Generation // without its mark
		backfill bool
		want     Tally
	}{
		"no snapshots": {want: Tally{1000, 0, 0, 111, nil}},
		"two snapshots": {
			keepers: Keepers{Snapshots: both},
			want:    Tally{1000, 111, 0, 0, map[string]Freed{"a": {1, 0}, "b": {100, 0}}},
		},
		"equal snapshots": {keepers: Keepers{Snapshots: names{one: {"a", "b"}}}, want: Tally{1000, 11, 0, 100, nil}},
		"a mark for a copy": {
			keepers: Keepers{Snapshots: names{one: {"a"}}},
			want:    Tally{1000, 11, 0, 100, map[string]Freed{"a": {1, 10}}},
		},
		"the owner's newest": {
			keepers: Keepers{Snapshots: names{one: {"a"}}, Yields: two},
			want:    Tally{1000, 11, 0, 100, map[string]Freed{"a": {11, 0}}},
		},
		"a reader": {
			keepers: Keepers{Snapshots: both}, second: block.Generation{Readers: 1},
			want: Tally{1000, 111, 0, 0, map[string]Freed{"a": {1, 0}, "b": {0, 100}}},
		},
		"a copy that is late": {
			keepers: Keepers{Snapshots: both, Needed: map[scstore.Position]bool{one: true}},
			want:    Tally{1000, 111, 0, 0, map[string]Freed{"a": {0, 1}, "b": {100, 0}}},
		},
		"a clone here": {
			keepers: Keepers{Snapshots: names{one: {"a"}}}, second: block.Generation{Clones: 1},
			want: Tally{1000, 111, 0, 0, map[string]Freed{"a": {1, 0}}},
		},
		"a clone elsewhere": {
			keepers: Keepers{Snapshots: both, Bases: map[scstore.Position]bool{two: true}},
			want:    Tally{1000, 111, 0, 0, map[string]Freed{"a": {1, 0}}},
		},
		"a restore point": {
			keepers: Keepers{Snapshots: names{one: {"a"}}, Points: map[scstore.Position]bool{two: true}},
			want:    Tally{1000, 11, 100, 0, map[string]Freed{"a": {1, 10}}},
		},
		"a backfill": {
			keepers: Keepers{Snapshots: both}, backfill: true,
			want: Tally{0, 1111, 0, 0, map[string]Freed{"a": {1, 0}, "b": {1100, 0}}},
		},
	} {
		c.second.Tags = []scstore.Tag{scstore.PositionTag(scstore.TagSealed, two)}
		var got Tally
		got.Add(block.Holdings{
			Moments: []block.Generation{{Tags: []scstore.Tag{scstore.PositionTag(scstore.TagSealed, one)}}, c.second},
			Parts:   []block.Holding{{From: 0, To: 1, Bytes: 1}, {From: 0, To: 2, Bytes: 10}, {From: 1, To: 2, Bytes: 100}, {From: 1, To: 2, Head: true, Bytes: 1000}},
		}, c.keepers, !c.backfill)
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
