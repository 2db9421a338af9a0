package userinput_test

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"scstore"
	"scstore/internal/base/userinput"
	"scstore/internal/testkit"
)

func noonInBerlin(t testing.TB) time.Time {
	t.Helper()
	zone, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 12, 30, 12, 0, 0, 0, zone)
}

// times has the moment in UTC that a text means, or a part of its refusal.
var times = map[string]string{
	"09:15": "2026-12-30T08:15:00Z", " 9:15:07 ": "2026-12-30T08:15:07Z", "Yesterday\u00a023:30": "2026-12-29T22:30:00Z", "now": "2026-12-30T11:00:00Z",
	"2026-07-01 09:15": "2026-07-01T07:15:00Z", "2026-12-29T09:15:00.25-05:00": "2026-12-29T14:15:00.25Z", "2026-12-29t09:15:00z": "2026-12-29T09:15:00Z",
	"09:15 UTC": "2026-12-30T09:15:00Z", "09:15 Asia/Tokyo": "2026-12-30T00:15:00Z", "2026-10-25 02:30 CEST": "2026-10-25T00:30:00Z", "2026-10-25 02:30 CET": "2026-10-25T01:30:00Z",
	"10m ago": "2026-12-30T10:50:00Z", "1 day, 2 hours ago": "2026-12-29T09:00:00Z", "1.5h ago": "2026-12-30T09:30:00Z",

	"29.12.2026 16:00": "2026-12-29T15:00:00Z", "1.7.2026, 9:15": "2026-07-01T07:15:00Z", "2026/12/29 16:00": "2026-12-29T15:00:00Z",
	"yesterday 4pm": "2026-12-29T15:00:00Z", "9:15 AM": "2026-12-30T08:15:00Z", "12am": "2026-12-29T23:00:00Z",
	"an hour ago": "2026-12-30T10:00:00Z", "a day ago": "2026-12-29T11:00:00Z", "yesterday Noon": "2026-12-29T11:00:00Z",
	"9 a.m. UTC": "2026-12-30T09:00:00Z", "2026-12-29 09:15 America/Lima": "2026-12-29T14:15:00Z",
	"@1798732800": "2026-12-31T16:00:00Z", "@1798732800.25": "2026-12-31T16:00:00.25Z",
	"Tue Dec 29 09:15:07 CET 2026": "2026-12-29T08:15:07Z", "Tue Dec  1 04:15:07 PM UTC 2026": "2026-12-01T16:15:07Z",
	"Tue, 29 Dec 2026 09:15:07 +0200": "2026-12-29T07:15:07Z", "3 Dec 2026 00:02": "2026-12-02T23:02:00Z",
	"4pm": "in the future", "13pm": "not in the calendar", "12.31.2026 16:00": "not in the calendar", "29.12.2026": "without a time of day",
	"01/02/2026 09:15": "the day or the month", "@1798732800000": "no known form", "1798732800": "no known form",

	"2026-10-25 02:30": "has repeated that hour", "2026-03-29 02:30": "has skipped that hour", "2026-12-29": "without a time of day", "13:00": "in the future",
	"2026-02-30 09:15": "not in the calendar", "25:00": "not in the calendar", "09:15 CST": "names a zone",
	"": "no known form", "10m": "no known form", "1M ago": "no known form", "99999999999d ago": "no known form",
}

func TestTime_ReadsWhatPeopleType(t *testing.T) {
	for text, want := range times {
		at, err := userinput.Time(text, noonInBerlin(t))
		if got := at.UTC().Format(time.RFC3339Nano); got != want && (!errors.Is(err, scstore.ErrInvalid) || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestTime_ReadsWhatCommandsPrint(t *testing.T) {
	dice := rand.New(rand.NewPCG(testkit.Seed(t), 1))
	for _, name := range []string{"Europe/Berlin", "Europe/London", "America/Sao_Paulo", "Australia/Lord_Howe", "Asia/Kathmandu", "America/New_York"} {
		zone, _ := time.LoadLocation(name)
		now := noonInBerlin(t).In(zone)
		for range 5000 {
			want := now.Add(-time.Duration(dice.Int64N(365*86_400_000)) * time.Millisecond)
			if got, err := userinput.Time(want.Format("2006-01-02 15:04:05.000 MST"), now); !got.Equal(want) {
				t.Fatalf("%v is read as %v, %v", want, got, err)
			}
		}
	}
}

func FuzzTime(f *testing.F) {
	now := noonInBerlin(f)
	for text := range times {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := userinput.Time(text, now); err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Error(err)
		}
		if d, ok := userinput.Duration(text); ok {
			if shown, ok := userinput.Duration(userinput.ShowDuration(d)); d < 0 || !ok || d-shown >= time.Hour+time.Second {
				t.Errorf("%v is shown as %v", d, shown)
			}
		}
	})
}
