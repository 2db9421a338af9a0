package volumes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/propagate/quicnet"
)

// What a caller says of a volume's owner follows from the outcome, for every sentinel.
func TestOwnerError_SaysWhatHappenedForEverySentinel(t *testing.T) {
	for _, sentinel := range scstore.Sentinels() {
		for _, answered := range []bool{false, true} {
			cause := fmt.Errorf("as it came: %w", sentinel)
			if answered {
				cause = &quicnet.RemoteError{Text: "as it came", Err: sentinel}
			}
			err := ownerError("my disk", "c", cause)
			if !errors.Is(err, sentinel) {
				t.Errorf("%v, answered %v: got %v", sentinel, answered, err)
			}
			hint, _ := errors.AsType[*scstore.HintError](err)
			promotes := hint != nil && strings.HasSuffix(hint.Hint, "scstore volume promote --to SITE 'my disk'")
			outcome := quicnet.OutcomeOf(cause)
			if gone := outcome == quicnet.OutcomeGone || outcome == quicnet.OutcomeRemoved; gone != promotes {
				t.Errorf("%v, answered %v: the hint is %+v", sentinel, answered, hint)
			}
			lost := []quicnet.Outcome{quicnet.OutcomeGone, quicnet.OutcomeUndecided, quicnet.OutcomeRemoved}
			if silent := strings.Contains(aloneUnknown("c", cause), "does not report"); silent == slices.Contains(lost, outcome) {
				t.Errorf("%v, answered %v: %s", sentinel, answered, aloneUnknown("c", cause))
			}
		}
	}
}
