package catalog

import (
	"context"
	"errors"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// A file without a volume may have its first bytes at the host that made it. That host declares it empty when it has none, and will
// write none without a volume. The declaration is an extended attribute outside the names that a mount shows.
const declaredEmpty = ownAttributes + "empty"

func isPublished(s *meta.State, inode scstore.Inode) bool {
	_, declared := s.Xattr(inode.ID, declaredEmpty)
	return inode.Group != 0 || declared
}

// IsPublished reports whether a file has a volume or is declared empty, so that nobody has to ask the host that made it.
func (c *Catalog) IsPublished(id scstore.VolumeID) (yes bool) {
	_ = c.view(func(s *meta.State) { // a group that stands still ends the host
		inode, _ := s.Inode(id)
		yes = isPublished(s, inode)
	})
	return yes
}

// Unpublished returns the files with a name that are not published, and for which wanted is true. wanted must not call the catalogue.
func (c *Catalog) Unpublished(wanted func(scstore.VolumeID) bool) (ids []scstore.VolumeID) {
	_ = c.view(func(s *meta.State) { // a group that stands still ends the host
		s.Files(func(_ string, inode scstore.Inode) {
			if !isPublished(s, inode) && wanted(inode.ID) {
				ids = append(ids, inode.ID)
			}
		})
	})
	return ids
}

// DeclareEmpty publishes a file that has no content, unless it is published or removed. Calls share log entries.
func (c *Catalog) DeclareEmpty(ctx context.Context, id scstore.VolumeID) error {
	inode, err := c.Inode(id)
	if err == nil && !c.IsPublished(id) {
		_, err = c.propose(retry.Share(retry.Ensure(ctx)), meta.SetXattr{ID: id, Name: declaredEmpty, AtNs: inode.CtimeNs})
	}
	if errors.Is(err, scstore.ErrNotFound) {
		return nil
	}
	return err
}
