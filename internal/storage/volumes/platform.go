package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
)

// Commands are the calls by which Platform changes owners, so that the audit log has them.
type Commands interface {
	Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error)
	Announce(ctx context.Context, req api.Announce, progress func(done, total int64)) (api.Announcement, error)
	CancelAnnouncement(ctx context.Context, name string) (api.Announcement, error)
}

// Platform brings the disks of a guest to this host, for a platform that reports when it starts, receives and ends one.
type Platform struct {
	*Writers
	Commands Commands
}

// Start makes this host the owner of volumes that nobody writes. Errors: ErrBusy; those of Move.
func (pl Platform) Start(ctx context.Context, names []string) error {
	ctx, places, err := pl.settled(ctx, names)
	if err != nil {
		return err
	}
	for _, p := range places { // all of them first, so that a refusal moves nothing
		if err := pl.Machines.CheckUnused(ctx, p.ID, p.group); err != nil {
			return err
		}
		if err := pl.checkNone(ctx, p.Holder, p); errors.Is(err, scstore.ErrBusy) {
			return err
		} else if err != nil {
			return ownerError(p.Name, pl.hostName(p.Holder), err)
		}
	}
	for _, p := range places {
		if err := pl.withdraw(ctx, p); err != nil {
			return err
		}
		if p.Holder == pl.Here {
			continue
		}
		if _, err := pl.Commands.Move(ctx, p.Name, api.Move{To: pl.place(), IfUnused: true}, nil); err != nil {
			return err
		}
	}
	return nil
}

// Restore refuses a guest with saved memory if its volumes have gone to another host since. Errors: ErrBusy.
func (pl Platform) Restore(ctx context.Context, names []string) error {
	_, places, err := pl.settled(ctx, names)
	if i := slices.IndexFunc(places, pl.ownedElsewhere); i >= 0 {
		return scstore.Hint(fmt.Errorf("volume %q is at host %s, and may have changed since this guest's memory was saved: %w", places[i].Name, pl.hostName(places[i].Holder), scstore.ErrBusy),
			"boot the guest with virsh start --force-boot; if nothing has written its volumes since, move them here first")
	}
	return err
}

// Receive announces a move to this host, for a guest that is about to migrate here. It replaces the announcement of an
// earlier attempt. Errors: those of Announce.
func (pl Platform) Receive(ctx context.Context, names []string) error {
	ctx, places, err := pl.settled(ctx, names)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(places, pl.ownedElsewhere) { // no guest can be writing them at another host
		return pl.Start(ctx, names)
	}
	for _, p := range places {
		if err := pl.withdraw(ctx, p); err != nil {
			return err
		}
	}
	_, err = pl.Commands.Announce(ctx, api.Announce{Volumes: names, To: pl.place()}, nil)
	return err
}

// Release cancels a move to this host whose guest has not arrived.
func (pl Platform) Release(ctx context.Context, names []string) error {
	for _, name := range names {
		e, known, _ := pl.records.resolve(name) // a name that is wrong has no announcement
		if a, ok := pl.announcements().Of(e.ID); known && ok && a.To == pl.Here {
			return pl.withdraw(ctx, place{entry: e})
		}
	}
	return nil
}

// settled finds volumes. It first gives a hand-off or a takeover that is under way a moment to end.
func (pl Platform) settled(ctx context.Context, names []string) (_ context.Context, places []place, err error) {
	if err := checkCount(names); err != nil {
		return ctx, nil, err
	}
	ctx = retry.Ensure(ctx)
	retry.Until(ctx, ownerPatience, func() bool {
		_, places, err = pl.names.readyVolumes(ctx, names)
		return !slices.ContainsFunc(places, func(p place) bool { return p.Holder == "" || pl.checkNotAnnounced(p.entry) != nil })
	})
	for _, p := range places {
		if p.Holder == "" {
			return ctx, nil, scstore.Hint(fmt.Errorf("volume %q has no owner: %w", p.Name, scstore.ErrBusy), "wait for the takeover, or run scstore volume promote --to SITE %s", shell.Operand(p.Name))
		}
	}
	return ctx, places, err
}

// withdraw cancels the announcement of a volume, unless a guest may be using it at the destination. Errors: ErrBusy.
func (pl Platform) withdraw(ctx context.Context, p place) error {
	a, ok := pl.announcements().Of(p.ID)
	if !ok {
		return nil
	}
	if err := pl.checkNone(ctx, a.To, p); errors.Is(err, scstore.ErrBusy) {
		return err
	} else if err != nil {
		return fmt.Errorf("%s, and %w", err.Error(), pl.errAnnounced(p.Name, a))
	}
	_, err := pl.Commands.CancelAnnouncement(ctx, p.Name)
	return err
}

func (pl Platform) place() string { return string(pl.Site) + "/" + pl.hostName(pl.Here) }
