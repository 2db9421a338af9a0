package move

import (
	"errors"
	"fmt"
	"testing"

	"scstore"
	"scstore/propagate/quicnet"
)

func TestMayTake_ForEverySentinel(t *testing.T) {
	for _, sentinel := range scstore.Sentinels() {
		for _, err := range []error{fmt.Errorf("on the way: %w", sentinel), &quicnet.RemoteError{Text: "no", Err: sentinel}} {
			got := mayTake("a", err)
			outcome := quicnet.OutcomeOf(err)
			if silent := outcome == quicnet.OutcomeGone || outcome == quicnet.OutcomeRemoved || outcome == quicnet.OutcomeUndecided; (got == nil) != silent {
				t.Errorf("an owner that is %s (%v): %v", outcome, err, got)
			}
			if got != nil && !errors.Is(got, scstore.ErrBusy) {
				t.Errorf("an owner that is %s (%v): %v", outcome, err, got)
			}
		}
	}
	if err := mayTake("a", nil); !errors.Is(err, scstore.ErrBusy) {
		t.Errorf("an owner that answers: %v", err)
	}
}
