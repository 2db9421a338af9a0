package volumes

import (
	"context"
	"fmt"
	"path"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/users"
)

// A file of a mount gets its volume with its first write. Until then it has no record, but it is listed among the volumes. So it
// can also be described, renamed and removed like one.

func isEmptyFile(inode scstore.Inode) bool {
	return inode.Type == scstore.FileRegular && inode.Group == 0
}

// emptyFile returns the inode with a name, and whether it is an empty file that counts as a thing of that kind.
func (n *Names) emptyFile(kind api.Kind, name string) (scstore.Inode, bool) {
	inode, err := n.Tree.Resolve(name)
	return inode, kind == api.KindVolume && err == nil && isEmptyFile(inode)
}

func describeEmptyFile(name string, inode scstore.Inode) api.Volume {
	return api.Volume{Name: name, Kind: api.KindVolume, ID: inode.ID, SizeBytes: inode.SizeBytes, DataBytes: new(int64)}
}

// listEmptyFiles lists a file with several names with the first one, like other volumes.
func (c *Catalog) listEmptyFiles(ctx context.Context) (list []api.Volume, err error) {
	seen := map[scstore.VolumeID]bool{}
	err = c.Tree.View(func(s *meta.State) {
		s.Files(func(path string, inode scstore.Inode) {
			if inode.Group == 0 && !seen[inode.ID] {
				seen[inode.ID] = true
				list = append(list, describeEmptyFile(path, inode))
			}
		})
	})
	for i := range list { // the length may be known only here
		if bytes, known := c.Mount.Length(ctx, list[i].ID); known {
			list[i].SizeBytes = bytes
		}
	}
	return list, err
}

// removeEmptyFile removes a file without a volume, which leaves nothing for the trash. Its first bytes may still be at the host
// of a program that has written them, and that host names a user until the file has its volume. So the file is known to be
// empty only if every host has answered, and it has no volume after that. Errors: ErrBusy.
func (rm *Remover) removeEmptyFile(ctx context.Context, name string, inode scstore.Inode, o api.RemoveOptions) (api.Removal, error) {
	file := place{Name: name, ID: inode.ID, Kind: meta.KindVolume}
	found, err := rm.users.check(ctx, intent{of: file, change: users.Remove})
	if err != nil {
		return api.Removal{}, err
	}
	if silent := found.unknownAt(); len(silent) > 0 && !o.Purge {
		hosts := strings.Join(silent, ", ")
		err := fmt.Errorf("it seems to be empty, but %s did not answer, and may have data for it: %w", hosts, scstore.ErrBusy)
		return api.Removal{}, scstore.Hint(err, "try again later, or remove it permanently with --purge")
	}
	if err := rm.Tree.CatchUp(ctx); err != nil {
		return api.Removal{}, err
	}
	now, folder, err := rm.Tree.Place(name)
	if err != nil || now.ID != inode.ID || !isEmptyFile(now) {
		return api.Removal{}, scstore.Hint(fmt.Errorf("a program has just changed it: %w", scstore.ErrBusy), "try again")
	}
	out := api.Removal{Volume: describeEmptyFile(name, inode), DryRun: o.DryRun, EmptyFile: true}
	out.Volume.UsersUnknownAt = found.unknownAt()
	if o.DryRun {
		return out, nil
	}
	// A program may have opened it since, and keeps it as after any other removal of its name.
	unlink := meta.Unlink{Folder: folder, Name: path.Base(name), ID: inode.ID, Open: true, AtNs: wallclock.Now().UnixNano()}
	if _, err := rm.propose(ctx, meta.GroupNamespace, unlink); err != nil {
		return api.Removal{}, err
	}
	rm.Logger.Info("removed", "kind", "empty file", "volume", name, "volume_id", inode.ID)
	return out, nil
}
