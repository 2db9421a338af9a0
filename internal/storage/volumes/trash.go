package volumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history"
	"scstore/internal/storage/history/rules"
)

// Trash keeps removed volumes, and brings them back. consensus/meta/volumes/trash.go has the order of the steps.
type Trash struct {
	*state
	names     *Names
	sizes     *sizes
	permitter *Permitter
}

// removedFile is meta.Removal.Details: what a volume loses with its name. It is stored as JSON, so the names of its
// fields there must not change.
type removedFile struct {
	history.Label
	// Permissions include its folders, because they may be removed after it, as by rm -r.
	Permissions
	// ModeIsCurrent is false if an earlier release has removed the volume. See FormerModes.
	ModeIsCurrent bool                       `json:"mode_is_current,omitempty"`
	SizeBytes     int64                      `json:"size_bytes"`
	Settings      map[meta.SettingTag]string `json:"settings,omitempty"`
}

// Plan returns how a volume or a VM stays in the trash if it is removed now; nil if it goes for good. Errors: ErrDenied
// for a purge under a locked policy.
func (t *Trash) Plan(ctx context.Context, name string, g meta.GroupID, p rules.Policy, o api.RemoveOptions) (*history.Label, error) {
	switch {
	case o.Purge && p.LockMs > 0:
		return nil, scstore.Hint(fmt.Errorf("its history policy is locked: %w", scstore.ErrDenied), "run scstore volume rm (or vm rm) without --purge, which moves it to the trash")
	case o.Purge, api.InDrill(name), o.DryRun && !t.Log.CanRaise(ctx, meta.LevelHistory), !o.DryRun && !t.Log.TryRaise(ctx, g, meta.LevelHistory):
		return nil, nil
	}
	return new(t.History.Sweeper.LabelFor(name, p)), nil
}

// mark puts the record of a place into the trash. Without a label it only waits there for its clones.
func (t *Trash) mark(ctx context.Context, p place, l *history.Label) (atMs int64, err error) {
	op := meta.PutInTrash{ID: p.key().id, AtMs: wallclock.Now().UnixMilli()}
	if l != nil {
		file := removedFile{Label: *l, Permissions: t.permitter.Of(p.ID, p.Name), ModeIsCurrent: true}
		file.Settings = map[meta.SettingTag]string{}
		if err := t.Tree.View(func(s *meta.State) {
			inode, _ := s.Inode(p.ID)
			file.SizeBytes = inode.SizeBytes
			for _, f := range s.Settings().Fields(p.ID) {
				file.Settings[f.Tag] = f.Value
			}
		}); err != nil {
			return 0, err
		}
		details, _ := json.Marshal(file) // it has only numbers and texts
		op.Removal = meta.Removal{AtMs: l.AtMs, UntilMs: l.UntilMs, Kept: l.Kept, Details: string(details)}
	}
	_, err = t.propose(ctx, p.group, op)
	return op.AtMs, err
}

// waitsForClones reports whether a record cannot be removed at once, because it or its clones are in the trash.
func (t *Trash) waitsForClones(p place) (yes bool) {
	_ = t.Log.View(p.group, func(s *meta.State) { // the log only fails when the host ends
		yes = p.branch == nil && p.InTrash || slices.ContainsFunc(s.Refs(p.key().id), func(r meta.Ref) bool {
			_, is := s.Past().Removal(r.Clone)
			return is
		})
	})
	return yes
}

// eachInTrash calls f with each record in the trash. The file of one that cannot be brought back is zero.
func (st *state) eachInTrash(f func(r meta.Record, g meta.GroupID, file removedFile)) {
	for _, g := range cluster.VolumeGroupIDs() {
		var records []meta.Record
		var details []string
		_ = st.Log.View(g, func(s *meta.State) { // the log only fails when the host ends
			for _, id := range s.Past().Volumes() {
				if removal, is := s.Past().Removal(id); is {
					r, _ := s.Get(id)
					records, details = append(records, r), append(details, removal.Details)
				}
			}
		})
		for i, r := range records {
			var file removedFile
			_ = json.Unmarshal([]byte(details[i]), &file) // as above
			f(r, g, file)
		}
	}
}

