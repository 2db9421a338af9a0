package volumes

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
)

// The bits of a file mode.
const (
	privateMode    = 0o600 // of every volume and image that is not the copy of another volume
	ownerBits      = 0o700
	permissionBits = 0o777
	othersMayEnter = 0o011 // a folder without one of them keeps some users from its files
)

// Access says who may use a file or a folder in a mount. It is stored as JSON, so the names of its fields there must not change.
type Access struct {
	Mode uint16 `json:"mode"`
	UID  uint32 `json:"uid,omitempty"`
	GID  uint32 `json:"gid,omitempty"`
}

func accessOf(inode scstore.Inode) Access { return Access{inode.Mode, inode.UID, inode.GID} }

// privateAccess admits only the user that runs this host.
func privateAccess() Access { return Access{privateMode, uint32(os.Geteuid()), uint32(os.Getegid())} }

// file returns the inode of a volume or an image with this access.
func (a Access) file(id scstore.VolumeID, g meta.GroupID, lengthBytes int64) scstore.Inode {
	return scstore.Inode{ID: id, Type: scstore.FileRegular, Mode: a.Mode, UID: a.UID, GID: a.GID, SizeBytes: lengthBytes, Group: g}
}

// folder returns the inode of a new folder with this access.
func (a Access) folder() scstore.Inode {
	return scstore.Inode{Type: scstore.FileFolder, Mode: a.Mode, UID: a.UID, GID: a.GID}
}

// Permissions say who can reach a file, which also depends on its folders. They are stored as JSON, so the names of their fields
// there must not change.
type Permissions struct {
	Access
	Folders []Access `json:"folders,omitempty"` // those of its path, the outermost first
}

// below returns the access for the file, or for a copy of it, below other folders. If these let users in that its own folders
// have kept out, only the owner keeps access.
func (p Permissions) below(folders []Access) Access {
	a := p.Access
	if slices.ContainsFunc(p.Folders, func(own Access) bool {
		return own.Mode&othersMayEnter != othersMayEnter && !slices.Contains(folders, own)
	}) {
		a.Mode &= ownerBits
	}
	return a
}

// foldersOf returns the folders of a path, as far as they exist.
func foldersOf(s *meta.State, path string) (list []Access) {
	names, parent := strings.Split(path, "/"), scstore.RootFolder
	for _, name := range names[:len(names)-1] {
		folder, err := s.Child(parent, name)
		if err != nil {
			break
		}
		list, parent = append(list, accessOf(folder)), folder.ID
	}
	return list
}

// Permitter reads the permissions of volumes, and passes them on to their copies.
type Permitter struct {
	*state
	formerModes *FormerModes
}

// Of returns the permissions of the volume with a path. They are private if it has no inode any more.
func (pm *Permitter) Of(id scstore.VolumeID, path string) Permissions {
	var inode scstore.Inode
	var folders []Access
	known := false
	_ = pm.Tree.View(func(s *meta.State) { // the log only fails when the host ends
		inode, known = s.Inode(id)
		folders = foldersOf(s, path)
	})
	if !known {
		return Permissions{Access: privateAccess()}
	}
	inode.Mode = pm.formerModes.ModeOf(inode)
	return Permissions{accessOf(inode), folders}
}

// ofClone returns the access for a clone with a path. Like a file that cp has made, it has the mode of its source and belongs to
// its maker. The clone of an image is a new disk and no copy, so it is private however public the image is.
func (pm *Permitter) ofClone(base place, path string) Access {
	a := privateAccess()
	if base.Kind == meta.KindVolume {
		a.Mode = pm.at(path, pm.Of(base.ID, base.Name)).Mode & permissionBits
	}
	return a
}

// at returns the access for a file with some permissions at another path.
func (pm *Permitter) at(path string, p Permissions) Access {
	var folders []Access
	_ = pm.Tree.View(func(s *meta.State) { folders = foldersOf(s, path) }) // without folders the access is the narrowest
	return p.below(folders)
}

// bringBack returns the access for a file that returns from the trash or from a backup, perhaps under another path. It first creates
// the missing folders that this path shares with the former one, as they were.
func (pm *Permitter) bringBack(ctx context.Context, p Permissions, formerPath, path string) (Access, error) {
	former, names, parent := strings.Split(formerPath, "/"), strings.Split(path, "/"), scstore.RootFolder
	for i, was := range p.Folders {
		if i >= min(len(former), len(names))-1 || names[i] != former[i] {
			break
		}
		folder, err := pm.Tree.Lookup(parent, names[i])
		if errors.Is(err, scstore.ErrNotFound) {
			folder, err = pm.Tree.Make(ctx, parent, names[i], was.folder())
		}
		if errors.Is(err, scstore.ErrExists) { // it was made meanwhile
			folder, err = pm.Tree.Lookup(parent, names[i])
		}
		if err != nil {
			return Access{}, err
		}
		parent = folder.ID
	}
	return pm.at(path, p), nil
}
