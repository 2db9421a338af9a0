package days_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestScheduler_StopsReturningToAHostThatIsTakenOften(t *testing.T) {
	var text strings.Builder
	text.WriteString("site a 0\nsite b 0\nrtt a b 2\nmachine web a 4G\nclients web a flat 1K\nprice site a 1\nprice site b 0.3 can-be-taken\nprice traffic a b 0.02\n")
	for hour := 2; hour < 7*24; hour += 2 {
		fmt.Fprintf(&text, "notice b %dh 120s 10m\n", hour)
	}
	asItIs, _, _, scheduler, _ := run(t, text.String())
	if returns := scheduler.MovesPerDay * 7 / 2; returns < 1 || returns > 7 || scheduler.PricePerDay > 1.1*asItIs.PricePerDay {
		t.Errorf("it goes there %.0f times a week, and costs %.2f a day instead of %.2f", returns, scheduler.PricePerDay, asItIs.PricePerDay)
	}
}
