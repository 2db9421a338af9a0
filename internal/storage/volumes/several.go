package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
)

// This file has what the commands for several volumes share.

func checkCount(names []string) error {
	if len(names) == 0 || len(names) > meta.MaxMoveVolumes {
		return fmt.Errorf("%d volumes, want 1 to %d: %w", len(names), meta.MaxMoveVolumes, scstore.ErrInvalid)
	}
	return nil
}

// readyVolumes is Ready and findVolume for several names. Errors: theirs; ErrInvalid if a volume is named twice.
func (n *Names) readyVolumes(ctx context.Context, names []string) (context.Context, []place, error) {
	ctx = retry.Ensure(ctx)
	places := make([]place, len(names))
	var all errgroup.Group
	for i, name := range names {
		all.Go(func() (err error) {
			if _, err = n.Ready(ctx, name); err == nil {
				places[i], err = n.findVolume(ctx, name)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return ctx, nil, err
	}
	for i, p := range places {
		if slices.ContainsFunc(places[:i], func(o place) bool { return o.ID == p.ID }) {
			return ctx, nil, fmt.Errorf("volume %q is named twice: %w", p.Name, scstore.ErrInvalid)
		}
	}
	return ctx, places, nil
}

// ownAll is readyVolumes at the owner of the first volume, which has to own the others too. Errors: ErrInvalid; those of
// mustOwn.
func (o *Owners) ownAll(ctx context.Context, names []string) (context.Context, []place, error) {
	ctx, places, err := o.names.readyVolumes(ctx, names)
	if err != nil {
		return ctx, nil, err
	}
	first := places[0]
	for _, p := range places {
		if p.Holder != first.Holder {
			return ctx, nil, scstore.Hint(fmt.Errorf("%q and %q have different owners: %w", first.Name, p.Name, scstore.ErrInvalid),
				"move them to one host first: scstore volume move --to SITE %s", shell.Operand(p.Name))
		}
	}
	return ctx, places, o.mustOwn(first)
}

// withCurrentRelease makes a call that hosts of earlier releases do not have.
func withCurrentRelease[T any](host peers.Host, call func(*api.Client) (T, error)) (out T, err error) {
	err = fmt.Errorf("it runs an earlier release: %w", scstore.ErrVersion)
	if c, ok := host.(*api.Client); ok {
		out, err = call(c)
	}
	if errors.Is(err, scstore.ErrVersion) || errors.Is(err, scstore.ErrNotFound) {
		err = scstore.Hint(err, "check the names, and that all hosts involved run release 0.4 or later: scstore host ls")
	}
	return out, err
}

func orSilent(progress func(done, total int64)) func(done, total int64) {
	if progress == nil {
		return func(int64, int64) {}
	}
	return progress
}
