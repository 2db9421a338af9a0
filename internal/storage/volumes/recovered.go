package volumes

import (
	"errors"
	"fmt"
	"path"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster"
)

// MatchNames makes the names and the volumes agree in the states from which a cluster is recovered. The survivor may have followed one
// group further than another. A name whose volume it never heard of could be neither used nor removed. A volume whose name it never
// heard of would be deleted as unfinished, with all that was written to it, so it gets the name forgotten-ID.
func MatchNames(states map[meta.GroupID]*meta.State, atNs int64) error {
	names := states[meta.GroupNamespace]
	var unlinks []meta.Unlink
	var err error
	names.Files(func(name string, inode scstore.Inode) {
		if inode.Group != 0 && !hasRecord(states, inode) {
			above, last := path.Split(name)
			folder, missing := folderID(names, above)
			err = errors.Join(err, missing)
			unlinks = append(unlinks, meta.Unlink{Folder: folder, Name: last, ID: inode.ID, AtNs: atNs})
		}
	})
	for _, op := range unlinks {
		err = errors.Join(err, names.Apply(meta.Command{Op: op}).Err())
	}
	for _, g := range cluster.VolumeGroupIDs() {
		for _, r := range states[g].Records() {
			if _, named := names.Inode(r.ID); !named && r.Kind == meta.KindVolume && needsName(states[g], r) {
				err = errors.Join(err, names.Apply(meta.Command{Op: nameForgotten(r, g, atNs)}).Err())
			}
		}
	}
	return err
}

// hasRecord reports whether a file's volume or image exists, in the group that its inode names or in one to which it has gone.
func hasRecord(states map[meta.GroupID]*meta.State, inode scstore.Inode) bool {
	s := states[inode.Group]
	for range cluster.VolumeGroups {
		if next, moved := s.Forwarded(inode.ID); moved {
			s = states[next]
		}
	}
	r, known := s.Get(inode.ID)
	return known && r.Life != meta.Tombstone
}

// folderID resolves the path of a folder, which is empty for the root and otherwise ends with a slash.
func folderID(names *meta.State, folder string) (scstore.VolumeID, error) {
	if folder == "" {
		return scstore.RootFolder, nil
	}
	inode, _, err := names.Resolve(path.Clean(folder))
	return inode.ID, err
}

func nameForgotten(r meta.Record, g meta.GroupID, atNs int64) meta.Make {
	inode := privateAccess().file(r.ID, g, r.SizeBytes)
	return meta.Make{Folder: scstore.RootFolder, Name: fmt.Sprint("forgotten-", r.ID), Inode: inode, AtNs: atNs}
}
