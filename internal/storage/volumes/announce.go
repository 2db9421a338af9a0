package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// Announcer has the commands for moves that wait for a write at their destination.
type Announcer struct {
	*state
	records *records
	names   *Names
	owners  *Owners
	mover   *Mover
	watcher *Watcher
}

func (st *state) announcements() replica.Announcer { return replica.Announcer{Set: st.Replicas} }

// Announce is that of api.Announcing.
func (an *Announcer) Announce(ctx context.Context, req api.Announce, progress func(done, total int64)) (api.Announcement, error) {
	if err := checkCount(req.Volumes); err != nil {
		return api.Announcement{}, err
	}
	if req.ExpiresMs != 0 && (req.ExpiresMs < api.MinExpiry.Milliseconds() || req.ExpiresMs > api.MaxExpiry.Milliseconds()) {
		return api.Announcement{}, fmt.Errorf("an announcement expires after %v to %v: %w", api.MinExpiry, api.MaxExpiry, scstore.ErrInvalid)
	}
	return atOwner(ctx, an.owners, req.Volumes[0], func(owner peers.Host) (api.Announcement, error) {
		return withCurrentRelease(owner, func(c *api.Client) (api.Announcement, error) { return c.Announce(ctx, req, progress) })
	}, func(ctx context.Context) (api.Announcement, error) {
		a, err := an.announce(ctx, req, orSilent(progress))
		if err != nil {
			return api.Announcement{}, fmt.Errorf("announce the move of %s: %w", shell.Some(req.Volumes), err)
		}
		out := an.records.describeAnnouncement(a)
		out.Interrupted = api.NameUsers(an.readersAtDestination(ctx, a))
		return out, nil
	})
}

func (an *Announcer) readersAtDestination(ctx context.Context, a replica.Announcement) []api.VolumeUser {
	others := func(u api.VolumeUser) bool { return u.Writes || !slices.Contains(a.Volumes(), u.Volume) }
	found, _ := an.mover.users.check(ctx, intent{hosts: []meta.HostID{a.To}, change: users.Move, ignores: others}) // no reader refuses
	return found.users
}

// announce announces a move of volumes that this host owns.
func (an *Announcer) announce(ctx context.Context, req api.Announce, progress func(done, total int64)) (a replica.Announcement, err error) {
	ctx, places, err := an.owners.ownAll(ctx, req.Volumes)
	if err != nil {
		return a, err
	}
	lease := cmp.Or(time.Duration(req.ExpiresMs)*time.Millisecond, api.DefaultExpiry)
	var ids []scstore.VolumeID
	for _, p := range places {
		if vm, ok := an.Machines.MachineOf(p.ID, p.group); ok {
			return a, scstore.Hint(fmt.Errorf("%q is a disk of virtual machine %q: %w", p.Name, vm.Name, scstore.ErrBusy), "move the VM: scstore vm migrate %s --to SITE", shell.Operand(vm.Name))
		}
		if a, ok := an.announcements().Of(p.ID); ok {
			a.Lease = lease
			return a, an.repeat(ctx, a, p, places, req)
		}
		ids = append(ids, p.ID)
	}
	to, err := an.mover.destination(ctx, places, req.To)
	if err != nil {
		return a, err
	}
	o := replica.MoveOptions{WaitComplete: req.WaitComplete, Ready: func(ctx context.Context) error { return an.Placer.Confirm(ctx, to) }}
	if a, err = an.announcements().Announce(ctx, ids, to, lease, o, progress); err == nil {
		an.watcher.announced(a)
	}
	return a, err
}

// repeat renews the announcement of volume p, if it is the one that a request asks for. Errors: ErrBusy.
func (an *Announcer) repeat(ctx context.Context, a replica.Announcement, p place, places []place, req api.Announce) error {
	hosts, err := an.hostsByDisk()
	if err != nil {
		return err
	}
	ids := a.Volumes()
	others := len(ids) != len(places) || slices.ContainsFunc(places, func(p place) bool { return !slices.Contains(ids, p.ID) })
	if others || req.WaitComplete || !isAt(hosts.Place(a.To), req.To) {
		return an.errAnnounced(p.Name, a)
	}
	if err := an.announcements().Renew(ctx, a); err != nil {
		return err
	}
	return an.announcements().Expect(ctx, a)
}

// CancelAnnouncement is that of api.Announcing. It needs neither of the two hosts.
func (an *Announcer) CancelAnnouncement(ctx context.Context, name string) (api.Announcement, error) {
	ctx, places, err := an.names.readyVolumes(ctx, []string{name})
	if err != nil {
		return api.Announcement{}, err
	}
	a, ok := an.announcements().Of(places[0].ID)
	if !ok {
		return api.Announcement{}, fmt.Errorf("no move of %q is announced, and host %s owns it: %w", name, an.hostName(places[0].Holder), scstore.ErrNotFound)
	}
	out := an.records.describeAnnouncement(a)
	if caller.Need(ctx, scstore.RoleOperator, out.Volumes...) != nil {
		return api.Announcement{}, fmt.Errorf("%q moves together with volumes of another project: %w", name, scstore.ErrDenied)
	}
	if !an.Hosts.Silent()[a.To] {
		err = an.mover.users.refusal(ctx, at(a.To, places[0], users.Cancel))
	}
	if err == nil {
		err = an.announcements().Cancel(ctx, a)
	}
	if err != nil {
		return api.Announcement{}, fmt.Errorf("cancel the move of %q: %w", name, err)
	}
	return out, nil
}

// announced describes the announcement of a volume, or returns nil.
func (rs *records) announced(id scstore.VolumeID) *api.Announcement {
	if a, ok := rs.announcements().Of(id); ok {
		return new(rs.describeAnnouncement(a))
	}
	return nil
}

func (rs *records) describeAnnouncement(a replica.Announcement) api.Announcement {
	out := api.Announcement{Volumes: []string{}, From: rs.hostName(a.From), To: rs.hostName(a.To), ExpiresMs: a.Lease.Milliseconds()}
	entries, _ := rs.named(a.Volumes()) // a volume whose name is not known here yet is left out
	for _, e := range entries {
		out.Volumes = append(out.Volumes, e.Name)
	}
	return out
}

// checkNotAnnounced refuses a change that has to wait until an announced move has ended. Errors: ErrBusy.
func (st *state) checkNotAnnounced(e entry) error {
	if e.Phase != meta.PhaseMoving {
		return nil
	}
	if a, ok := st.announcements().Of(e.ID); ok {
		return st.errAnnounced(e.Name, a)
	}
	return nil
}

func (st *state) errAnnounced(name string, a replica.Announcement) error {
	return scstore.Hint(fmt.Errorf("a move of %q to host %s is announced: %w", name, st.hostName(a.To), scstore.ErrBusy),
		"wait until the guest has migrated; if none is migrating, run scstore volume move --cancel %s", shell.Operand(name))
}
