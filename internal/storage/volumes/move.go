package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/api/job"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/peers"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// Mover gives volumes to other hosts, with their owners or without them.
type Mover struct {
	*state
	names   *Names
	owners  *Owners
	locator *locator
	sizes   *sizes
	uses    *uses
	users   *Users
	files   *FileVolumes
}

// Move hands a volume over to another host.
func (m *Mover) Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	return atOwner(ctx, m.owners, name, func(owner peers.Host) (api.MoveReport, error) {
		if req.IfUnused { // release 0.1 would ignore it
			return withCurrentRelease(owner, func(c *api.Client) (api.MoveReport, error) { return c.Move(ctx, name, req, progress) })
		}
		return owner.Move(ctx, name, req, progress)
	}, func(ctx context.Context) (out api.MoveReport, err error) {
		var p place
		if ctx, err = m.names.Ready(ctx, name); err == nil {
			p, err = m.names.findVolume(ctx, name)
		}
		if err == nil {
			err = m.owners.mustStay(p)
		}
		if err == nil {
			out, err = m.move(ctx, p, req, progress)
		}
		if err != nil {
			err = fmt.Errorf("move %q: %w", name, err)
		}
		return out, err
	})
}

// CheckUnused returns an error unless the owner of a volume says that no program can write it, which a move with IfUnused requires.
// Errors: ErrBusy; those of the owner.
func (m *Mover) CheckUnused(ctx context.Context, name string) error {
	ctx, err := m.names.Ready(ctx, name)
	if err != nil {
		return err
	}
	p, err := m.names.findVolume(ctx, name)
	if err != nil {
		return err
	}
	return m.users.checkNoWriter(ctx, p.Holder, p, nil)
}

// move hands over a volume that this host owns.
func (m *Mover) move(ctx context.Context, p place, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	hosts, err := m.hostsByDisk()
	if err != nil {
		return api.MoveReport{}, err
	}
	f, err := m.locator.facts(p.entry, false)
	if err != nil {
		return api.MoveReport{}, err
	}
	to, err := m.destination(ctx, []place{p}, req.To)
	if err != nil {
		return api.MoveReport{}, err
	}
	if req.IfUnused {
		s := m.uses.slot(p.key())
		s.mu.Lock() // prevents new uses meanwhile
		defer s.mu.Unlock()
	}
	interrupted, err := m.checkUsers(ctx, p, req, m.Here, to)
	if err != nil {
		return api.MoveReport{}, err
	}
	job.EnterPhase(ctx, "data")
	r, err := m.Replicas.Move(ctx, p.ID, to, replica.MoveOptions{WaitComplete: req.WaitComplete, Ready: func(handOff context.Context) error {
		if err := m.Placer.Confirm(handOff, to); err != nil {
			return err
		}
		// A user may have come since the first check. From the intent on, no VM can start any more.
		late, err := m.checkUsers(handOff, p, req, m.Here)
		if err == nil {
			interrupted = append(interrupted, late...)
			job.EnterPhase(ctx, "hand-off")
		}
		return err
	}}, orSilent(progress))
	if err != nil {
		return api.MoveReport{}, err
	}
	m.Logger.Info("volume moved", "volume", p.Name, "volume_id", p.ID, "to", hosts.Name(to), "pause", r.Pause, "missing_bytes", r.MissingBytes)
	m.Protection.Planner.KeepFormer(ctx, p.ID, p.group, m.Here)
	if f.policy.Waits() || replica.IsRelayed(m.Replicas, p.ID) {
		if err := m.Replicas.AwaitArrival(ctx, p.ID); err != nil {
			return api.MoveReport{}, err
		}
		r.MissingBytes = 0
	}
	out := api.MoveReport{
		Volume: p.Name, From: hosts.Name(r.From), To: hosts.Name(r.To), Position: r.Position, Fence: r.Fence,
		PauseMs: api.Milliseconds(r.Pause), RTTMs: api.Milliseconds(r.RTT), TotalMs: api.Milliseconds(r.Total), MissingBytes: r.MissingBytes,
		Unconfirmed: !r.Confirmed, Interrupted: api.NameUsers(interrupted),
	}
	if (r.MissingBytes > 0 || !r.Confirmed) && m.onlyAt(p.entry, r) {
		out.OnlyAt = out.From
	}
	return out, nil
}

