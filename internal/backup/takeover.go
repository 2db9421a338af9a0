package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/annex"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/base/retry"
)

// A restore of settings adds what the cluster lacks. A standby has the settings of its last rehearsal, though, and must not take
// over with those. So the log notes each setting that has come from another cluster. A newer backup of that cluster changes or
// removes it if it was changed or removed there. What this cluster has made itself is never touched.

// importKey, with a hash of a settingKey, is the entry of the annex with its imported.
const importKey = "backup/imported/"

// imported says from which backup a setting has come. It is stored as JSON, so the names of its fields there must not change.
type imported struct {
	settingKey
	archive.Origin
	ID  string `json:"id,omitempty"`
	Sum string `json:"sum"`
	// Rules has those of a network, as blueprint.Network.RuleIDs. Others were added in this cluster.
	Rules []string `json:"rules,omitempty"`
}

func (k settingKey) entryKey() string {
	sum := sha256.Sum256([]byte(encode(k)))
	return importKey + hex.EncodeToString(sum[:16])
}

// settingsImport is the part of a restore that brings settings.
type settingsImport struct {
	*restoration
	saved   []setting
	present map[settingKey]*setting
	// outdated has the settings that are present, and have come from an older backup of the same cluster.
	outdated map[settingKey]imported
	// removedUsers has the ids of the users that were restored, and that somebody has removed here.
	removedUsers map[string]bool
}

func (r *restoration) newImport() (*settingsImport, error) {
	saved, err := settingsIn(&r.definition)
	if err != nil {
		return nil, err
	}
	var now definition
	var entries []annex.Entry
	r.view(meta.GroupNamespace, func(s *meta.State) {
		now, entries = definitionOfSettings(s), s.Annex().Unordered(importKey)
	})
	present, err := settingsIn(&now)
	im := &settingsImport{restoration: r, saved: saved, present: map[settingKey]*setting{}, outdated: map[settingKey]imported{}}
	im.removedUsers = map[string]bool{}
	for i := range present {
		im.present[present[i].settingKey] = &present[i]
	}
	for _, e := range entries {
		if earlier, err := decode[imported](e.Value); err == nil {
			im.noteEarlier(earlier)
		}
	}
	return im, err
}

func (im *settingsImport) noteEarlier(earlier imported) {
	was, is := earlier.Backup, im.manifest.Backup
	isOlder := was.Series == is.Series && was.ClockMs < is.ClockMs || was.Series != is.Series && was.AtMs < is.AtMs
	if now := im.present[earlier.settingKey]; now != nil && now.id == earlier.ID && earlier.Cluster == im.manifest.Cluster && isOlder {
		im.outdated[earlier.settingKey] = earlier
	} else if now == nil && earlier.Kind == kindUser && earlier.Sum != "" {
		im.removedUsers[earlier.ID] = true
	}
}

// restoreSettings can be repeated, also after a crash.
func (r *restoration) restoreSettings(ctx context.Context, req api.RestoreBackup) error {
	if req.As != "" || req.Of != "" {
		return fmt.Errorf("the settings cannot be restored under another name, or as a VM or a volume: %w", scstore.ErrInvalid)
	}
	im, err := r.newImport()
	if err != nil {
		return err
	}
	im.learnOfUnnotedRestore(ctx)
	ctx = retry.Anew(ctx) // a user must not be left without roles because the client has gone
	im.removeObsolete(ctx)
	im.putAll(ctx)
	if !req.DryRun && (r.out.OtherCluster || len(r.postponed) > 0) {
		r.recordDescent(ctx, descent{Postponed: r.postponed[:min(len(r.postponed), maxPostponed)], Noted: true})
	}
	return nil
}

