package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

// printWhere prints which hosts have a volume's data, one fact a line.
func printWhere(line func(key, format string, args ...any), w api.Where) {
	owner := "no host"
	if w.Owner != "" {
		owner = hostAt(w.Site, w.Owner)
	}
	line("owner", "%s, fence %d, %s", owner, w.Fence, w.Phase)
	if a := w.Announced; a != nil {
		printAnnouncement(line, *a)
	}
	line("head", "%s", w.Head)
	line("here", "%s", w.Here)
	for _, c := range w.Copies {
		at := c.Position
		if c.Lazy && c.Partial != (scstore.Position{}) {
			at = c.Partial
		}
		line("copy", "%s at %s%s", hostAt(c.Site, c.Host), at, copyState(c))
	}
	for _, c := range w.Copies {
		if r := c.Received; r != nil {
			line("received", "%s at %s; saved %s by holes, %s by lineage, %s by digest, %s by compression", humanSize(r.Bytes), hostAt(c.Site, c.Host),
				humanSize(r.SavedByHoles), humanSize(r.SavedByLineage), humanSize(r.SavedByDigest), humanSize(r.SavedByCompression))
		}
	}
	for _, k := range w.Kept {
		line("kept here", "%s", describeKept(k))
	}
	if w.OnlyBytes > 0 {
		since := ""
		if w.OnlyForLonger {
			since = ", the oldest for more than " + milliseconds(w.OnlyForMs)
		} else if w.OnlyForMs > 0 {
			since = ", the oldest for " + milliseconds(w.OnlyForMs)
		}
		size := humanSize(w.OnlyBytes)
		if w.OnlyAtMost {
			size = "up to " + size
		}
		line("only copy", "%s only at %s%s", size, owner, since)
	}
	printProtection(line, w.Protection)
	printIfLost(line, w.IfLost)
	if w.Unknown != "" {
		line("unknown", "%s", w.Unknown)
	}
	if t := w.Tether; t != nil {
		line("fetches", "%s", tetherText(t))
	}
	for _, d := range w.Depends {
		on := "at no known host"
		if len(d.On) > 0 {
			on = "at " + strings.Join(d.On, ", ")
		}
		line("depends", "%s lacks some of %s, which is %s", d.Host, d.Volume, on)
	}
	for _, b := range w.Branches {
		line("branch", "%s: writes that are not part of the history", b)
	}
	for _, s := range w.CanSwitchOff {
		answer := "nothing is lost if it is switched off now"
		if !s.OK {
			answer = "do not switch it off: " + s.Reason
		}
		line("site "+s.Site, "%s", answer)
	}
}

// copyState describes the state of a copy.
func copyState(c api.CopyInfo) string {
	var words []string
	if c.Owner {
		words = append(words, "owner")
	}
	if c.Current {
		words = append(words, "current")
	}
	if c.Leftover {
		words = append(words, "left over, not updated")
	}
	switch {
	case c.Lazy:
		words = append(words, lazyState(c)...)
	case c.Partial != (scstore.Position{}):
		words = append(words, fmt.Sprintf("knows %s and fetches blocks on read", c.Partial))
	}
	if len(words) == 0 {
		return ""
	}
	return ", " + strings.Join(words, ", ")
}

// lazyState describes the state of a lazy copy.
func lazyState(c api.CopyInfo) []string {
	words := []string{"lazy"}
	if c.Position != (scstore.Position{}) && c.Partial != (scstore.Position{}) {
		words = append(words, fmt.Sprintf("complete at %s", c.Position))
	}
	m := c.Map
	switch {
	case m == nil:
		return words
	case m.Unknown != "":
		return append(words, m.Unknown)
	case m.BehindMs > 0:
		words = append(words, "behind for "+milliseconds(m.BehindMs))
	default:
		words = append(words, "knows the newest position")
	}
	return append(words, fmt.Sprintf("%s are there and %s are fetched on read", humanSize(m.HereBytes), humanSize(m.MissingBytes)))
}

// ownerOf returns the owner of a volume for a table.
func ownerOf(v api.Volume) string {
	if v.Where == nil || v.Where.Owner == "" {
		return "-"
	}
	return hostAt(v.Where.Site, v.Where.Owner)
}

// hostAt returns a host in the form that --to accepts.
func hostAt(site, host string) string { return site + "/" + host }

// milliseconds formats a duration for people.
func milliseconds(ms int64) string {
	d := time.Duration(ms) * time.Millisecond
	if d >= 10*time.Second {
		return d.Round(time.Second).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// pauseText formats milliseconds.
func pauseText(ms float64) string { return fmt.Sprintf("%.0f ms", ms) }

func tetherText(t *api.Tether) string {
	source, left := cmp.Or(t.Source, "no host: none has them"), "remaining time unknown"
	if t.FromBackup {
		source = "its backup"
	}
	if t.EtaMs > 0 {
		left = "about " + milliseconds(t.EtaMs) + " left"
	}
	return fmt.Sprintf("%s from %s, %s", humanSize(t.MissingBytes), source, left)
}
