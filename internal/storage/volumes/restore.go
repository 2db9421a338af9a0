package volumes

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica"
)

// Restorer creates the volumes of a backup.
type Restorer struct{ creator *Creator }

// Restored is a volume that gets the content of a backup.
type Restored struct {
	ID          scstore.VolumeID
	Name        string
	SizeBytes   int64
	LengthBytes int64 // that the mount shows
	// FormerName and Permissions are those of the volume in the backup. Without permissions it is private.
	FormerName  string
	Permissions *Permissions
	replica.Restoration
}

// CheckName returns why no new volume can have a name. Errors: ErrInvalid, ErrExists.
func (r Restorer) CheckName(name string) error {
	return r.creator.names.checkNewName(api.KindVolume, name)
}

// Create creates volumes at this host, in one group. All records come before the first name, since the cleaner removes
// records without names after an error or a crash. named lists the volumes that have got theirs, also after an error.
func (r Restorer) Create(ctx context.Context, list []Restored) (g meta.GroupID, named []string, err error) {
	c := r.creator
	end, err := c.Placer.BeginCreation(c.Here, list[0].Name, nil, false)
	if err != nil {
		return 0, nil, err
	}
	defer end()
	g = c.Log.PickGroup()
	if _, err := c.Log.Raise(ctx, g, meta.LevelHistory); err != nil {
		return 0, nil, err
	}
	for _, v := range list {
		defer c.making.makes(v.ID)()
		op := meta.CreateVolume{ID: v.ID, SizeBytes: v.SizeBytes, CreatedAtMs: wallclock.Now().UnixMilli()}
		if err := (replica.Restorer{Set: c.Replicas}).Create(ctx, g, op, v.Restoration); err != nil {
			return 0, nil, err
		}
	}
	for _, v := range list {
		if err := r.link(ctx, v, g); err != nil {
			return 0, named, fmt.Errorf("volume %q: %w", v.Name, err)
		}
		named = append(named, v.Name)
	}
	return g, named, nil
}

// link gives a volume its name. It drops the set-ID bits, because whoever can write a backup must not get a program of root that way.
func (r Restorer) link(ctx context.Context, v Restored, g meta.GroupID) (err error) {
	access := privateAccess()
	if v.Permissions != nil {
		if access, err = r.creator.permitter.bringBack(ctx, *v.Permissions, v.FormerName, v.Name); err != nil {
			return err
		}
	}
	access.Mode &= permissionBits
	return r.creator.link(ctx, v.Name, access.file(v.ID, g, v.LengthBytes))
}
