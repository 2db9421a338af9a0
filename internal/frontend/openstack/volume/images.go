package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/image"
)

// Capture begins an image of a volume as it is now.
func Capture(c *cloud.Call, i *image.Image, v Volume) error {
	i.Project, i.Format, i.Container, i.Saver, i.Began, i.Copy = cmp.Or(v.Project, i.Project), "raw", "bare", c.Host, cloud.Now(), true
	if err := i.Check(); err != nil {
		return err
	}
	j, err := c.BeginJob("image", i.Project+"/"+cloud.Slug(i.Name, "image"))
	if err != nil {
		return err
	}
	i.Job = j.ID()
	if err := image.Table.Add(c, *i); err != nil {
		j.Discard()
		return err
	}
	i.Revision = 1
	moment, err := hiddenSnapshot(c, v, i.ID)
	if err != nil {
		j.Discard()
		return errors.Join(err, image.Table.Remove(c, i.ID))
	}
	c.RunJob(j, func(c *cloud.Call) (api.Result, error) {
		err := copyImage(c.With(job.Step(c.Ctx)), *i, moment)
		if c.Life.Err() != nil {
			return api.Result{}, err
		}
		if c = c.With(job.Step(context.WithoutCancel(c.Ctx))); err != nil {
			c.Note("abandon an image", image.Abandon(c, *i))
		}
		c.Note("remove what an image was made of", Reap(c))
		return api.Result{}, err
	})
	return nil
}

// copyImage reads a snapshot through a clone at this host.
func copyImage(c *cloud.Call, i image.Image, snapshot string) error {
	clone, err := c.Service.CreateVolume(c.Ctx, api.CreateVolume{Name: fmt.Sprintf("%s/copy-%s", i.Project, i.ID), From: snapshot})
	if err != nil {
		return err
	}
	v := Record{Head: c.NewHead(""), Dropped: true, For: i.ID}
	v.ID = cloud.IDOf(clone.ID)
	if err := Table.Add(c, v); err != nil {
		return err
	}
	from, err := c.Service.OpenSource(c.Ctx, api.KindVolume, clone.Name)
	if err != nil {
		return err
	}
	defer from.Close()
	return image.StoreDisk(c, i, image.Content{ReaderAt: image.Source{Source: from}, SizeBytes: from.Size(), Status: from.Status}, func(i *image.Image) { i.SizeBytes = from.Size() })
}
