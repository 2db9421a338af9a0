package rules

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"scstore/consensus/meta"
)

// MinFormer is the least time for which a former policy holds, so that a warning about its loss can be acted on.
const MinFormer = 7 * day

// Former is a policy that a volume has lost, although nobody has asked for a shorter history. It still holds for the restore points
// and the scheduled snapshots that existed then. It is stored as JSON, so the names of its fields there must not change.
type Former struct {
	Policy  Policy `json:"policy"`   // without a lock and drills
	ClockMs int64  `json:"clock_ms"` // of the newest of those points
	SinceMs int64  `json:"since_ms"` // no such snapshot is later
	UntilMs int64  `json:"until_ms"`
	// KeepsSnapshots says that there was no schedule, so none of the snapshots would have expired.
	KeepsSnapshots bool `json:"keeps_snapshots,omitempty"`
}

// IsZero reports whether there is no former policy.
func (f Former) IsZero() bool { return f.UntilMs == 0 }

// With returns a former policy that keeps all that two others keep.
func (f Former) With(o Former) Former {
	return Former{
		Policy: f.Policy.With(o.Policy), ClockMs: max(f.ClockMs, o.ClockMs), SinceMs: max(f.SinceMs, o.SinceMs),
		UntilMs: max(f.UntilMs, o.UntilMs), KeepsSnapshots: f.KeepsSnapshots || o.KeepsSnapshots,
	}
}

// Thin is the function Thin for a volume with a former policy, which may be zero.
func (f Former) Thin(points []meta.RestorePoint, keepMs int64) (drop []int64) {
	if f.Policy.KeepMs <= keepMs {
		return Thin(points, keepMs)
	}
	formerly := Thin(points, f.Policy.KeepMs)
	return slices.DeleteFunc(Thin(points, keepMs), func(atMs int64) bool {
		i := slices.IndexFunc(points, func(p meta.RestorePoint) bool { return p.AtMs == atMs })
		return points[i].ClockMs <= f.ClockMs && !slices.Contains(formerly, atMs)
	})
}

// Retain is the function Retain for a volume with a former policy, which may be zero. now is in the zone of p.
func (f Former) Retain(snapshots []meta.Snap, p Policy, now time.Time, formerZone *time.Location) []Decision {
	list := Retain(snapshots, p, now)
	if f.IsZero() {
		return list
	}
	older := slices.DeleteFunc(slices.Clone(snapshots), func(s meta.Snap) bool { return s.CreatedAtMs > f.SinceMs })
	for _, former := range Retain(older, f.Policy, now.In(formerZone)) {
		i := slices.IndexFunc(list, func(d Decision) bool { return d.Name == former.Name })
		if (former.Stays || f.KeepsSnapshots) && !list[i].Stays {
			list[i].Stays, list[i].Reasons = true, []string{"its former policy keeps it"}
		}
	}
	return list
}

// Encode returns the stored form; empty for none.
func (f Former) Encode() string {
	if f.IsZero() {
		return ""
	}
	text, _ := json.Marshal(f) // it has only numbers and texts
	return string(text)
}

// DecodeFormer is the reverse of Encode.
func DecodeFormer(text string) (f Former) {
	if text == "" || json.Unmarshal([]byte(text), &f) != nil {
		return Former{}
	}
	return f
}

// Past is what a volume keeps under its present policy, which may be zero.
type Past struct {
	Policy       Policy
	CapBytes     int64
	Newest       meta.RestorePoint // zero if it has no points
	HasSnapshots bool              // scheduled ones
}

// keepMs returns for how long the points stay.
func (p Past) keepMs() int64 { return cmp.Or(p.Policy.KeepMs, Grace.Milliseconds()) }

// Former returns what keeps this past from a time on.
func (p Past) Former(nowMs int64) Former {
	was := p.Policy
	kept := Policy{Hourly: was.Hourly, Daily: was.Daily, Weekly: was.Weekly, Monthly: was.Monthly, Zone: was.Zone}
	if p.Newest.AtMs != 0 {
		kept.KeepMs, kept.MaxBytes = p.keepMs(), p.CapBytes
	}
	return Former{
		Policy: kept, ClockMs: p.Newest.ClockMs, SinceMs: nowMs, UntilMs: nowMs + max(kept.KeepMs, MinFormer.Milliseconds()),
		KeepsSnapshots: p.HasSnapshots && !was.Schedules(),
	}
}

// IsThreatenedBy reports whether another policy, for volumes of some size, would let any of this past go earlier.
func (p Past) IsThreatenedBy(next Policy, sizeBytes int64) bool {
	was := p.Policy
	ends := was.KeepMs > 0 && next.KeepMs == 0
	shorter := next.KeepMs > 0 && (next.KeepMs < p.keepMs() || next.Cap(sizeBytes) < p.CapBytes)
	fewer := next.Hourly < was.Hourly || next.Daily < was.Daily || next.Weekly < was.Weekly || next.Monthly < was.Monthly
	return p.Newest.AtMs != 0 && (ends || shorter) || p.HasSnapshots && next.Schedules() && (fewer || next.Zone != was.Zone)
}
