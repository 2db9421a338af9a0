package cli

import (
	"strings"
	"testing"
)

func TestSlips(t *testing.T) {
	for pair, want := range map[string]int{
		"start start": 0, "statr start": 1, "sart start": 1, "startt start": 1, "stort start": 1, "ls rm": 2, "ca abc": 3,
	} {
		a, b, _ := strings.Cut(pair, " ")
		if got := slips(a, b); got != want || slips(b, a) != want {
			t.Errorf("slips(%q, %q) = %d and %d, want %d", a, b, got, slips(b, a), want)
		}
	}
}
