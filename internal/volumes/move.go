package volumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/asker"
	"scstore/internal/cluster"
	"scstore/internal/job"
	"scstore/internal/peers"
	"scstore/internal/replica"
	"scstore/internal/shell"
	"scstore/vmm"
)

// Mover gives volumes to other hosts, with their owners or without them.
type Mover struct {
	*state
	names   *Names
	owners  *Owners
	locator *locator
	sizes   *sizes
	uses    *uses
}

// Move hands a volume over to another host.
func (m *Mover) Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	return atOwner(ctx, m.owners, name, func(owner peers.Host) (api.MoveReport, error) {
		return owner.Move(ctx, name, req, progress)
	}, func(ctx context.Context) (out api.MoveReport, err error) {
		var p place
		if ctx, err = m.names.Ready(ctx, name); err == nil {
			p, err = m.names.findVolume(ctx, name)
		}
		if err == nil {
			err = m.owners.mustOwn(p)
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
	if f.tenure.Holder == "" {
		return api.MoveReport{}, scstore.Hint(fmt.Errorf("it has no owner: %w", scstore.ErrBusy), "complete the promote that was started: scstore volume promote --to SITE %s", shell.Operand(p.Name))
	}
	f.silent = m.Hosts.Silent()
	to, err := m.target(ctx, req.To, hosts, &f)
	if err != nil {
		return api.MoveReport{}, err
	}
	if to == f.tenure.Holder {
		return api.MoveReport{}, scstore.Hint(fmt.Errorf("host %s owns it already: %w", m.Log.HostName(to), scstore.ErrExists), "name another site or host")
	}
	if err := m.checkStopped(p); err != nil {
		return api.MoveReport{}, err
	}
	if progress == nil {
		progress = func(int64, int64) {}
	}
	job.EnterPhase(ctx, "data")
	r, err := m.Replicas.Move(ctx, p.ID, to, replica.MoveOptions{WaitComplete: req.WaitComplete, Ready: func(context.Context) error {
		job.EnterPhase(ctx, "hand-off")
		return m.checkStopped(p) // from the intent on, it cannot start any more
	}}, progress)
	if err != nil {
		return api.MoveReport{}, err
	}
	m.Logger.Info("volume moved", "volume", p.Name, "to", hosts.Name(to), "pause", r.Pause, "missing_bytes", r.MissingBytes)
	out := api.MoveReport{
		Volume: p.Name, From: hosts.Name(r.From), To: hosts.Name(r.To), Position: r.Position, Fence: r.Fence,
		PauseMs: api.Milliseconds(r.Pause), RTTMs: api.Milliseconds(r.RTT), TotalMs: api.Milliseconds(r.Total), MissingBytes: r.MissingBytes,
	}
	if r.MissingBytes > 0 && m.onlyAt(p.entry, r) {
		out.OnlyAt = out.From
	}
	return out, nil
}

// checkStopped returns an error if a machine should run on a volume. The log refuses that too, unless the machine
// migrates: it cannot tell whose hand-off this is. Errors: ErrBusy.
func (m *Mover) checkStopped(p place) error {
	if vm, ok := m.Machines.MachineOf(p.ID, p.group); ok && vm.Wanted != meta.VMStopped {
		return scstore.Hint(fmt.Errorf("virtual machine %q runs on it: %w", vm.Name, scstore.ErrBusy), "move the machine: scstore vm migrate %s --to SITE", shell.Operand(vm.Name))
	}
	return nil
}

// onlyAt reports whether only the old owner has all of a volume that was moved.
func (m *Mover) onlyAt(e entry, r replica.MoveReport) (yes bool) {
	_ = m.Log.View(e.group, func(s *meta.State) { // a group that stands still ends the host
		yes = !slices.ContainsFunc(s.CompleteHolders(e.ID, r.Position), func(d meta.DiskID) bool { return d != r.From })
	})
	return yes
}

// target parses SITE or SITE/HOST. Of the hosts of a site that answer, it returns the one with the newest
// copy, or else the first one by name.
func (st *state) target(ctx context.Context, to string, hosts cluster.Hosts, f *facts) (meta.DiskID, error) {
	list, err := targets(to, hosts, f)
	if err != nil {
		return "", err
	}
	return st.Hosts.FirstAlive(ctx, list), nil
}

// targets returns the active hosts of SITE or SITE/HOST, the best first. Errors: ErrNotFound.
func targets(to string, hosts cluster.Hosts, f *facts) ([]meta.Host, error) {
	site, name, byHost := strings.Cut(to, "/")
	var list []meta.Host
	known := false
	for _, h := range hosts {
		if string(h.Site) != site || h.State == meta.HostRemoved {
			continue
		}
		known = true
		if byHost && h.Name != name || h.State != meta.HostActive || h.Witness {
			continue
		}
		worse := sort.Search(len(list), func(i int) bool { return better(f, h, list[i]) })
		list = slices.Insert(list, worse, h)
	}
	switch {
	case !known:
		return nil, scstore.Hint(fmt.Errorf("site %q has no host: %w", site, scstore.ErrNotFound), "list the hosts with scstore host ls, or add one with the token of scstore host token --site %s", shell.Quote(site))
	case len(list) == 0 && byHost:
		return nil, scstore.Hint(fmt.Errorf("site %q has no active host %q: %w", site, name, scstore.ErrNotFound), "list the hosts with scstore host ls")
	case len(list) == 0:
		return nil, scstore.Hint(fmt.Errorf("site %q has no active host: %w", site, scstore.ErrNotFound), "list the hosts with scstore host ls")
	}
	return list, nil
}

// better reports whether a is the better target.
func better(f *facts, a, b meta.Host) bool {
	at := func(h meta.Host) (newest scstore.Position) {
		for _, r := range f.replicas {
			if r.Disk == h.Disk {
				newest = r.Complete
			}
		}
		return newest
	}
	if f.silent[a.Disk] != f.silent[b.Disk] {
		return f.silent[b.Disk]
	}
	if c := at(a).Compare(at(b)); c != 0 {
		return c > 0
	}
	return a.Name < b.Name
}

// Promote makes another host the owner of a volume without the old owner.
func (m *Mover) Promote(ctx context.Context, name string, req api.Promote) (api.PromoteReport, error) {
	ctx, err := m.names.Ready(ctx, name)
	if err != nil {
		return api.PromoteReport{}, fmt.Errorf("promote %q: %w", name, err)
	}
	p, err := m.names.findVolume(ctx, name)
	if err != nil {
		return api.PromoteReport{}, err
	}
	out, err := m.promote(ctx, p, req)
	if err != nil {
		return api.PromoteReport{}, fmt.Errorf("promote %q: %w", name, err)
	}
	return out, nil
}

// promote makes another host the owner of a volume.
func (m *Mover) promote(ctx context.Context, p place, req api.Promote) (api.PromoteReport, error) {
	hosts, err := m.hostsByDisk()
	if err != nil {
		return api.PromoteReport{}, err
	}
	f, err := m.locator.facts(p.entry, false)
	if err != nil {
		return api.PromoteReport{}, err
	}
	var to meta.DiskID // the best host that answers
	if req.To != "" {
		f.silent = m.Hosts.Silent()
		f.silent[f.tenure.Holder] = true // also if it was lost a moment ago
		if to, err = m.target(ctx, req.To, hosts, &f); err != nil {
			return api.PromoteReport{}, err
		}
	}
	r, err := m.Replicas.Promote(ctx, p.ID, to, replica.PromoteOptions{DryRun: req.DryRun, LoseEverything: req.LoseEverything})
	if err != nil {
		if vm, ok := m.Machines.MachineOf(p.ID, p.group); ok && vmm.UsesDisks(&vm) && errors.Is(err, scstore.ErrBusy) { // its owner answers
			err = scstore.Hint(fmt.Errorf("%w; virtual machine %q uses it", err, vm.Name), "move the machine, which loses nothing: scstore vm migrate %s --to SITE", shell.Operand(vm.Name))
		}
		return api.PromoteReport{}, err
	}
	if !req.DryRun {
		soon, cancel := context.WithTimeout(ctx, currentTimeout)
		defer cancel()
		m.sizes.wentBack(soon, p)
	}
	return promoteReport(p.Name, r, hosts), nil
}

// promoteReport converts a report.
func promoteReport(name string, r replica.PromoteReport, hosts cluster.Hosts) api.PromoteReport {
	return api.PromoteReport{
		Volume: name, DryRun: r.DryRun, Owner: hosts.Name(r.Owner), To: hosts.Name(r.To),
		Position: r.Position, Head: r.Head, Fence: r.Fence,
		Epochs: r.Epochs, Bytes: r.Bytes, Extents: r.Extents, Seconds: r.Seconds, Unknown: r.Unknown, Anew: r.Anew, SizeBytes: r.SizeBytes,
		Reachable: hosts.Names(r.Reachable), Silent: hosts.Names(r.Silent),
	}
}

// Claim hands a file over to the host that asks, unless a program uses it here.
func (m *Mover) Claim(ctx context.Context, id scstore.VolumeID) error {
	to, _ := asker.Host(ctx)
	s := m.uses.slot(slotKey{id: id})
	s.mu.Lock() // prevents new uses meanwhile
	defer s.mu.Unlock()
	if !m.uses.unused(ctx, s) {
		return scstore.Hint(fmt.Errorf("the file is open there: %w", scstore.ErrBusy), "close it there, or move it: scstore volume move --to SITE NAME")
	}
	_, err := m.Replicas.Move(ctx, id, to.Disk(), replica.MoveOptions{}, nil)
	return err
}
