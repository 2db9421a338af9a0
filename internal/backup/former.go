package backup

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// Terms say how a family is backed up at one target. Without a policy they have only the lock, and the backups never expire.
type Terms struct{ KeepMs, EveryMs, LockMs int64 }

// HasPolicy reports whether the backups are made and deleted without a request.
func (t Terms) HasPolicy() bool { return t.KeepMs > 0 }

// Tree returns the policies. own adds those of volumes in the trash.
func (ps *Policies) Tree(own policy.Records) Tree { return ps.policies.TreeWith(own) }

// Locks returns for how many milliseconds each target locks its backups.
func (ps *Policies) Locks() map[string]int64 {
	locks := map[string]int64{}
	for name, p := range ps.targets.all() {
		locks[name] = p.LockMs
	}
	return locks
}

// Resolve returns the terms of a family at each target that its policies name, and at those that have backups of it.
func Resolve(t Tree, f *family.Family, backedUpAt []string, locks map[string]int64) map[string]Terms {
	policies, all := resolve(t, f), map[string]Terms{}
	for _, target := range slices.AppendSeq(slices.Clone(backedUpAt), maps.Keys(policies)) {
		all[target] = Terms{policies[target].KeepMs, policies[target].EveryMs, locks[target]}
	}
	return all
}

// seriesOf returns the records of the backups that begin with a volume, by target.
func (st *state) seriesOf(key family.Key) map[string]record {
	var marks []meta.BackupMark
	st.view(key.Group, func(s *meta.State) { marks = s.Past().Backups(key.ID) })
	records := map[string]record{}
	for _, mark := range marks {
		if r, err := decode[record](mark.Note); err == nil && len(r.Anchors) > 0 {
			records[mark.Target] = r
		}
	}
	for name, p := range st.targets.all() {
		if parked := st.parkedRecord(p, key.ID); len(parked.Anchors) > 0 {
			records[name] = parked
		}
	}
	return records
}

// TargetsOf returns the targets that have backups which begin with a volume.
func (ps *Policies) TargetsOf(key family.Key) []string {
	return slices.Sorted(maps.Keys(ps.seriesOf(key)))
}

// formerRetention is one that a subject has lost, although nobody has asked for a shorter one. It still holds for the backups that
// existed then. It is stored as JSON, so the names of its fields there must not change.
type formerRetention struct {
	KeepMs  int64 `json:"keep_ms"`  // 0: there was no policy, so they never expire
	ClockMs int64 `json:"clock_ms"` // of the newest of those backups
}

// formerRetentions is the setting meta.TagFormerBackups of a first volume, by target.
type formerRetentions map[string]formerRetention

func (f formerRetentions) encode() string {
	if len(f) == 0 {
		return ""
	}
	return encode(f)
}

func (st *state) formerRetentionsOf(id scstore.VolumeID) (stored formerRetentions, text string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { text = s.Settings().Value(id, meta.TagFormerBackups) })
	if json.Unmarshal([]byte(text), &stored) != nil || stored == nil {
		return formerRetentions{}, text
	}
	return stored, text
}

// spares returns a function that reports whether the former retention keeps one of some backups.
func (f formerRetention) spares(backups []archive.Backup) func(archive.Backup) bool {
	var formerly []archive.Backup
	if f.KeepMs > 0 {
		formerly = expired(backups, f.KeepMs)
	}
	return func(b archive.Backup) bool { return b.ClockMs <= f.ClockMs && !slices.Contains(formerly, b) }
}

func (st *state) formerRetentionOf(s *subject) (former formerRetention, has bool) {
	if len(s.IDs) > 0 {
		stored, _ := st.formerRetentionsOf(s.Lead())
		former, has = stored[s.target]
	}
	return former, has
}

// expiredOf returns those of the backups of a subject that neither its policy nor a former retention keeps.
func (st *state) expiredOf(s *subject, backups []archive.Backup) []archive.Backup {
	list := expired(backups, s.policy.KeepMs)
	if former, has := st.formerRetentionOf(s); has {
		return slices.DeleteFunc(list, former.spares(backups))
	}
	return list
}

// Former keeps the backups of a volume under their present retentions.
type Former struct {
	policy.Former
	keepMs map[string]int64 // by target
}

// Former returns the setting that keeps the backups which begin with a volume under some terms. It returns false if there are none.
func (ps *Policies) Former(key family.Key, terms map[string]Terms) (f Former, exists bool) {
	stored, previous := ps.formerRetentionsOf(key.ID)
	f.keepMs = map[string]int64{}
	for target, r := range ps.seriesOf(key) {
		next := formerRetention{KeepMs: terms[target].KeepMs, ClockMs: r.newest().Backup.ClockMs}
		f.keepMs[target] = next.KeepMs
		if earlier, has := stored[target]; has && next.KeepMs > 0 && (earlier.KeepMs == 0 || earlier.KeepMs > next.KeepMs) {
			next.KeepMs = earlier.KeepMs
		}
		stored[target] = next
	}
	f.Former = policy.Former{Tag: meta.TagFormerBackups, Value: stored.encode(), Previous: previous}
	return f, len(f.keepMs) > 0
}

// IsThreatenedBy reports whether other terms would let any of the backups expire earlier.
func (f Former) IsThreatenedBy(next map[string]Terms) bool {
	for target, keepMs := range f.keepMs {
		if next[target].HasPolicy() && (keepMs == 0 || next[target].KeepMs < keepMs) {
			return true
		}
	}
	return false
}

// endFormer lets the policy of a family decide about all its backups at a target.
func (st *state) endFormer(ctx context.Context, f *family.Family, target string) error {
	stored, _ := st.formerRetentionsOf(f.Lead())
	if _, has := stored[target]; !has {
		return nil
	}
	delete(stored, target)
	op := meta.SetSetting{Of: f.Lead(), Tag: meta.TagFormerBackups, Value: stored.encode()}
	_, err := st.propose(ctx, meta.GroupNamespace, op)
	return err
}