// learnOfUnnotedRestore reads the backup that release 0.5 has restored, since that has not noted what it added.
func (im *settingsImport) learnOfUnnotedRestore(ctx context.Context) {
	d := im.descentOf(scstore.VolumeID{})
	if d.Noted || d.Cluster != im.manifest.Cluster || !im.out.OtherCluster {
		return
	}
	earlier := &restoration{state: im.state}
	var err error
	if earlier.manifest, err = im.place.Manifest(ctx, d.Backup); err == nil {
		err = earlier.readDefinition(false)
	}
	list, unreadable := settingsIn(&earlier.definition)
	if err = cmp.Or(err, unreadable); err != nil {
		im.warn("settings that an earlier release has restored stay as they are, so check the users, quotas and rules by hand: %v", err)
		return
	}
	for _, s := range list {
		if now := im.present[s.settingKey]; now != nil && now.id == s.id {
			im.noteEarlier(imported{s.settingKey, d.Origin, s.id, s.sum, s.network.RuleIDs()})
			_ = im.note(ctx, &s, d.Origin) // otherwise only later restores leave it alone
		}
	}
}

// note comes before a setting is created, and after it is changed. So a repetition completes what a crash has interrupted.
func (im *settingsImport) note(ctx context.Context, s *setting, from archive.Origin) error {
	if !im.out.OtherCluster || im.out.DryRun {
		return nil
	}
	noted := imported{s.settingKey, from, s.id, s.sum, s.network.RuleIDs()}
	return changeEntry(ctx, im.state, s.entryKey(), func(e *imported) { *e = noted })
}

// staysAsChangedHere reports whether somebody has changed a policy since it was restored. It may protect data by now.
func (im *settingsImport) staysAsChangedHere(earlier imported) bool {
	changed := earlier.Kind == kindField && im.present[earlier.settingKey].sum != earlier.Sum
	if changed {
		im.warn("%v differs from the backup, and stays because it was changed in this cluster", earlier.settingKey)
	}
	return changed
}

// removeObsolete removes what the other cluster has removed, or has replaced by something else of the same name.
func (im *settingsImport) removeObsolete(ctx context.Context) {
	ids := map[settingKey]*string{}
	for _, s := range im.saved {
		ids[s.settingKey] = &s.id
	}
	dependentFirst := func(a, b imported) int {
		return cmp.Or(cmp.Compare(b.Kind, a.Kind), strings.Compare(a.String(), b.String()))
	}
	for _, earlier := range slices.SortedFunc(maps.Values(im.outdated), dependentFirst) {
		key := earlier.settingKey
		if id := ids[key]; id != nil && *id == earlier.ID || im.staysAsChangedHere(earlier) {
			continue
		}
		delete(im.outdated, key)
		if !im.out.DryRun {
			if err := im.removeSetting(ctx, key); err != nil {
				im.warn("%v is not in the backup any more, and cannot be removed: %v", key, err)
				continue
			}
			_ = putEntry[imported](ctx, im.state, key.entryKey(), im.entryVersion(key.entryKey()), nil) // it has no effect on its own
		}
		delete(im.present, key)
		im.out.RemovedSettings = append(im.out.RemovedSettings, key.String())
	}
}

// putAll adds and changes the saved settings. A project can take a network only after another has let it go, so what has
// failed gets a second attempt before the next kind.
func (im *settingsImport) putAll(ctx context.Context) {
	for kind := kindProject; kind <= kindField; kind++ {
		failed := those(im.saved, func(s setting) bool { return s.Kind == kind && im.put(ctx, &s) != nil })
		for _, s := range failed {
			if err := im.put(ctx, &s); err != nil {
				im.warn("%v is not restored, or not all of it: %v", s.settingKey, err)
			}
		}
	}
}

