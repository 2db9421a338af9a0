package core

import (
	"slices"
	"testing"

	"scstore"
)

func TestConfirmed_KeepsTheNewestCommittedAnswerAndLaterOnes(t *testing.T) {
	told := Confirmed{}
	for _, epoch := range []scstore.Epoch{2, 8, 4, 6, 3, 8} {
		told.Add("b1", at(1, epoch), at(1, 5))
	}
	if want := []scstore.Position{at(1, 4), at(1, 6), at(1, 8)}; !slices.Equal(told["b1"], want) {
		t.Errorf("got %v, want %v", told["b1"], want)
	}
}
