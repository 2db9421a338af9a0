package volumes

import (
	"context"
	"fmt"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/plural"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/internal/control"
)

// Flattener frees clones from their bases.
type Flattener struct {
	*state
	records *records
	names   *Names
	owners  *Owners
}

// Flatten copies the blocks that a clone takes from its base, and ends its reference to the base.
func (fl *Flattener) Flatten(ctx context.Context, name string, o api.FlattenOptions, progress func(done, total int64)) (api.Flatten, error) {
	if progress == nil {
		progress = func(int64, int64) {}
	}
	if id, byHost := idFromHost(ctx, name); byHost {
		return fl.flattenByID(ctx, id, o, progress)
	}
	return atOwner(ctx, fl.owners, name, func(owner peers.Host) (api.Flatten, error) {
		return owner.Flatten(ctx, name, o, progress)
	}, func(ctx context.Context) (out api.Flatten, err error) {
		var p place
		if ctx, err = fl.names.Ready(ctx, name); err == nil {
			p, err = fl.names.find(ctx, api.KindVolume, name)
		}
		if err == nil {
			out, err = fl.flatten(ctx, p, o, progress)
		}
		if err != nil {
			err = fmt.Errorf("flatten %q: %w", name, err)
		}
		return out, err
	})
}

// flattenRecord flattens a clone at its owner. It may be in the trash, where it has no name.
func (fl *Flattener) flattenRecord(ctx context.Context, r meta.Record, g meta.GroupID, o api.FlattenOptions) (out api.Flatten, err error) {
	quiet := func(int64, int64) {}
	if r.Holder == fl.Here || r.Holder == "" {
		return fl.flattenByID(ctx, r.ID, o, quiet)
	}
	name := byID + r.ID.String()
	if !r.InTrash { // earlier releases know only names
		name = fl.records.nameOf(r.ID)
	}
	err = fl.Hosts.Ask(ctx, r.Holder, g, func(owner peers.Host) (err error) {
		out, err = owner.Flatten(ctx, name, o, quiet)
		return err
	})
	if err != nil {
		return out, fmt.Errorf("host %s: %w", fl.hostName(r.Holder), err)
	}
	return out, nil
}

// idFromHost returns the id by which another host names a volume. Users cannot do that, because their rights go by names.
func idFromHost(ctx context.Context, name string) (id scstore.VolumeID, ok bool) {
	text, isID := strings.CutPrefix(name, byID)
	if _, byHost := caller.Host(ctx); !isID || !byHost {
		return id, false
	}
	err := id.UnmarshalText([]byte(text))
	return id, err == nil
}

// flattenByID frees a clone that this host owns.
func (fl *Flattener) flattenByID(ctx context.Context, id scstore.VolumeID, o api.FlattenOptions, progress func(done, total int64),
) (api.Flatten, error) {
	ctx = retry.Ensure(ctx)
	if err := control.CatchUp(ctx, fl.Log); err != nil {
		return api.Flatten{}, err
	}
	p, err := fl.records.byID(id)
	if err != nil {
		return api.Flatten{}, err
	}
	p.Name = fl.records.nameOf(id)
	return fl.flatten(ctx, p, o, progress)
}

// flatten frees a clone that this host owns.
func (fl *Flattener) flatten(ctx context.Context, p place, o api.FlattenOptions, progress func(done, total int64)) (api.Flatten, error) {
	out := api.Flatten{Volume: p.Name, DryRun: o.DryRun, HadBase: !p.Base.IsZero()}
	if p.snap != nil || p.branch != nil {
		return out, scstore.Hint(fmt.Errorf("it is a part of a volume: %w", scstore.ErrInvalid), "flatten the whole volume: scstore volume flatten %s", shell.Operand(p.Name))
	}
	if !out.HadBase && !p.Flattened() {
		return out, nil
	}
	if err := fl.check(p); err != nil {
		return out, err
	}
	here, err := fl.Replicas.Flattener(p.ID)
	if err != nil {
		return out, err
	}
	bytes, space, err := here.Reserve(ctx, o.DryRun)
	defer space.End()
	out.CopiedBytes = bytes
	if err != nil || o.DryRun {
		return out, err
	}
	for _, g := range []meta.GroupID{meta.GroupNamespace, p.group} {
		if _, err := fl.Log.Raise(retry.Ensure(ctx), g, meta.LevelPromises); err != nil {
			return out, err
		}
	}
	if err := here.Run(ctx, progress); err != nil {
		return out, err
	}
	fl.Logger.Info("volume flattened", "volume", p.Name, "volume_id", p.ID, "bytes", out.CopiedBytes)
	return out, nil
}

// check returns why a clone has to keep its base for now, before anything is copied.
func (fl *Flattener) check(p place) error {
	if err := fl.owners.mustStay(p); err != nil || p.Flattened() {
		return err
	}
	needed, waiting := false, meta.HostID("")
	if err := fl.Log.View(p.group, func(s *meta.State) {
		needed = s.NeedsItsBase(p.ID)
		for _, f := range s.Forks(p.ID) {
			if f.Waiting {
				waiting = f.Owner
			}
		}
	}); err != nil || !needed {
		return err
	}
	if waiting != "" {
		return scstore.Hint(fmt.Errorf("host %s owned the volume before a promote, and may have writes that need the base: %w", fl.hostName(waiting), scstore.ErrBusy),
			"start that host, or remove it from the cluster")
	}
	var names []string
	for _, b := range p.branches {
		if b.BasePosition == (scstore.Position{}) {
			names = append(names, p.Name+meta.BranchSuffix(b.Fence))
		}
	}
	if len(names) == 0 {
		return scstore.Hint(fmt.Errorf("a removed branch still needs the base: %w", scstore.ErrBusy), "start every host that has the branch (scstore host ls), and try again")
	}
	err := fmt.Errorf("%s the base: %w", plural.Phrase(len(names), "of its branches needs", "of its branches need"), scstore.ErrBusy)
	return scstore.Hint(err, "export the branches that you need, then remove them: %s", shell.Some(names))
}
