package backup

import (
	"context"
	"errors"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
	"scstore/internal/storage/replica"
)

// MaxSessions limits the sessions that a record remembers. The backups of a forgotten one count as another cluster's.
const MaxSessions = 700

// settingsKey, with the name of a target, is the entry of the annex that has the record of the settings.
const settingsKey = "backup/settings/"

// positions has one position for each volume of a family.
type positions map[scstore.VolumeID]scstore.Position

// anchor is a backup from which the next one can continue.
type anchor struct {
	Backup        archive.Backup `json:"backup"`
	Positions     positions      `json:"positions,omitempty"`
	LockedUntilMs int64          `json:"locked_until_ms,omitempty"` // of all that it needs
	Moves         int            `json:"moves,omitempty"`           // of its target when it was locked
}

// lockEndMs returns until when all that a backup needs is locked at a target.
func (a anchor) lockEndMs(p *place) int64 {
	if a.Moves != p.Moves {
		return 0
	}
	return a.LockedUntilMs
}

// record is what the log keeps about a subject: meta.BackupMark.Note. It is stored as JSON, so the names of its fields
// there must not change.
type record struct {
	TargetID string           `json:"target_id"`
	Series   archive.SeriesID `json:"series"`
	// Anchors has the newest backup first. The others are for copies that do not have its positions yet, and may take over.
	Anchors     []anchor     `json:"anchors,omitempty"`
	Pending     positions    `json:"pending,omitempty"`     // of the backup that is being written
	Draft       draftState   `json:"draft,omitempty"`       // of that backup
	Bases       []string     `json:"bases,omitempty"`       // the short ids of those of the newest backup
	Kind        archive.Kind `json:"kind,omitempty"`        // of the newest backup
	VM          string       `json:"vm,omitempty"`          // the id of its VM; release 0.4 leaves it out
	Fingerprint string       `json:"fingerprint,omitempty"` // of its description
	// SparedBeforeMs is the clock of the oldest backup that the policy may expire. See spareFormer.
	SparedBeforeMs int64 `json:"spared_before_ms,omitempty"`
	// Sessions has the sessions of this cluster (I3), the latest last.
	Sessions  []session `json:"sessions,omitempty"`
	Scheduled bool      `json:"scheduled,omitempty"` // it has a policy
	Late      string    `json:"late,omitempty"`      // why a backup is overdue
	Pruning   pruning   `json:"pruning,omitzero"`
	// Ledgered is missing if a host of release 0.4 has written the record last. Such a host keeps no ledger at the target.
	Ledgered bool `json:"ledgered,omitempty"`

	// unreadable is why the stored record cannot be read. Nothing may replace or drop it then.
	unreadable error
}

// session is the last complete backup of a session.
type session struct {
	archive.ID
	// Exact says that this cluster has begun no later attempt in the session. Otherwise the next one may have become a
	// backup without a record, as after a crash.
	Exact bool `json:"exact,omitempty"`
}

func (s session) next() archive.ID { return archive.ID{Session: s.Session, Number: s.Number + 1} }

func (s session) includes(id archive.ID) bool {
	return s.Session == id.Session && (id.Number <= s.Number || !s.Exact && id == s.next())
}

// newest returns the newest backup; zero if there is none.
func (r *record) newest() anchor {
	if len(r.Anchors) == 0 {
		return anchor{}
	}
	return r.Anchors[0]
}

// owns reports whether this cluster has written a backup.
func (r *record) owns(b archive.Backup) bool {
	return slices.ContainsFunc(r.Sessions, func(s session) bool { return s.includes(b.ID) })
}

// follows returns archive.Lineage.Follows for the next backup.
func (r *record) follows() (marks []archive.ID) {
	for _, s := range r.Sessions {
		if s.Exact {
			marks = append(marks, s.ID)
		} else {
			marks = append(marks, s.next())
		}
	}
	return marks
}

// noteAttempt comes before an attempt stores anything.
func (r *record) noteAttempt(id archive.ID) {
	r.noteSession(session{Session: id.Session, Number: id.Number - 1})
	if r.Draft == draftInterrupted {
		r.Draft = draftRunning
	}
}