func (im *settingsImport) put(ctx context.Context, s *setting) error {
	now, reported := im.present[s.settingKey], &im.out.ChangedSettings
	earlier, isOutdated := im.outdated[s.settingKey]
	switch {
	case now == nil && s.Kind == kindUser && im.removedUsers[s.id]:
		im.warn("%v is not restored again, because it was removed in this cluster; scstore user add makes a new one", s.settingKey)
		return nil
	case now == nil:
		reported = &im.out.Settings
	case now.id != s.id && s.Kind != kindNetwork:
		im.warn("%v is not restored, because another one has its name", s.settingKey)
		return nil
	case !isOutdated || now.id != s.id || earlier.Sum == s.sum || now.sum != s.sum && im.staysAsChangedHere(earlier):
		return nil
	}
	if s.Kind == kindField && im.postpones(s) {
		return nil
	} else if now != nil && earlier.Sum != "" && now.sum != earlier.Sum && now.sum != s.sum {
		im.warn("%v was changed in this cluster too, and the values of the backup replace that%s", s.settingKey,
			map[settingKind]string{kindNetwork: ", except for rules that were added here"}[s.Kind])
	}
	if !im.out.DryRun {
		if err := im.apply(ctx, s, now); err != nil {
			return err
		}
	}
	*reported = append(*reported, s.String())
	return nil
}

// apply makes a setting as the backup has it. now is nil unless it exists.
func (im *settingsImport) apply(ctx context.Context, s, now *setting) (err error) {
	if now == nil { // as from a backup that is older than any, and differs
		incomplete := setting{settingKey: s.settingKey, id: s.id, network: s.network}
		if s.Kind == kindField {
			incomplete.sum = s.sum
		}
		if err := im.note(ctx, &incomplete, archive.Origin{Cluster: im.manifest.Cluster}); err != nil {
			return err
		}
	}
	ops := s.ops
	switch s.Kind {
	case kindUser:
		ops = changesOfUser(s, now, im.isOtherProject)
		level := meta.LevelAccounts
		for _, op := range ops {
			level = max(level, accounts.LevelFor(op))
		}
		_, err = im.Log.Raise(ctx, meta.GroupNamespace, level)
	case kindField:
		field, _ := ops[0].(meta.SetSetting)
		ops, err = nil, im.setField(ctx, s.Name, field.Field)
	case kindNetwork:
		err = im.builder().PutNetwork(ctx, s.network, im.outdated[s.settingKey].Rules)
	default:
	}
	for i := 0; i < len(ops) && err == nil; i++ {
		_, err = im.propose(ctx, meta.GroupNamespace, ops[i])
	}
	if err != nil {
		return err
	}
	return im.note(ctx, s, archive.Origin{Cluster: im.manifest.Cluster, Backup: im.manifest.Backup})
}

// isOtherProject reports whether a project of this cluster only has the name of a saved one.
func (im *settingsImport) isOtherProject(name string) bool {
	key := settingKey{Kind: kindProject, Name: name}
	now := im.present[key]
	return now != nil && slices.ContainsFunc(im.saved, func(s setting) bool { return s.settingKey == key && s.id != now.id })
}

// postpones reports whether a policy needs sites or targets that are missing.
func (im *settingsImport) postpones(s *setting) bool {
	var missing []string
	im.view(meta.GroupNamespace, func(names *meta.State) {
		for _, site := range im.definition.Sites {
			if s.Tag == meta.TagPlacement && !slices.Contains(sitesOf(names), site) {
				missing = append(missing, "add site "+string(site))
			}
		}
	})
	field, _ := s.ops[0].(meta.SetSetting)
	policies, _ := decodePolicies(field.Value) // another kind of setting needs no target
	for _, p := range policies.describe(s.Name) {
		switch to := im.targets.all()[p.Target]; {
		case s.Tag != meta.TagBackup:
		case to == nil:
			missing = append(missing, "add target "+p.Target)
		case to.ReadOnly:
			missing = append(missing, "make target "+p.Target+" writable")
		}
	}
	if len(missing) > 0 {
		im.postponed = append(im.postponed, folderField{s.Name, s.Tag})
		im.warn("%v is not restored: %s and repeat the command, or set it anew", s.settingKey, strings.Join(missing, " and "))
	}
	return len(missing) > 0
}
