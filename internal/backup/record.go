package backup

import (
	"context"
	"encoding/json"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
	"scstore/internal/storage/replica"
)

// MaxSessions limits the sessions that a record remembers. The backups of a forgotten one count as another cluster's.
const MaxSessions = 900

// Further entries of the annex.
const (
	settingsKey = "backup/settings/" // with the name of a target: the record of the settings
	damageKey   = "backup/damage/"   // with a series: what a verification has found, as for archive.WriteOptions
)

// positions has one position for each volume of a family.
type positions map[scstore.VolumeID]scstore.Position

// anchor is a backup from which the next one can continue.
type anchor struct {
	Backup        archive.Backup `json:"backup"`
	Positions     positions      `json:"positions,omitempty"`
	LockedUntilMs int64          `json:"locked_until_ms,omitempty"` // of all that it needs
}

// record is what the log keeps about a subject: meta.BackupMark.Note. It is stored as JSON, so the names of its fields
// there must not change.
type record struct {
	TargetID string           `json:"target_id"`
	Series   archive.SeriesID `json:"series"`
	// Anchors has the newest backup first. The others are for copies that do not have its positions yet, and may take over.
	Anchors     []anchor     `json:"anchors,omitempty"`
	Pending     positions    `json:"pending,omitempty"`     // of the backup that is being written
	Kind        archive.Kind `json:"kind,omitempty"`        // of the newest backup
	Fingerprint string       `json:"fingerprint,omitempty"` // of its description
	// Sessions has the last complete backup of each session of this cluster (I3).
	Sessions  []archive.ID `json:"sessions,omitempty"`
	Scheduled bool         `json:"scheduled,omitempty"` // it has a policy
	Late      string       `json:"late,omitempty"`      // why a backup is overdue
	Pruning   pruning      `json:"pruning,omitzero"`
}

// newest returns the newest backup; zero if there is none.
func (r *record) newest() anchor {
	if len(r.Anchors) == 0 {
		return anchor{}
	}
	return r.Anchors[0]
}

// owns reports whether this cluster has written a backup. The last one of a session may not be recorded, after a crash.
func (r *record) owns(b archive.Backup) bool {
	return slices.ContainsFunc(r.Sessions, func(last archive.ID) bool { return last.Session == b.Session && b.Number <= last.Number+1 })
}

func (r *record) noteSession(last archive.ID) {
	r.Sessions = append(slices.DeleteFunc(r.Sessions, func(id archive.ID) bool { return id.Session == last.Session }), last)
	r.Sessions = r.Sessions[max(len(r.Sessions)-MaxSessions, 0):]
}

func (r *record) anchors(b archive.Backup) bool {
	return slices.ContainsFunc(r.Anchors, func(a anchor) bool { return a.Backup == b })
}

// recordOf returns the record of a subject; zero if it has none for the present target of that name.
func (st *state) recordOf(s *subject) (r record) {
	if len(s.IDs) == 0 {
		r, _ = entry[record](st, settingsKey+s.target)
	} else {
		_ = json.Unmarshal([]byte(st.markOf(s, s.IDs[0]).Note), &r) // as above
	}
	if s.place == nil || r.TargetID != s.place.ID {
		return record{}
	}
	return r
}

func (st *state) markOf(s *subject, id scstore.VolumeID) (mark meta.BackupMark) {
	st.view(s.Group, func(state *meta.State) { mark = state.Past().Backup(id, s.target) })
	return mark
}

// keeps reports whether the log still keeps some positions, as far as their volumes belong to a subject.
func (st *state) keeps(s *subject, at positions) bool {
	return !slices.ContainsFunc(s.IDs, func(id scstore.VolumeID) bool {
		position, has := at[id]
		return has && !slices.Contains(st.markOf(s, id).Positions, position)
	})
}

// storeRecord replaces the record of a subject of this host. A position that has given way stays dropped; only a moment
// that was just sealed adds one. Errors: ErrBusy if another host owns the subject.
func (st *state) storeRecord(ctx context.Context, s *subject, r *record, sealed *replica.Recording) error {
	if len(s.IDs) == 0 {
		_, version := entry[record](st, settingsKey+s.target)
		return putEntry(ctx, st, settingsKey+s.target, version, r)
	}
	var ops []meta.Op
	if sealed != nil {
		ops = slices.Clone(sealed.Commits)
	}
	for i, id := range s.IDs {
		mark := meta.BackupMark{Target: s.target, Positions: slices.DeleteFunc(slices.Clone(st.markOf(s, id).Positions), func(at scstore.Position) bool {
			return at != r.Pending[id] && !slices.ContainsFunc(r.Anchors, func(a anchor) bool { return a.Positions[id] == at })
		})}
		if sealed != nil && !slices.Contains(mark.Positions, r.Pending[id]) {
			mark.Positions = append(mark.Positions, r.Pending[id])
		}
		if i == 0 {
			mark.AtMs, mark.Problem, mark.Note = r.newest().Backup.AtMs, r.Late, encode(r)
		}
		ops = append(ops, meta.SetBackupMark{ID: id, Holder: st.Here, Mark: mark})
	}
	result, err := st.propose(ctx, s.Group, meta.Batch{Ops: ops})
	for i := len(ops) - len(s.IDs); i < len(result.Each) && err == nil; i++ {
		err = result.Each[i].Err()
	}
	return err
}

// dropRecord removes the record of a subject, or only the positions that it keeps. Any host may do that.
func (st *state) dropRecord(ctx context.Context, s *subject, onlyPositions bool) error {
	var ops []meta.Op
	for _, id := range s.IDs {
		ops = append(ops, meta.DropBackupMark{ID: id, Target: s.target, OnlyPositions: onlyPositions})
	}
	if len(ops) > 0 {
		_, err := st.propose(ctx, s.Group, meta.Batch{Ops: ops})
		return err
	} else if onlyPositions {
		return nil
	}
	_, version := entry[record](st, settingsKey+s.target)
	return putEntry[record](ctx, st, settingsKey+s.target, version, nil)
}

// damageOf returns what the next backup of a series has to replace.
func (st *state) damageOf(r *record) (objects []string, version uint64) {
	return entry[[]string](st, damageKey+r.Series.String())
}

// usefulAnchors returns the first of some anchors, and each further one that a placed copy has without having a newer one.
func (st *state) usefulAnchors(s *subject, all []anchor) (list []anchor) {
	served := map[meta.HostID]bool{st.Here: true}
	for i, a := range all {
		useful := i == 0
		for _, host := range st.placedHolders(s, a.Positions) {
			useful, served[host] = useful || !served[host], true
		}
		if useful && len(list) < meta.MaxBackupPositions-1 {
			list = append(list, a)
		}
	}
	return list
}

// placedHolders returns the hosts that follow a subject and have all of some positions.
func (st *state) placedHolders(s *subject, at positions) (hosts []meta.HostID) {
	if len(s.IDs) == 0 || !st.keeps(s, at) {
		return nil
	}
	st.view(s.Group, func(state *meta.State) {
		placement, _ := state.PlacementOf(s.IDs[0])
		for _, r := range state.Replicas(s.IDs[0]) {
			lacks := func(id scstore.VolumeID) bool { return !slices.Contains(state.CompleteHolders(id, at[id]), r.Disk) }
			if placement.Mode != meta.ModeLazy && slices.Contains(placement.Sites, r.Site) && !slices.ContainsFunc(s.IDs, lacks) {
				hosts = append(hosts, r.Disk)
			}
		}
	})
	return hosts
}
