package schedule

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"scstore"
	"scstore/consensus/meta/schedules"
)

var hoursText = regexp.MustCompile(`^(\d\d?)(?:[:.]([0-5]\d))?h?(?:-|–|—|to|\.\.)(\d\d?)(?:[:.]([0-5]\d))?h?(?:utc|z)?$`)

// ParseHours reads a part of the day in UTC, such as 22:00-06:00 or 22-6. Errors: ErrInvalid.
func ParseHours(text string) (schedules.Hours, error) {
	if m := hoursText.FindStringSubmatch(strings.ToLower(strings.Join(strings.Fields(text), ""))); m != nil {
		minute := func(hours, minutes string) uint16 {
			h, _ := strconv.Atoi(hours)
			m, _ := strconv.Atoi(minutes) // 0 if there are none
			return uint16(h*60 + m)
		}
		h := schedules.Hours{From: minute(m[1], m[2]), To: minute(m[3], m[4])}
		if h.From != h.To && h.From < schedules.MinutesOfDay && h.To <= schedules.MinutesOfDay {
			return h, nil
		}
	}
	return schedules.Hours{}, scstore.Hint(fmt.Errorf("hours %.40q: %w", text, scstore.ErrInvalid), "write two different times of the day in UTC, like 22:00-06:00; all day is 0-24")
}

// FormatHours returns a text that ParseHours reads; empty for the zero value.
func FormatHours(h schedules.Hours) string {
	if h == (schedules.Hours{}) {
		return ""
	}
	return fmt.Sprintf("%02d:%02d-%02d:%02d UTC", h.From/60, h.From%60, h.To/60, h.To%60)
}

// within reports whether a minute of the day is in the hours. The zero value has all of them.
func within(h schedules.Hours, minute int) bool {
	if h.From < h.To {
		return int(h.From) <= minute && minute < int(h.To)
	}
	return minute >= int(h.From) || minute < int(h.To)
}
