package cluster

import (
	"testing"
	"time"
)

func TestTimeLeft_AsPeopleWriteIt(t *testing.T) {
	now := time.Date(2027, 1, 5, 17, 0, 0, 0, time.FixedZone("CET", 3600))
	for text, want := range map[string]time.Duration{
		"120s": 2 * time.Minute, "in 2 m": 2 * time.Minute, "+1d": 24 * time.Hour, "17:30": 30 * time.Minute, "8:00:00": 15 * time.Hour,
		"2027-01-05T17:30:00Z": 90 * time.Minute, "2027-01-05 17:30": 30 * time.Minute, "Tue, 05 Jan 2027 17:00:00 GMT": time.Hour,
		"120": 0, "soon": 0, "-1m": 0, "2027-01-04 17:30": 0, "": 0,
	} {
		if got, err := timeLeft(text, now); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
}