// checkUsers returns the users at some hosts whose connections a move would end. Errors: ErrBusy.
func (m *Mover) checkUsers(ctx context.Context, p place, req api.Move, hosts ...meta.HostID) ([]api.VolumeUser, error) {
	if req.IfUnused {
		if err := m.users.refusal(ctx, m.users.underSlot(p, users.Start)); err != nil {
			return nil, err
		}
	}
	here := m.hostName(m.Here)
	awaitsIt := func(u api.VolumeUser) bool { return u.Host != here && u.State == users.Starting }
	interrupted, err := m.users.check(ctx, intent{of: p, hosts: hosts, change: users.Move, ignores: awaitsIt})
	return interrupted.users, err
}

// destination returns the host at a place that can take all of some volumes, which have one owner.
func (m *Mover) destination(ctx context.Context, volumes []place, to string) (meta.HostID, error) {
	hosts, err := m.hostsByDisk()
	if err != nil {
		return "", err
	}
	first := volumes[0]
	if first.Holder == "" {
		return "", scstore.Hint(fmt.Errorf("it has no owner: %w", scstore.ErrBusy), "complete the promote that was started: scstore volume promote --to SITE %s", shell.Operand(first.Name))
	}
	if isAt(hosts.Place(first.Holder), to) {
		return "", scstore.Hint(fmt.Errorf("host %s owns it already: %w", hosts.Name(first.Holder), scstore.ErrExists), "choose another site or host")
	}
	q := HostQuery{Name: first.Name, Volume: first.ID, Group: first.group, To: to}
	deadline := time.Now().Add(walkBudget)
	for _, p := range volumes {
		if err := m.users.refusal(ctx, intent{of: p, hosts: []meta.HostID{}, change: users.Move}); err != nil { // only its VM
			return "", err
		}
		if bytes := m.sizes.dataBytes(p.ID, deadline); bytes != nil {
			q.DataBytes += *bytes
		}
	}
	host, err := m.target(ctx, q)
	if errors.Is(err, scstore.ErrNoSpace) && q.DataBytes > 0 { // both figures are estimates, and the destination checks exactly
		q.DataBytes = 0
		host, err = m.target(ctx, q)
	}
	for _, p := range volumes[1:] {
		if err == nil {
			err = m.Placer.Allows(host, p.ID)
		}
	}
	return host, err
}

// isAt reports whether a host, written as SITE/HOST, is the one that a place names, or is at that site.
func isAt(host, place string) bool { return host == place || strings.HasPrefix(host, place+"/") }

// onlyAt reports whether only the old owner has all of a volume that was moved.
func (m *Mover) onlyAt(e entry, r replica.MoveReport) (yes bool) {
	_ = m.Log.View(e.group, func(s *meta.State) { // a group that stands still ends the host
		yes = !slices.ContainsFunc(s.CompleteHolders(e.ID, r.Position), func(d meta.HostID) bool { return d != r.From })
	})
	return yes
}

// target returns the best host at the place that a query names. Errors: those of Placer.Destination.
func (st *state) target(ctx context.Context, q HostQuery) (meta.HostID, error) {
	if q.To == "" {
		return "", scstore.Hint(fmt.Errorf("no site or host: %w", scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	return st.Placer.Destination(ctx, q)
}

// Claim hands a file over to the host that asks, unless a program uses it here.
func (m *Mover) Claim(ctx context.Context, id scstore.VolumeID) error {
	to, _ := caller.Host(ctx)
	if err := m.Placer.Allows(to.Disk(), id); err != nil {
		return err
	}
	s := m.uses.slot(slotKey{id: id})
	s.mu.Lock() // prevents new uses meanwhile
	defer s.mu.Unlock()
	p, err := m.names.records.byID(id)
	if err != nil {
		return err
	}
	if err := m.users.refusal(ctx, m.users.underSlot(p, users.Claim)); err != nil {
		return err
	}
	if _, err := m.Replicas.Move(ctx, id, to.Disk(), replica.MoveOptions{}, nil); err != nil {
		return err
	}
	if inode, err := m.Tree.Inode(id); err == nil && inode.Group != 0 {
		m.Protection.Planner.KeepFormer(ctx, id, inode.Group, m.Here)
	}
	return nil
}
