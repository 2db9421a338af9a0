package lifecycle

import (
	"errors"
	"slices"
	"testing"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/api"
)

func TestTimeline_StepsFollowEachOther(t *testing.T) {
	var line timeline
	at := time.Unix(1000, 0)
	later := func(ms int) time.Time { at = at.Add(time.Duration(ms) * time.Millisecond); return at }
	line.begin(later(0), "prepare")
	line.begin(later(20), "memory")
	for range 2 {
		if n, err := line.Write(make([]byte, 100)); n != 100 || err != nil {
			t.Fatal(n, err)
		}
	}
	line.begin(later(300), "hand-off")
	want := []api.MigrationStep{{Name: "prepare", Ms: 20}, {Name: "memory", Ms: 300, Bytes: 200}, {Name: "hand-off", Ms: 4}}
	got := slices.Clone(line.end(later(4)))
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	line.begin(later(1), "too late")
	_, _ = line.Write(make([]byte, 1)) // it never fails
	if after := line.end(later(0)); !slices.Equal(after, want) {
		t.Errorf("after its end: %+v", after)
	}
}

func TestHistory_HasTheLatestMoves(t *testing.T) {
	h := &migrations{}
	one, other := meta.VMID{1}, meta.VMID{2}
	h.remember(one, api.Migration{To: "lost"}, nil)
	for range MaxHistory - 2 {
		h.remember(other, api.Migration{}, nil)
	}
	h.remember(one, api.Migration{To: "first"}, errors.New("broken"))
	h.remember(one, api.Migration{To: "second"}, nil)
	list := h.of(one)
	if len(list) != 2 || list[0].To != "first" || list[0].Error != "broken" || list[1].To != "second" || list[1].Error != "" {
		t.Errorf("got %+v", list)
	}
	if n := len(h.of(other)); n != MaxHistory-2 {
		t.Errorf("%d moves of the other VM, want %d", n, MaxHistory-2)
	}
}
