package image

import (
	"errors"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// Reap tries each image once.
func Reap(c *cloud.Call, r *cloud.Reaper) {
	for _, i := range seq.Where(Table.All(c), func(i Image) bool { return i.Volume != "" || i.Dropped }) {
		r.Try(api.KindImage, c.PathOf(i.Volume), i.Dropped, func() error { return Table.Remove(c, i.ID) })
	}
}

// Mend abandons the images whose data nobody writes any more.
func Mend(c *cloud.Call) (err error) {
	jobs := c.NewSurvey(c.Ctx)
	for _, i := range seq.Where(Table.All(c), func(i Image) bool { return i.Saver != "" }) {
		if jobs.EndOf(i.Job, i.Began, i.Saver) != nil {
			err = errors.Join(err, Abandon(c, i))
		}
	}
	return err
}

// Tidy forgets those of removed projects, unless a rename has given them to another one.
func Tidy(c *cloud.Call) error {
	for _, i := range seq.Where(Table.All(c), func(i Image) bool { return c.Orphan(i.Head) && c.ProjectOf(c.PathOf(i.Volume)) != "" }) {
		if _, err := Table.Update(c, i, func(i *Image) error { i.Project, i.Owner = c.ProjectOf(c.PathOf(i.Volume)), ""; return nil }); err != nil {
			return err
		}
	}
	return Table.DropOrphans(c)
}
