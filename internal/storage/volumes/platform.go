package volumes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/users"
)

// Commands are the calls by which Platform changes owners, so that the audit log has them.
type Commands interface {
	Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error)
	Announce(ctx context.Context, req api.Announce, progress func(done, total int64)) (api.Announcement, error)
	CancelAnnouncement(ctx context.Context, name string) (api.Announcement, error)
}

// Platform brings the disks of a guest to this host, for a platform that reports when it starts, receives and ends one.
type Platform struct {
	*Users
	Commands Commands
}

// Start makes this host the owner of volumes that nobody writes, and keeps them for a domain. Errors: ErrBusy; those of Move.
func (pl Platform) Start(ctx context.Context, domain string, names []string) error {
	pl.local.starts.end(scstore.VolumeID{}, domain)
	ctx, places, err := pl.settled(ctx, names)
	if err != nil {
		return err
	}
	for _, p := range places { // all of them first, so that a refusal moves nothing
		if err := pl.checkNoWriter(ctx, p.Holder, p, nil); errors.Is(err, scstore.ErrBusy) {
			return err
		} else if err != nil {
			return ownerError(p.Name, pl.hostName(p.Holder), err)
		}
		if err := pl.checkMayCome(ctx, p); err != nil {
			return fmt.Errorf("volume %q: %w", p.Name, err)
		}
	}
	// Two simultaneous starts meet at the same volume first, so that one of them gets all.
	slices.SortFunc(places, func(a, b place) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	for _, p := range places {
		if err := pl.take(ctx, domain, p); err != nil {
			pl.local.starts.end(scstore.VolumeID{}, domain)
			return err
		}
	}
	return nil
}

// checkMayCome refuses the move of a volume that would leave its newest writes behind, or take their position from the
// readers here. Errors: ErrBusy.
func (pl Platform) checkMayCome(ctx context.Context, p place) error {
	if !pl.ownedElsewhere(p) {
		return nil
	}
	if note, has := guests.ParseNote[guests.Bypass](pl.note(p.ID, meta.TagBypass)); has && note.Host == pl.hostName(p.Holder) {
		return scstore.Hint(fmt.Errorf("%s: %w", note, scstore.ErrBusy), "at that host, %s; to do without those writes, bring the volume here with scstore volume move", note.Remedy())
	}
	return pl.refusal(ctx, at(pl.Here, p, users.Claim))
}

// take reserves a volume for a domain, and brings it here.
func (pl Platform) take(ctx context.Context, domain string, p place) error {
	if err := pl.withdraw(ctx, p); err != nil {
		return err
	}
	s := pl.local.uses.slot(p.key())
	s.mu.Lock() // a move for another start either has ended, or will see this one
	pl.local.starts.begin(p.ID, domain)
	s.mu.Unlock()
	now, err := pl.local.records.byID(p.ID)
	if err != nil || now.Holder == pl.Here {
		return err
	}
	_, err = pl.Commands.Move(ctx, p.Name, api.Move{To: pl.place(), IfUnused: true}, nil)
	pl.local.starts.begin(p.ID, domain) // the move may have taken long
	return err
}

// Receive announces a move to this host, for a guest that is about to migrate here. It replaces the announcement of an
// earlier attempt. Errors: those of Announce.
func (pl Platform) Receive(ctx context.Context, domain string, names []string) error {
	ctx, places, err := pl.settled(ctx, names)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(places, pl.ownedElsewhere) { // no guest can be writing them at another host
		return pl.Start(ctx, domain, names)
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
func (pl Platform) Release(ctx context.Context, domain string, names []string) error {
	pl.local.starts.end(scstore.VolumeID{}, domain)
	for _, name := range names {
		e, known, _ := pl.local.records.resolve(name) // a name that is wrong has no announcement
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
		_, places, err = pl.local.names.readyVolumes(ctx, names)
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
	if err := pl.checkNoWriter(ctx, a.To, p, nil); errors.Is(err, scstore.ErrBusy) {
		return err
	} else if err != nil {
		return fmt.Errorf("%s, and %w", err.Error(), pl.errAnnounced(p.Name, a))
	}
	_, err := pl.Commands.CancelAnnouncement(ctx, p.Name)
	return err
}

func (pl Platform) place() string { return string(pl.Site) + "/" + pl.hostName(pl.Here) }
