package volumes

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"scstore"
	"scstore/cmd/scstore/internal/show"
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
		line("copy", "%s at %s%s", hostAt(c.Site, c.Host), at, show.CopyState(c))
	}
	for _, c := range w.Copies {
		if r := c.Received; r != nil {
			line("received", "%s at %s; saved %s by holes, %s by lineage, %s by digest, %s by compression",
				show.Size(r.Bytes), hostAt(c.Site, c.Host),
				show.Size(r.SavedByHoles), show.Size(r.SavedByLineage), show.Size(r.SavedByDigest), show.Size(r.SavedByCompression))
		}
	}
	for _, k := range w.Kept {
		line("kept here", "%s", describeKept(k))
	}
	if w.OnlyBytes > 0 {
		line("only copy", "%s", unreplicatedText(w, owner))
	}
	printProtection(line, w.Protection)
	show.IfLost(line, w.IfLost)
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
		at := ""
		if hosts := w.BranchHosts[b]; len(hosts) > 0 {
			at = ", at " + strings.Join(hosts, ", ")
		}
		line("branch", "%s: writes that are not part of the history%s", b, at)
	}
	for _, s := range w.CanSwitchOff {
		answer := "nothing is lost if it is switched off now"
		if !s.OK {
			answer = "do not switch it off: " + s.Reason
		}
		line("site "+s.Site, "%s", answer)
	}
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

func tetherText(t *api.Tether) string {
	source, left := cmp.Or(t.Source, "no host: none has them"), "remaining time unknown"
	if t.FromBackup {
		source = "its backup"
	}
	if t.EtaMs > 0 {
		left = "about " + show.Milliseconds(t.EtaMs) + " left"
	}
	return fmt.Sprintf("%s from %s, %s", show.Size(t.MissingBytes), source, left)
}

// printProtection prints the in-sync set of a volume and its last takeover.
func printProtection(line func(key, format string, args ...any), p *api.Protection) {
	if p == nil {
		return
	}
	if p.Since != nil {
		sites := "no site"
		if len(p.InSync) > 0 {
			sites = strings.Join(p.InSync, ", ")
		}
		if len(p.InSyncHosts) > 0 {
			sites += " (flushes wait for " + strings.Join(p.InSyncHosts, ", ") + ")"
		}
		line("in sync", "%s, since %s", sites, p.Since.Local().Format(time.RFC3339))
	}
	if t := p.Takeover; t != nil {
		line("takeover", "%s from %s to %s at %s; %s", t.TakenAt.Local().Format(time.RFC3339), t.From, t.To, t.Position, t.Loss())
	}
}

// unreplicatedText says how much the copies lack, where it is, and how old it is.
func unreplicatedText(w api.Where, owner string) string {
	since := ""
	if w.OnlyForLonger {
		since = ", the oldest for more than " + show.Milliseconds(w.OnlyForMs)
	} else if w.OnlyForMs > 0 {
		since = ", the oldest for " + show.Milliseconds(w.OnlyForMs)
	}
	size := show.Size(w.OnlyBytes)
	if w.OnlyAtMost {
		size = "up to " + size
	}
	holder := owner
	if w.OnlyAtSite {
		holder = "site " + w.Site
	}
	return size + " only at " + holder + since
}
