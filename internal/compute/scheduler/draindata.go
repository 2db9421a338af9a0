package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster/placement"
	"scstore/internal/compute/dependents"
	"scstore/vmm/schedule"
)

// sizeOf returns the present data of a volume at this host, and those of its snapshots and restore points. What cannot be
// counted is 0; the host that gets it checks its space anyway.
func (d *drain) sizeOf(ctx context.Context, x dependents.Dependent) (live, older int64) {
	live, _ = d.DataBytes(x.Volume)
	if !d.mark.Noticed { // with a provider's notice there is no time to count
		older, _ = d.OlderBytes(ctx, x.Volume, x.Group)
	}
	return live, older
}

// foresee returns why a volume or a copy would stay, after those that are planned.
func (d *drain) foresee(ctx context.Context, x dependents.Dependent, planned map[meta.HostID]int64) error {
	if err := d.CheckLeaving(x.Volume); err != nil {
		return err
	}
	live, older := d.sizeOf(ctx, x)
	_, err := d.haven(ctx, x, live+older, planned)
	return err
}

// checkDisks returns why lack of space keeps a disk of a VM at this host.
func (d *drain) checkDisks(name string) (err error) {
	if vm, _, exists := d.Placer.VM(name); exists {
		for _, id := range vm.Volumes() {
			err = errors.Join(err, d.CheckLeaving(id))
		}
	}
	return err
}

// haven returns the host that takes a volume of this host, or a copy that only this host has. For the latter that is
// the owner if it stays: it needs the data anyway. planned has the bytes that hosts get besides, and haven adds to it.
func (d *drain) haven(ctx context.Context, x dependents.Dependent, bytes int64, planned map[meta.HostID]int64, except ...meta.HostID) (meta.HostID, error) {
	q := placement.Query{Machine: x.Name, Purpose: schedule.Evacuate, From: d.report.Host, Volume: x.Volume, Group: x.Group,
		Planned: planned}
	var record meta.Record
	_ = d.Log.View(x.Group, func(s *meta.State) { record, _ = s.Get(x.Volume) }) // the log only fails when the host ends
	if x.Kind == api.DependsCopy {
		q.Copy, q.Prefer = true, d.hosts().Name(record.Holder)
	}
	q.DataBytes = bytes
	c, err := d.Placer.Place(ctx, q)
	if err == nil {
		c.Hosts = slices.DeleteFunc(c.Hosts, func(h schedule.Candidate) bool { return slices.Contains(except, c.Disks[h.Host]) })
		err = c.Err()
	}
	if err != nil {
		return "", err
	}
	if !c.HasCopy(0) {
		planned[c.Disk(0)] += q.DataBytes
	}
	return c.Disk(0), nil
}

// errStaysForUsers is no failed attempt: the drain asks again in its next round.
var errStaysForUsers = errors.New("the volume stays for a reader at its destination")

// moveData hands a volume over, or has another host fetch a copy. It reports whether that has worked.
func (d *drain) moveData(ctx context.Context, list []dependents.Dependent, x dependents.Dependent) bool {
	if x.Kind == api.DependsVolume && x.Name == x.Volume.String() { // it is being created, or is a remainder that the cleaner removes
		return false
	}
	err := d.moveToHaven(retry.Begin(ctx, 0, nil), list, x)
	if errors.Is(err, errStaysForUsers) {
		return false
	}
	d.tried(keyOf(x), err)
	if err != nil {
		d.Logger.Warn("data stay at this host", "volume", x.Name, "err", err)
	}
	return err == nil
}

// moveToHaven tries the next host if one has no space after all, because the moves of a round choose at the same time.
func (d *drain) moveToHaven(ctx context.Context, list []dependents.Dependent, x dependents.Dependent) error {
	var full []meta.HostID
	var refusal error
	live, older := d.sizeOf(ctx, x)
	for {
		to, err := d.haven(ctx, x, live+older, map[meta.HostID]int64{}, full...)
		if errors.Is(err, scstore.ErrNoSpace) { // the present content alone may fit, and the destination checks exactly
			to, err = d.haven(ctx, x, 0, map[meta.HostID]int64{}, full...)
		}
		if err != nil {
			return cmp.Or(refusal, err)
		}
		if d.staysForUsers(list, x, to) {
			return errStaysForUsers
		}
		if x.Kind == api.DependsCopy {
			refusal = d.copyTo(ctx, to, x)
		} else {
			refusal = d.handOver(ctx, to, x)
		}
		if !errors.Is(refusal, scstore.ErrNoSpace) {
			return refusal
		}
		full = append(full, to)
	}
}

// handOver moves a volume, and reports whom that has interrupted.
func (d *drain) handOver(ctx context.Context, to meta.HostID, x dependents.Dependent) error {
	r, err := d.Service.Move(ctx, x.Name, api.Move{To: d.hosts().Place(to)}, nil)
	if r.Interrupted != "" {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.report.Interrupted = append(d.report.Interrupted, fmt.Sprintf("%s, on volume %q", r.Interrupted, x.Name))
	}
	return err
}

// copyTo has a host fetch a volume. One of an earlier release only does that for a placement.
func (d *drain) copyTo(ctx context.Context, to meta.HostID, x dependents.Dependent) error {
	there, err := d.Hosts.Client(ctx, to)
	if err == nil {
		err = there.Acquire(ctx, x.Volume, nil)
	}
	if errors.Is(err, scstore.ErrNotFound) && d.placeAlso(ctx, x.Name, d.hosts()[to].Site) == nil {
		return nil
	}
	return err
}
