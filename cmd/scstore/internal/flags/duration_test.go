package flags

import (
	"testing"
	"time"
)

func TestDuration_SpellingsOfPeople(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"90s": 90 * time.Second, "1h30m": 90 * time.Minute, "5 m": 5 * time.Minute,
		"2d": 48 * time.Hour, "30": 0, "d": 0, "2 days": 48 * time.Hour, "": 0,
	} {
		var d Duration
		if err := d.Set(text); time.Duration(d) != want || (err == nil) != (want != 0) {
			t.Errorf("%q: %v, %v; want %v", text, time.Duration(d), err, want)
		}
	}
}
