package volumes

import (
	"strings"
	"testing"

	"scstore/internal/api"
)

func TestPrintMove_DoesNotTakeSilenceForACompleteCopy(t *testing.T) {
	for want, r := range map[string]api.MoveReport{
		"missing\tnothing\n": {},
		"missing\tunknown\nonly at\ta1, until it is fetched\n": {Unconfirmed: true, OnlyAt: "a1"},
	} {
		var out strings.Builder
		printMove(&out, r)
		if !strings.HasSuffix(out.String(), want) {
			t.Errorf("%+v: got %q, want it to end with %q", r, out.String(), want)
		}
	}
}

func TestPrintMove_DoesNotTakeSilenceForTheEndOfThePause(t *testing.T) {
	var out strings.Builder
	printMove(&out, api.MoveReport{Unconfirmed: true, PauseMs: 81})
	if !strings.Contains(out.String(), "pause\tunknown") {
		t.Errorf("got %q, want an unknown pause", out.String())
	}
}
