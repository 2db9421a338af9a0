package transfer

import (
	"testing"

	"scstore"
)

func TestSequence_FetchesAsMuchAsWasReadInOrder(t *testing.T) {
	const mib = SpanBytes
	var a Sequence
	for i, step := range []struct {
		off, length int64
		want        []uint64
	}{
		{0, 4096, nil},
		{4096, aheadAfter - 4096, nil},
		{aheadAfter, mib - aheadAfter, []uint64{1}},
		{mib, mib, []uint64{2, 3}},
		{2 * mib, mib, []uint64{4, 5}},
		{3 * mib, 4096, nil},
		{100 * mib, 4096, nil}, // somewhere else
		{mib, 4096, nil},
		{mib + 4096, 16 * mib, []uint64{17, 18, 19, 20, 21, 22, 23, 24}},
	} {
		if got := a.After(step.off, step.length); len(got) != len(step.want) || len(got) > 0 && (got[0] != step.want[0] || got[len(got)-1] != step.want[len(got)-1]) {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}

func TestHeat_RemembersWhatIsReadAndForgetsWhatIsNot(t *testing.T) {
	var h Heat
	changed := []scstore.Extent{{First: 0, Count: 10}, {First: 3 * SpanBlocks, Count: 2}}
	if got := h.Again(changed); len(got) != 0 {
		t.Errorf("nothing was read: %v", got)
	}
	h.Note(5*scstore.BlockSize, 1)
	for n := range MaxUnread {
		if got := h.Again(changed); len(got) != 1 || got[0] != changed[0] {
			t.Errorf("round %d: %v", n, got)
		}
	}
	if got := h.Again(changed); len(got) != 0 {
		t.Errorf("nobody read it for long: %v", got)
	}
	for n := range int64(2 * MaxReadSpans) {
		h.Note(n*SpanBytes, 1)
	}
	if len(h.spans) != MaxReadSpans {
		t.Errorf("%d MiBs are remembered", len(h.spans))
	}
}