func (r *record) noteSession(latest session) {
	r.forgetSession(latest.Session)
	r.Sessions = append(r.Sessions, latest)
	r.Sessions = r.Sessions[max(len(r.Sessions)-MaxSessions, 0):]
}

func (r *record) forgetSession(id archive.Session) {
	r.Sessions = slices.DeleteFunc(r.Sessions, func(s session) bool { return s.Session == id })
}

// knowledge returns what the record tells a pruner. An attempt is running as long as its positions are pending.
// A draft may need the packs of any attempt.
func (r *record) knowledge() (o archive.PruneOptions) {
	o.Rebuild = r.TargetID != "" && (!r.Ledgered || r.Pruning.Rebuild)
	for _, a := range r.Anchors {
		o.Expected = append(o.Expected, a.Backup)
	}
	for i, s := range r.Sessions {
		o.Finished = append(o.Finished, s.ID)
		switch {
		case s.Exact:
		case r.Draft != noDraft, i == len(r.Sessions)-1 && len(r.Pending) > 0:
			o.Running = append(o.Running, s.next())
		default:
			o.Ended = append(o.Ended, s.next())
		}
	}
	return o
}

func (r *record) anchors(b archive.Backup) bool {
	return slices.ContainsFunc(r.Anchors, func(a anchor) bool { return a.Backup == b })
}

// recordOf returns the record of a subject; zero if it has none for the present target of that name.
func (st *state) recordOf(s *subject) record {
	r := st.storedRecord(s)
	if r.unreadable != nil || s.place != nil && r.TargetID == s.place.ID {
		return r
	}
	return st.parkedRecord(s.place, s.key().first)
}

// storedRecord returns the record under the name of a subject's target, which may be that of an earlier target.
func (st *state) storedRecord(s *subject) (r record) {
	var err error
	if len(s.IDs) == 0 {
		r, _, err = readEntry[record](st, settingsKey+s.target)
	} else {
		r, err = decode[record](st.markOf(s, s.IDs[0]).Note)
	}
	r.unreadable = err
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

// storeRecord replaces the record of a subject. A position that has given way stays dropped; only a moment
// that was just sealed adds one. Errors: ErrBusy if the subject has got another owner.
func (st *state) storeRecord(ctx context.Context, s *subject, r *record, sealed *replica.Recording) error {
	if err := st.park(ctx, s); err != nil {
		return err
	} else if err := st.writeRecord(ctx, s, r, sealed); err != nil {
		return err
	}
	return st.unpark(ctx, s)
}

func (st *state) writeRecord(ctx context.Context, s *subject, r *record, sealed *replica.Recording) error {
	if len(s.IDs) == 0 {
		version := st.entryVersion(settingsKey + s.target)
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
		ops = append(ops, meta.SetBackupMark{ID: id, Holder: s.Owner, Mark: mark})
	}
	result, err := st.propose(ctx, s.Group, meta.Batch{Ops: ops})
	for i := len(ops) - len(s.IDs); i < len(result.Each) && err == nil; i++ {
		err = result.Each[i].Err()
	}
	return err
}

// dropRecord removes the record of a subject, or only the positions that it keeps. Any host may do that.
func (st *state) dropRecord(ctx context.Context, s *subject, onlyPositions bool) error {
	if !onlyPositions {
		if err := errors.Join(st.park(ctx, s), st.unpark(ctx, s)); err != nil {
			return err
		}
	}
	return st.eraseRecord(ctx, s, onlyPositions)
}

// eraseRecord is dropRecord without regard to parked records.
func (st *state) eraseRecord(ctx context.Context, s *subject, onlyPositions bool) error {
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
	key := settingsKey + s.target
	err := putEntry[record](ctx, st, key, st.entryVersion(key), nil)
	if st.entryVersion(key) == 0 { // a command and a job may both remove it
		return nil
	}
	return err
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
			if placement.ModeAt(r.Site) > meta.ModeLazy && !slices.ContainsFunc(s.IDs, lacks) {
				hosts = append(hosts, r.Disk)
			}
		}
	})
	return hosts
}
