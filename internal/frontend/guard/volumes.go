package guard

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// NBD shows exports as read-only to those who cannot write them.
func (g Guard) NBD(ctx context.Context) (api.NBD, error) {
	n, err := pass(ctx, g.behind, caller.NeedSomewhere(ctx, reader), func() (api.NBD, error) { return g.s.NBD(ctx) })
	for i, e := range n.Exports {
		n.Exports[i].ReadOnly = e.ReadOnly || caller.Need(ctx, operator, e.Name) != nil || g.lockedDisk(ctx, e.Name)
	}
	return n, err
}

// OpenSource is for readers of the volume.
func (g Guard) OpenSource(ctx context.Context, kind api.Kind, name string) (api.Source, error) {
	return pass(ctx, g.behind, caller.Need(ctx, reader, name), func() (api.Source, error) { return g.s.OpenSource(ctx, kind, name) })
}

// CreateVolume also needs a role for the base, and counts against the quota.
func (g Guard) CreateVolume(ctx context.Context, req api.CreateVolume) (api.Volume, error) {
	return spend(ctx, g.behind, cmp.Or(caller.Need(ctx, operator, req.Name), caller.Need(ctx, reader, req.From, req.Beside)), req.Name,
		func() (api.Amount, error) { return g.newDisk(ctx, req.From, req.SizeBytes) },
		func() (api.Volume, error) { return g.s.CreateVolume(ctx, req) })
}

// newDisk returns the amount of a new volume. Without a size it has that of its base.
func (b behind) newDisk(ctx context.Context, base string, sizeBytes int64) (api.Amount, error) {
	if sizeBytes != 0 || base == "" {
		return api.Amount{Volumes: 1, Bytes: sizeBytes}, nil
	}
	v, err := b.s.Get(ctx, api.KindImage, base)
	return api.Amount{Volumes: 1, Bytes: v.SizeBytes}, err
}

// Resize counts against the quota.
func (g Guard) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	return spend(ctx, g.behind, g.needVolume(ctx, name), name, func() (api.Amount, error) {
		now, err := g.projects.Stored(ctx, name)
		return api.Amount{Bytes: max(0, sizeBytes-now.Bytes)}, err
	}, func() (api.Volume, error) { return g.s.Resize(ctx, name, sizeBytes) })
}

// Rename needs the role for both names, leaves no limit of a higher role, and counts against the quota of a new project.
func (g Guard) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	return g.rename(ctx, name, to, func() (api.Volume, error) { return g.s.Rename(ctx, kind, name, to) })
}

// PreviewRename has the checks of Rename.
func (g Guard) PreviewRename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	return g.rename(ctx, name, to, func() (api.Volume, error) { return g.s.PreviewRename(ctx, kind, name, to) })
}

func (g Guard) rename(ctx context.Context, name, to string, call func() (api.Volume, error)) (api.Volume, error) {
	refusal := caller.Need(ctx, operator, name, to)
	if refusal == nil {
		refusal = g.needVolume(ctx, name)
	}
	if refusal == nil {
		refusal = g.staysLimited(ctx, name, to)
	}
	if caller.ProjectOf(name) == caller.ProjectOf(to) {
		return pass(ctx, g.behind, refusal, call)
	}
	return spend(ctx, g.behind, refusal, to, func() (api.Amount, error) {
		more, err := g.projects.Stored(ctx, name)
		if err == nil && slices.Contains(g.projects.CountingSnapshots(), caller.ProjectOf(to)) {
			var bytes int64
			bytes, err = g.projects.SnapshotBytes(ctx, name)
			more.Bytes += bytes
		}
		return more, err
	}, call)
}

// CreateSnapshot counts against a quota that includes snapshots.
func (g Guard) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (v api.Volume, err error) {
	volume := name[:max(strings.LastIndex(name, "@"), 0)]
	err = g.run(ctx, caller.Need(ctx, operator, name), &v, func() error {
		return g.spendSnapshots(ctx, []string{volume}, func() (err error) {
			v, err = g.s.CreateSnapshot(ctx, name, progress)
			return err
		})
	})
	return v, err
}

// CreateSnapshots is CreateSnapshot for several volumes.
func (g Guard) CreateSnapshots(ctx context.Context, req api.CreateSnapshots, progress func(done, total int64)) (list api.List, err error) {
	var volumes []string
	for _, name := range req.Names {
		volumes = append(volumes, name[:max(strings.LastIndex(name, "@"), 0)])
	}
	err = g.run(ctx, caller.Need(ctx, operator, req.Names...), &list, func() error {
		return g.spendSnapshots(ctx, volumes, func() (err error) {
			list, err = g.s.CreateSnapshots(ctx, req, progress)
			return err
		})
	})
	return list, err
}

// spendSnapshots calls work if the projects of some volumes have room for another snapshot of each.
func (b behind) spendSnapshots(ctx context.Context, volumes []string, work func() error) error {
	for _, project := range b.projects.CountingSnapshots() { // in one order, so that two requests never wait for each other
		names, inner := slices.DeleteFunc(slices.Clone(volumes), func(name string) bool { return caller.ProjectOf(name) != project }), work
		if len(names) == 0 {
			continue
		}
		more := func() (sum api.Amount, err error) {
			for _, name := range names {
				one, failed := b.projects.Stored(ctx, name)
				sum.Bytes, err = sum.Bytes+one.Bytes, cmp.Or(err, failed)
			}
			return sum, err
		}
		work = func() error { return b.projects.Spend(ctx, names[0], more, inner) }
	}
	return work()
}

// BeginImport checks the quota before the bytes come, and again when the image gets its name.
func (g Guard) BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (api.Import, error) {
	more := func() (api.Amount, error) { return api.Amount{Volumes: 1, Bytes: sizeBytes}, nil }
	refusal := cmp.Or(caller.Need(ctx, operator, name), caller.Need(ctx, reader, beside))
	i, err := spend(ctx, g.behind, refusal, name, more, func() (api.Import, error) { return g.s.BeginImport(ctx, name, beside, sizeBytes) })
	if err != nil {
		return nil, err
	}
	return guardedImport{i, g.behind, name, more}, nil
}

type guardedImport struct {
	api.Import
	behind
	name string
	more func() (api.Amount, error)
}

func (i guardedImport) Commit(ctx context.Context) (api.Volume, error) {
	return spend(ctx, i.behind, nil, i.name, i.more, func() (api.Volume, error) { return i.Import.Commit(ctx) })
}
