package archive

import (
	"cmp"
	"context"
	"slices"
)

// A host that is put back from an archive continues its series from an old backup, and so the series forks. Neither times
// nor parents show that: clocks can be wrong, parents are pruned, and a backup that is sent whole has none. So each manifest
// says which earlier backups the log of its cluster has known.

// Lineage says where a backup comes from. It is stored as JSON, so the names of its fields there must not change.
type Lineage struct {
	// Follows covers the earlier backups of its timeline, with one watermark for each session, the oldest first.
	Follows []ID   `json:"follows,omitempty"`
	Host    string `json:"host,omitempty"` // by which people can recognize the cluster
	Origin  Origin `json:"origin,omitzero"`
	// LogIndex is how far the log of its cluster's names had come. It orders the VMs that have had one name without a clock.
	LogIndex uint64 `json:"log_index,omitempty"`
}

// Origin is the backup from which a VM, a volume or the settings were restored. The zero value is none.
type Origin struct {
	Cluster string `json:"cluster"`
	Backup  Backup `json:"backup"`
}

// Follows reports whether a backup is this one, or an earlier one of its timeline. A manifest of release 0.4 does not say
// that, so both of its times and its session have to agree.
func (m *Manifest) Follows(b Backup) bool {
	own := m.Backup
	switch {
	case b.Series != own.Series:
		return false
	case b.Session == own.Session:
		return b.Number <= own.Number
	case m.Lineage != nil:
		return watermarks(m.Lineage.Follows).covers(b.ID)
	}
	return b.ClockMs <= own.ClockMs && b.AtMs <= own.AtMs && b.ParentSession != own.Session
}

// Timeline returns those of some sorted backups that a manifest follows, in the order in which they were made.
func (m *Manifest) Timeline(backups []Backup) []Backup {
	line := slices.DeleteFunc(slices.Clone(backups), func(b Backup) bool { return !m.Follows(b) })
	if m.Lineage != nil {
		rank := map[Session]int{}
		for i, id := range append(slices.Clone(m.Lineage.Follows), m.Backup.ID) {
			rank[id.Session] = i
		}
		slices.SortStableFunc(line, func(x, y Backup) int { return cmp.Compare(rank[x.Session], rank[y.Session]) })
	}
	return line
}

// ManifestOn is Manifest for a backup of a shelf. It makes no request for the shelf's sample.
func (a *Archive) ManifestOn(ctx context.Context, s *Shelf, b Backup) (*Manifest, error) {
	if s.Sample != nil && s.Sample.Backup == b {
		return s.Sample, nil
	}
	return a.Manifest(ctx, b)
}

// Timelines returns the backups of each timeline of a shelf, the oldest first. Those from before a fork are in several.
// Usually there is one timeline, which costs no request. Errors: those of the store and of Check.
func (a *Archive) Timelines(ctx context.Context, s *Shelf) (lines [][]Backup, _ error) {
	var tips []*Manifest
	for _, b := range slices.Backward(s.Backups) {
		if slices.ContainsFunc(tips, func(tip *Manifest) bool { return tip.Follows(b) }) {
			continue
		}
		m, err := a.ManifestOn(ctx, s, b)
		if isDamage(err) {
			m = &Manifest{Backup: b}
		} else if err != nil {
			return nil, err
		}
		tips = append(slices.DeleteFunc(tips, func(tip *Manifest) bool { return m.Follows(tip.Backup) }), m)
	}
	for _, tip := range tips {
		lines = append(lines, tip.Timeline(s.Backups))
	}
	return lines, nil
}
