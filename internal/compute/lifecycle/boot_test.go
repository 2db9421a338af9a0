package lifecycle

import (
	"errors"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// hinted reports whether an error has a sentinel and a hint.
func hinted(err, want error) bool {
	hint, ok := errors.AsType[*scstore.HintError](err)
	return errors.Is(err, want) && ok && hint.Hint != ""
}

func TestTurns_OneCommandMovesAMachine(t *testing.T) {
	m := newTurns()
	id := meta.VMID{1}
	ended, err := m.occupy(id)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.occupy(id); !hinted(err, scstore.ErrBusy) {
		t.Errorf("a second command: %v, want ErrBusy and a hint", err)
	}
	ended()
	if _, err := m.occupy(id); err != nil {
		t.Errorf("after it has ended: %v", err)
	}
}

// Two VMs whose turns always overlap come to rest, and each gets the turn that it was refused.
func TestTurns_MachinesDoNotKeepEachOtherAwake(t *testing.T) {
	turns, both := newTurns(), []meta.VMID{{1}, {2}}
	var acting []meta.VMID // the oldest turn first
	round := func() {
		due, all := turns.takeDue()
		for _, id := range both {
			if (all || due[id]) && turns.begin(id) {
				acting = append(acting, id)
			}
		}
	}
	round()
	turns.ring()
	round()
	ended := 0
	for ; len(acting) > 0 && ended < 100; ended++ {
		turns.end(acting[0])
		acting = acting[1:]
		round()
	}
	if ended != 2*len(both) {
		t.Errorf("%d turns, want two for each VM", ended)
	}
}
