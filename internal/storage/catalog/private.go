package catalog

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// privateDisks is the extended attribute of the root folder which says that no disk has the public mode of an earlier release,
// unless a user has chosen it. Its value is the time at which it was set, in nanoseconds since 1970.
const privateDisks = ownAttributes + "private"

// PrivateSince returns when MakeDisksPrivate has succeeded at any host, and false if that has still to happen.
func (c *Catalog) PrivateSince() (at time.Time, done bool) {
	var value string
	_ = c.view(func(s *meta.State) { value, _ = s.Xattr(scstore.RootFolder, privateDisks) }) // a group that stands still ends the host
	ns, err := strconv.ParseInt(value, 10, 64)
	return time.Unix(0, ns), err == nil
}

// DoubtPrivacy records that MakeDisksPrivate has to be called again.
func (c *Catalog) DoubtPrivacy(ctx context.Context) error {
	if err := c.RemoveXattr(ctx, scstore.RootFolder, privateDisks); !errors.Is(err, scstore.ErrNotFound) {
		return err
	}
	return nil
}

// DoubtsPrivacy reports whether an operation is that of DoubtPrivacy.
func DoubtsPrivacy(op meta.Op) bool {
	removal, is := op.(meta.RemoveXattr)
	return is && removal.Name == privateDisks
}

// MakeDisksPrivate changes the modes of files in shared entries, and then records that all disks are private. It ignores files
// that are gone.
func (c *Catalog) MakeDisksPrivate(ctx context.Context, changes []meta.SetAttr) error {
	ops := make([]meta.Op, len(changes))
	for i, change := range changes {
		change.AtNs = now()
		ops[i] = change
	}
	for some := range slices.Chunk(ops, meta.MaxWritten) {
		if _, err := c.log.ProposeAll(ctx, meta.GroupNamespace, some); err != nil {
			return err
		}
	}
	atNs := now()
	_, err := c.propose(ctx, meta.SetXattr{ID: scstore.RootFolder, Name: privateDisks, Value: strconv.FormatInt(atNs, 10), AtNs: atNs})
	return err
}
