package volumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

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
	names *Names
	sizes *sizes
}

// removedFile is meta.Removal.Details: what a volume loses with its name. It is stored as JSON, so the names of its
// fields there must not change.
type removedFile struct {
	history.Label
	Mode      uint16                     `json:"mode"`
	UID       uint32                     `json:"uid"`
	GID       uint32                     `json:"gid"`
	SizeBytes int64                      `json:"size_bytes"`
	Settings  map[meta.SettingTag]string `json:"settings,omitempty"`
	// Folders has those of its path, the outermost first. They may be removed after it, as by rm -r.
	Folders []removedFolder `json:"folders,omitempty"`
}

// removedFolder says who could use a folder. It is stored as JSON, so the names of its fields there must not change.
type removedFolder struct {
	Mode uint16 `json:"mode"`
	UID  uint32 `json:"uid,omitempty"`
	GID  uint32 `json:"gid,omitempty"`
}

// foldersOf returns the folders of a path.
func foldersOf(s *meta.State, path string) (list []removedFolder) {
	names, parent := strings.Split(path, "/"), scstore.RootFolder
	for _, name := range names[:len(names)-1] {
		folder, err := s.Child(parent, name)
		if err != nil {
			break
		}
		list, parent = append(list, removedFolder{folder.Mode, folder.UID, folder.GID}), folder.ID
	}
	return list
}

// remakeFolders creates the missing folders that a name shares with the former one of a file, as they were. Otherwise the
// owner of the first file that comes back would get them, and everybody could read them.
func (t *Trash) remakeFolders(ctx context.Context, file removedFile, name string) error {
	former, names, parent := strings.Split(file.Name, "/"), strings.Split(name, "/"), scstore.RootFolder
	for i, was := range file.Folders {
		if i >= min(len(former), len(names))-1 || names[i] != former[i] {
			break
		}
		folder, err := t.Tree.Lookup(parent, names[i])
		if errors.Is(err, scstore.ErrNotFound) {
			made := scstore.Inode{Type: scstore.FileFolder, Mode: was.Mode, UID: was.UID, GID: was.GID}
			folder, err = t.Tree.Make(ctx, parent, names[i], made)
		}
		if errors.Is(err, scstore.ErrExists) { // it was made meanwhile
			folder, err = t.Tree.Lookup(parent, names[i])
		}
		if err != nil {
			return err
		}
		parent = folder.ID
	}
	return nil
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
		file := removedFile{Label: *l, Settings: map[meta.SettingTag]string{}}
		if err := t.Tree.View(func(s *meta.State) {
			inode, _ := s.Inode(p.ID)
			file.Mode, file.UID, file.GID, file.SizeBytes = inode.Mode, inode.UID, inode.GID, inode.SizeBytes
			file.Folders = foldersOf(s, p.Name)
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
	inode := scstore.Inode{ID: v.ID, Type: scstore.FileRegular, Mode: file.Mode, UID: file.UID, GID: file.GID, SizeBytes: file.SizeBytes, Group: v.Group}
	if err := t.remakeFolders(ctx, file, name); err != nil {
		return err
	}
	folder, last, err := t.Tree.MakeFolders(ctx, name, inode)
	if err != nil {
		return err
	}
	ctx = retry.Anew(ctx) // what starts now is completed, whether the client waits or not
	if known, missing := t.Tree.Resolve(name); missing != nil || known.ID != v.ID {
		if err = t.Tree.Link(ctx, v.ID, folder, last); errors.Is(err, scstore.ErrNotFound) { // an inode outlasts its name only for a while
			_, err = t.Tree.Make(ctx, folder, last, inode)
		}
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
