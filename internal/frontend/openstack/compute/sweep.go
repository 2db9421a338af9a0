package compute

import (
	"errors"
	"slices"

	"scstore/consensus/meta"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Mend records the ends of tasks before their jobs are forgotten, and resumes deletions that have no job.
func Mend(c *cloud.Call) error {
	if !slices.ContainsFunc(serverTable.All(c), func(s server) bool { return s.Task != "" || s.Deleter != "" }) {
		return nil
	}
	f, err := currentFleet(c)
	for _, s := range slices.Concat(f.list, f.dropped) {
		if s.ended != nil && !s.ended.Presumed {
			err = errors.Join(err, recordEnd(c, s.server, s.ended))
		}
		if s.Deleter != "" && (!s.Dropped || !s.stranded()) {
			err = errors.Join(err, beginDeletion(c, s))
		}
	}
	return err
}

// Tidy removes the records of VMs that another API has removed, and those of removed projects and users.
func Tidy(c *cloud.Call) (err error) {
	for _, s := range seq.Where(serverTable.All(c), func(s server) bool { return vanished(c, &s) }) {
		s.Image, s.Ephemeral = "", nil // its disks were kept, and become volumes
		err = errors.Join(err, forgetServer(c, &instance{server: s}))
	}
	for _, k := range keypairTable.All(c) {
		exists := true
		if c.Namespace(func(s *meta.State) { _, exists = s.Accounts().UserName(k.User) }); !exists {
			err = errors.Join(err, keypairTable.Remove(c, k.ID))
		}
	}
	return errors.Join(err, forgetDeleted(c), serverTable.DropOrphans(c), userDataTable.DropOrphans(c), serverGroupTable.DropOrphans(c))
}
