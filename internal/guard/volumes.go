package guard

import (
	"cmp"
	"context"

	"scstore/internal/api"
	"scstore/internal/asker"
)

// volumes guards the calls about volumes and images.
type volumes struct{ behind }

func (g volumes) List(ctx context.Context, kind api.Kind) ([]api.Volume, error) {
	return pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() ([]api.Volume, error) { return g.s.List(ctx, kind) })
}

func (g volumes) NBD(ctx context.Context) (api.NBD, error) {
	n, err := pass(ctx, g.behind, asker.NeedSomewhere(ctx, reader), func() (api.NBD, error) { return g.s.NBD(ctx) })
	for i, e := range n.Exports {
		n.Exports[i].ReadOnly = e.ReadOnly || asker.Need(ctx, operator, e.Name) != nil
	}
	return n, err
}

func (g volumes) Get(ctx context.Context, kind api.Kind, name string) (api.Volume, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name), func() (api.Volume, error) { return g.s.Get(ctx, kind, name) })
}

func (g volumes) OpenSource(ctx context.Context, kind api.Kind, name string) (api.Source, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name), func() (api.Source, error) { return g.s.OpenSource(ctx, kind, name) })
}

func (g volumes) Diff(ctx context.Context, name, since string, offset int64) (api.Diff, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name, since), func() (api.Diff, error) { return g.s.Diff(ctx, name, since, offset) })
}

func (g volumes) Placement(ctx context.Context, name string) (api.Placement, error) {
	return pass(ctx, g.behind, asker.Need(ctx, reader, name), func() (api.Placement, error) { return g.s.Placement(ctx, name) })
}

func (g volumes) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.Volume, error) { return g.s.CreateSnapshot(ctx, name, progress) })
}

func (g volumes) Rollback(ctx context.Context, name string, o api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.Rollback, error) { return g.s.Rollback(ctx, name, o, progress) })
}

func (g volumes) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.Removal, error) { return g.s.Remove(ctx, kind, name, o) })
}

func (g volumes) SetPlacement(ctx context.Context, name string, p api.Placement) (api.Placement, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.Placement, error) { return g.s.SetPlacement(ctx, name, p) })
}

func (g volumes) Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.MoveReport, error) { return g.s.Move(ctx, name, req, progress) })
}

func (g volumes) Promote(ctx context.Context, name string, req api.Promote) (api.PromoteReport, error) {
	return pass(ctx, g.behind, asker.Need(ctx, operator, name), func() (api.PromoteReport, error) { return g.s.Promote(ctx, name, req) })
}

func (g volumes) CreateVolume(ctx context.Context, req api.CreateVolume) (api.Volume, error) {
	return spend(ctx, g.behind, cmp.Or(asker.Need(ctx, operator, req.Name), asker.Need(ctx, reader, req.From, req.Beside)), req.Name,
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

func (g volumes) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	return spend(ctx, g.behind, asker.Need(ctx, operator, name), name, func() (api.Amount, error) {
		now, err := g.projects.Stored(ctx, name)
		return api.Amount{Bytes: max(0, sizeBytes-now.Bytes)}, err
	}, func() (api.Volume, error) { return g.s.Resize(ctx, name, sizeBytes) })
}

func (g volumes) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	refusal, call := asker.Need(ctx, operator, name, to), func() (api.Volume, error) { return g.s.Rename(ctx, kind, name, to) }
	if asker.ProjectOf(name) == asker.ProjectOf(to) {
		return pass(ctx, g.behind, refusal, call)
	}
	return spend(ctx, g.behind, refusal, to, func() (api.Amount, error) { return g.projects.Stored(ctx, name) }, call)
}

// BeginImport checks the quota before the bytes come, and again when the image gets its name.
func (g volumes) BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (api.Import, error) {
	more := func() (api.Amount, error) { return api.Amount{Volumes: 1, Bytes: sizeBytes}, nil }
	refusal := cmp.Or(asker.Need(ctx, operator, name), asker.Need(ctx, reader, beside))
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