// Volumes returns the volumes that can be brought back, whoever has removed them.
func (t *Trash) Volumes() (list []history.RemovedVolume) {
	t.eachInTrash(func(r meta.Record, g meta.GroupID, file removedFile) {
		if file.UntilMs != 0 {
			list = append(list, history.RemovedVolume{
				Label: file.Label, ID: r.ID, Group: g, SizeBytes: file.SizeBytes, Owner: r.Holder, Settings: file.Settings,
			})
		}
	})
	return list
}

// CheckName returns why a removed volume cannot get a name. Errors: ErrExists, ErrInvalid.
func (t *Trash) CheckName(v history.RemovedVolume, name string) error {
	if inode, err := t.Tree.Resolve(name); err == nil && inode.ID == v.ID { // an earlier attempt has got that far
		return nil
	}
	err := t.names.checkNewName(api.KindVolume, name)
	if errors.Is(err, scstore.ErrExists) {
		return scstore.Hint(fmt.Errorf("name %q: %w", name, scstore.ErrExists), "choose another name: scstore volume undelete NAME --as NEW")
	}
	return err
}

// Restore gives a removed volume a name and its settings, and then takes it out of the trash. It can be repeated.
func (t *Trash) Restore(ctx context.Context, v history.RemovedVolume, name string) error {
	var removal meta.Removal
	var file removedFile
	if err := t.Log.View(v.Group, func(s *meta.State) { removal, _ = s.Past().Removal(v.ID) }); err != nil {
		return err
	} else if json.Unmarshal([]byte(removal.Details), &file) != nil || removal.AtMs != v.AtMs {
		return fmt.Errorf("volume %q has left the trash meanwhile: %w", v.Name, scstore.ErrNotFound)
	}
	if !file.ModeIsCurrent {
		file.Mode = t.permitter.formerModes.migratedMode(file.file(v.ID, v.Group, file.SizeBytes))
	}
	access, err := t.permitter.bringBack(ctx, file.Permissions, file.Name, name)
	if err != nil {
		return err
	}
	inode := access.file(v.ID, v.Group, file.SizeBytes)
	folder, last, err := t.Tree.MakeFolders(ctx, name, inode)
	if err != nil {
		return err
	}
	ctx = retry.Anew(ctx) // what starts now is completed, whether the client waits or not
	if known, missing := t.Tree.Resolve(name); missing != nil || known.ID != v.ID {
		err = t.relink(ctx, inode, folder, last)
	}
	settings := map[meta.SettingTag]string{}
	maps.Copy(settings, file.Settings)
	maps.Copy(settings, policy.RecordsOf(ctx)[v.ID])
	for tag, value := range settings {
		if err == nil {
			_, err = t.propose(ctx, meta.GroupNamespace, meta.SetSetting{Of: v.ID, Tag: tag, Value: value})
		}
	}
	if err != nil {
		return err
	}
	if _, err = t.propose(ctx, v.Group, meta.TakeFromTrash{ID: v.ID, AtMs: v.AtMs}); errors.Is(err, scstore.ErrNotFound) {
		_, undone := t.propose(ctx, meta.GroupNamespace, meta.Unlink{Folder: folder, Name: last, ID: v.ID, AtNs: wallclock.Now().UnixNano()})
		return errors.Join(fmt.Errorf("volume %q was purged meanwhile: %w", v.Name, err), undone)
	}
	if err == nil && file.InMount { // a program may have been writing it
		t.sizes.wentBackSoon(ctx, t.names, name)
	}
	return err
}

// relink gives a name to the inode of a removed volume, which outlasts its last name only for a while.
func (t *Trash) relink(ctx context.Context, inode scstore.Inode, folder scstore.VolumeID, name string) error {
	left, err := t.Tree.Inode(inode.ID)
	if err == nil && left.Mode != inode.Mode {
		_, err = t.Tree.SetAttr(ctx, meta.SetAttr{ID: inode.ID, Set: meta.AttrMode, Mode: inode.Mode})
	}
	if err == nil {
		err = t.Tree.Link(ctx, inode.ID, folder, name)
	}
	if errors.Is(err, scstore.ErrNotFound) {
		_, err = t.Tree.Make(ctx, folder, name, inode)
	}
	return err
}
