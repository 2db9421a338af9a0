package userinput

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"scstore"
)

const day = 24 * time.Hour

// maxTimeBytes is longer than any way to write a time or a duration.
const maxTimeBytes = 100

var (
	durationPart = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([a-z]+)[ ,]*`)
	units        = map[string]time.Duration{
		"s": time.Second, "sec": time.Second, "second": time.Second, "m": time.Minute, "min": time.Minute, "minute": time.Minute,
		"h": time.Hour, "hr": time.Hour, "hour": time.Hour, "d": day, "day": day, "w": 7 * day, "week": 7 * day, "ms": time.Millisecond,
	}
)

// Duration reads a length of time such as 90s, 1d12h or "2 weeks".
func Duration(text string) (d time.Duration, ok bool) {
	sum := 0.0
	for rest := strings.Join(strings.Fields(text), " "); rest != "" && len(text) <= maxTimeBytes; ok = true {
		part := durationPart.FindStringSubmatch(rest)
		if part == nil {
			return 0, false
		}
		n, _ := strconv.ParseFloat(part[1], 64) // the pattern allows only numbers
		unit := cmp.Or(units[part[2]], units[strings.TrimSuffix(part[2], "s")])
		if sum += n * float64(unit); unit == 0 || sum >= math.MaxInt64/2 {
			return 0, false
		}
		rest = rest[len(part[0]):]
	}
	return time.Duration(sum), ok
}

// ShowDuration writes a length of time in its two largest units, in a form that Duration reads.
func ShowDuration(d time.Duration) (text string) {
	places := 0
	for _, name := range []string{"d", "h", "m", "s"} {
		if n := d / units[name]; n > 0 && places < 2 {
			text += fmt.Sprint(int64(n), name)
		}
		if d %= units[name]; text != "" {
			places++
		}
	}
	return cmp.Or(text, "0s")
}

const datePattern = `\d{4}-\d\d-\d\d|\d{4}/\d\d?/\d\d?|\d\d?\.\d\d?\.\d{4}|(?i:today|yesterday)`

var (
	// timePattern has the groups date, time of day and zone.
	timePattern = regexp.MustCompile(`^(?:(` + datePattern + `)(?:[Tt]|,? ))?` +
		`(\d\d?(?::\d\d){0,2} ?(?i:[ap]m\b|[ap]\.m\.)|\d\d?:\d\d(?::\d\d(?:[.,]\d{1,9})?)?) ?(\S*)$`)
	dateAlone = regexp.MustCompile(`^(?:` + datePattern + `)$`)
	// slashedDate is a date of which Americans read the first number as the month, and most others as the day.
	slashedDate = regexp.MustCompile(`^\d\d?/\d\d?/\d{2,4}\b`)
	// leadingArticle is the beginning of "an hour ago".
	leadingArticle = regexp.MustCompile(`^(?i:an?) `)
	// noon is a time of day. Midnight is none, because people disagree about the day to which it belongs.
	noon = regexp.MustCompile(`(^| )(?i:noon)\b`)
	// unixTime has the groups seconds and fraction, as date(1) writes them.
	unixTime = regexp.MustCompile(`^@(\d{1,11})(?:\.(\d{1,9}))?$`)
)

// Time reads a moment as people write it: 09:15, 4pm, "yesterday 09:15", "2026-12-29 09:15", "29.12.2026 09:15", RFC 3339,
// @1798732800, "10m ago" or now. A zone may follow the time of day. Without one it is that of now, and without a date it is
// today. Errors: ErrInvalid.
func Time(text string, now time.Time) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	invalid := func(why, hint string) (time.Time, error) {
		return time.Time{}, scstore.Hint(fmt.Errorf("time %.60q %s: %w", text, why, scstore.ErrInvalid), "%s", hint)
	}
	if length, relative := strings.CutSuffix(text, " ago"); strings.EqualFold(text, "now") {
		return now, nil
	} else if d, ok := Duration(leadingArticle.ReplaceAllString(length, "1 ")); ok && relative {
		return now.Add(-d), nil
	}
	if unix := unixTime.FindStringSubmatch(text); unix != nil {
		seconds, _ := strconv.ParseInt(unix[1], 10, 64) // the pattern allows only numbers
		nanoseconds, _ := strconv.ParseInt((unix[2] + "000000000")[:9], 10, 64)
		return time.Unix(seconds, nanoseconds).In(now.Location()), nil
	}
	text = fromDateCommand(noon.ReplaceAllString(text, "${1}12:00"))
	parts := timePattern.FindStringSubmatch(text)
	switch {
	case dateAlone.MatchString(text):
		return invalid("is ambiguous without a time of day", fmt.Sprintf("write it like '%s 09:15'", text))
	case slashedDate.MatchString(text):
		return invalid("is ambiguous, because the day or the month may come first",
			"write it like '2026-12-29 09:15' or '29.12.2026 09:15'")
	case parts == nil || len(text) > maxTimeBytes:
		return invalid("is in no known form", "write it like 09:15, '2026-12-29 09:15', 2026-12-29T09:15:00Z or '10m ago'")
	}
	zone, abbreviation := zoneNamed(parts[3], now.Location())
	reading, err := clockReading(parts[1], parts[2], now.In(zone))
	if err != nil {
		return invalid("is not in the calendar",
			"write the date as YEAR-MONTH-DAY or DAY.MONTH.YEAR, and the time of day like 16:00 or 4pm")
	}
	const exact = "2006-01-02 15:04:05.999 -07:00"
	switch found := occurrences(reading, zone, abbreviation); {
	case len(found) == 0 && abbreviation != "":
		return invalid("names a zone that is not yours at that date", "write the zone like +02:00, UTC or Europe/Berlin")
	case len(found) == 0:
		return invalid("does not exist, because summer time has skipped that hour", "name a time before or after it")
	case len(found) > 1:
		return invalid("is ambiguous, because the end of summer time has repeated that hour", fmt.Sprintf("write '%s' or '%s'", found[0].Format(exact), found[1].Format(exact)))
	case parts[1] == "" && found[0].After(now):
		return invalid("is in the future, as it is "+now.In(zone).Format("15:04:05 MST")+" now", fmt.Sprintf("add the day: 'yesterday %s'", text))
	default:
		return found[0], nil
	}
}

// dateCommandForms match what date(1) prints without options, and with -R. In the latter, clock includes the zone.
var dateCommandForms = []*regexp.Regexp{
	regexp.MustCompile(`^[A-Za-z]{3} (?P<month>[A-Za-z]{3}) (?P<day>\d\d?) (?P<clock>[\d:]+(?: [AP]M)?) (?P<zone>\S+) (?P<year>\d{4})$`),
	regexp.MustCompile(`^(?:[A-Za-z]{3},? )?(?P<day>\d\d?) (?P<month>[A-Za-z]{3}) (?P<year>\d{4}) (?P<clock>\d.*)$`),
}

// fromDateCommand rewrites a time with the English name of its month to one with a number. It returns any other text as it is.
func fromDateCommand(text string) string {
	for _, form := range dateCommandForms {
		if date, err := time.Parse("2 Jan 2006", form.ReplaceAllString(text, "$day $month $year")); err == nil && form.MatchString(text) {
			return strings.TrimSpace(date.Format(time.DateOnly) + form.ReplaceAllString(text, " $clock $zone"))
		}
	}
	return text
}

// zoneNamed returns the zone with a name or an offset. Anything else is taken for an abbreviation of the usual zone,
// because abbreviations such as CST mean different things around the world.
func zoneNamed(name string, usual *time.Location) (zone *time.Location, abbreviation string) {
	if slices.Contains([]string{"Z", "UTC", "GMT"}, strings.ToUpper(name)) {
		return time.UTC, ""
	}
	for _, layout := range []string{"-07:00", "-0700", "-07"} {
		if t, err := time.Parse(layout, name); err == nil {
			_, offset := t.Zone()
			return time.FixedZone("", offset), ""
		}
	}
	if strings.Contains(name, "/") {
		if zone, err := time.LoadLocation(name); err == nil {
			return zone, ""
		}
	}
	return usual, name
}

// clockReading returns a date and a time of day as if they were in UTC.
func clockReading(date, clock string, now time.Time) (time.Time, error) {
	switch year, month, today := now.Date(); strings.ToLower(date) {
	case "", "today":
		date = now.Format(time.DateOnly)
	case "yesterday":
		date = time.Date(year, month, today-1, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)
	}
	dateLayout := time.DateOnly
	if strings.Contains(date, ".") {
		dateLayout = "2.1.2006"
	} else if strings.Contains(date, "/") {
		dateLayout = "2006/1/2"
	}
	clockLayout := []string{"15", "15:04", "15:04:05"}[strings.Count(clock, ":")]
	if clock = strings.ToLower(clock); strings.Contains(clock, "m") {
		clock, clockLayout = strings.NewReplacer(" ", "", ".", "").Replace(clock), "3"+clockLayout[2:]+"pm"
	}
	return time.Parse(dateLayout+" "+clockLayout, date+" "+clock)
}

// occurrences returns the moments at which the clocks of a zone have shown a reading, the earlier one first.
func occurrences(reading time.Time, zone *time.Location, abbreviation string) (list []time.Time) {
	for _, around := range []time.Duration{-day, day} {
		_, offset := reading.Add(around).In(zone).Zone()
		t := reading.Add(-time.Duration(offset) * time.Second).In(zone)
		if name, actual := t.Zone(); actual == offset && (abbreviation == "" || strings.EqualFold(name, abbreviation)) && !slices.ContainsFunc(list, t.Equal) {
			list = append(list, t)
		}
	}
	return list
}
