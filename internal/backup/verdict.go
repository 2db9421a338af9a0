package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/control/problem"
)

// verdictKey, with the id of a target, is the entry of the annex that has its verdict.
const verdictKey = "backup/verdict/"

// The limits of a verdict.
const maxDamagedShelves, maxSuspects = 48, 4

// verdict is what the verifications of a target have found. It is stored as JSON, like the next type, so the names of its
// fields there must not change.
type verdict struct {
	AtMs    int64          `json:"at_ms,omitempty"`   // when the last one of the whole target began
	Failure string         `json:"failure,omitempty"` // of the scheduled one since
	Damage  []damagedShelf `json:"damage,omitempty"`
	// The schedule does not wait while Asked is greater than Answered.
	Asked    int `json:"asked,omitempty"`
	Answered int `json:"answered,omitempty"`
	// LockedMoves is targetRecord.Moves when all backups were last locked.
	LockedMoves int      `json:"locked_moves,omitempty"`
	Scheduled   bookmark `json:"scheduled,omitzero"`
	Requested   bookmark `json:"requested,omitzero"`
}

// damagedShelf is the damaged backups of one name.
type damagedShelf struct {
	Name    string         `json:"name"`
	Newest  archive.Backup `json:"newest"`
	Backups int            `json:"backups"`
	// Suspects are some of the objects. Every verification reads them, or damage that a sample has found would be forgotten.
	Suspects []string `json:"suspects"`
}

func (d damagedShelf) has(b archive.Backup) bool { return b.SharesShelf(d.Newest) }

// add notes an object that a backup needs. The backups come in their order, and the objects of the newest are kept.
func (d *damagedShelf) add(b archive.Backup, object string) {
	d.Newest = b
	d.Suspects = append(slices.DeleteFunc(d.Suspects, func(known string) bool { return known == object }), object)
	d.Suspects = d.Suspects[max(len(d.Suspects)-maxSuspects, 0):]
}

func (v *verdict) suspects(object string) bool {
	return slices.ContainsFunc(v.Damage, func(d damagedShelf) bool { return slices.Contains(d.Suspects, object) })
}

func (v *verdict) doubts(b archive.Backup) bool {
	return slices.ContainsFunc(v.Damage, func(d damagedShelf) bool { return d.has(b) })
}

// nameOf returns the name of a damaged shelf, of which no manifest may be left.
func (v *verdict) nameOf(b archive.Backup) string {
	if i := slices.IndexFunc(v.Damage, func(d damagedShelf) bool { return d.has(b) }); i >= 0 {
		return v.Damage[i].Name
	}
	return ""
}

// note replaces what the verdict says about a shelf. One without backups is sound.
func (v *verdict) note(now damagedShelf) {
	v.Damage = slices.DeleteFunc(v.Damage, func(d damagedShelf) bool { return d.has(now.Newest) })
	if now.Backups > 0 && len(v.Damage) < maxDamagedShelves {
		v.Damage = append(v.Damage, now)
	}
}

func (st *state) verdictOn(t *targetRecord) verdict {
	v, _ := entry[verdict](st, verdictKey+t.ID)
	return v
}

func (st *state) changeVerdict(ctx context.Context, p *place, edit func(*verdict)) error {
	return changeEntry(ctx, st, verdictKey+p.ID, edit)
}

// verifySoon brings the next scheduled verification of a target forward.
func (st *state) verifySoon(ctx context.Context, p *place) {
	_ = st.changeVerdict(ctx, p, func(v *verdict) { v.Asked++ }) // otherwise it comes at its usual time
}

// recheckAfterDeletion lets the problem of damaged backups end soon after the last of them has gone.
func (st *state) recheckAfterDeletion(ctx context.Context, p *place, gone []archive.Backup) {
	if slices.ContainsFunc(st.verdictOn(&p.targetRecord).Damage, func(d damagedShelf) bool { return slices.Contains(gone, d.Newest) }) {
		st.verifySoon(ctx, p)
	}
}

// suspect enters one damaged backup, and asks for a verification that finds the others.
func (st *state) suspect(ctx context.Context, p *place, m *archive.Manifest, object string) error {
	return st.changeVerdict(ctx, p, func(v *verdict) {
		if !v.doubts(m.Backup) && len(v.Damage) < maxDamagedShelves {
			v.note(damagedShelf{Name: m.Name, Newest: m.Backup, Backups: 1, Suspects: []string{object}})
			v.Asked++
		}
	})
}

// problemsAt returns the problems that verifications have found at a target.
func (st *state) problemsAt(p *place) (list []problem.Problem) {
	v := st.verdictOn(&p.targetRecord)
	if v.Failure != "" && (p.verifyEveryMs() > 0 || st.awaitsLocks(&p.targetRecord)) {
		failed := problem.VerificationFailed.Of(api.SettingsName, problem.Values{"target": p.Name, "reason": v.Failure})
		failed.Key = p.Name
		list = append(list, failed)
	}
	for _, d := range v.Damage {
		damaged := problem.BackupsDamaged.Of(cmp.Or(d.Name, api.SettingsName), problem.Values{
			"count": strconv.Itoa(d.Backups), "volume": cmp.Or(d.Name, "an unknown volume"), "target": p.Name,
			"id": d.Newest.ShortID(), "time": timeOf(d.Newest.AtMs).Format(time.RFC3339),
		})
		damaged.Key = fmt.Sprint(p.Name, "/", d.Newest.Series)
		list = append(list, damaged)
	}
	return list
}
