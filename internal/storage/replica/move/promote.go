package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/order"
	"scstore/internal/base/retry"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/message"
	"scstore/propagate/quicnet"
)

const (
	// promotePatience limits the wait for the replies of hosts.
	promotePatience = 3 * time.Second
	// reportPatience limits the wait until the log has the reports of the hosts that replied.
	reportPatience = 10 * time.Second
)

// PromoteOptions configures a promote.
type PromoteOptions struct {
	DryRun         bool // ask the hosts, and change nothing
	LoseEverything bool // if no reachable host has a copy, begin again: empty, or as the base

	// Lost are hosts that the caller has just found silent. They are not asked unless their packets arrive again, so that each of many
	// promotes does not wait for them anew.
	Lost []meta.DiskID
}

// PromoteReport describes the result of a promote, or the expected one of a dry run.
type PromoteReport struct {
	DryRun    bool
	Owner, To meta.DiskID      // the old owner, if it is known, and the new one
	Position  scstore.Position // from which the history continues
	Head      scstore.Position // the newest committed one
	Fence     scstore.Fence    // the new one; in a dry run, the one that would be revoked
	Complete  bool             // To has all blocks of Position; else it fetches the missing ones
	Epochs    uint64           // committed epochs that are lost
	Bytes     *int64           // in these epochs; nil if no reachable host knows
	Extents   *uint64          // in these epochs; nil if no reachable host knows
	Seconds   *float64         // between the commits of Position and Head; nil if this host did not apply both
	Reachable []meta.DiskID    // hosts that replied, this one included
	Silent    []meta.DiskID    // hosts that did not
	Unknown   string           // describes losses that no reachable host can know
	Anew      bool             // the volume begins again, empty or as its base: all writes are lost
	SizeBytes int64            // of the volume

	// SilentMembers are the hosts of the in-sync set, if none of them has replied. They may have flushed writes that are left out.
	SilentMembers []meta.DiskID

	// InSync says that a member of the in-sync set has replied.
	InSync bool
	// Unconfirmed says that To is the owner, but has not reported in time that it serves the volume.
	Unconfirmed bool
}

// promotion is a promote that this host carries out.
type promotion struct {
	m        *Mover
	id       scstore.VolumeID
	group    meta.GroupID
	o        PromoteOptions
	size     int64
	owner    meta.DiskID
	fence    scstore.Fence // the owner's, which is revoked
	begun    bool          // it is revoked already
	gone     bool          // the owner was removed from the cluster
	stuck    bool          // the owner lacks blocks that no host has any more
	others   []meta.DiskID // the hosts to ask, without this one
	unplaced bool          // no copy follows the owner
	// recovered says that the owner has committed nothing since a recovery of the cluster.
	recovered bool
	// lenders has an entry for each position that the owner has yet to fetch: the hosts that have it.
	lenders [][]meta.DiskID

	// chosen is the committed position from which the history continues, and adopted the disk whose later writes it keeps, if any.
	chosen  core.Choice
	adopted meta.DiskID
	view    core.View                        // as of that choice
	tails   map[meta.DiskID]scstore.Position // of the hosts that replied
	settled bool                             // the log has the reports of all hosts that replied

	mu      sync.Mutex
	answers map[meta.DiskID]message.Holds
}

// Promote gives a volume to another host without the help of its owner. If to is empty, it selects
// the host. The history continues from the newest position that a reachable host has completely.
// The committed epochs after it leave the history, and the report counts them. When the old owner
// returns, it keeps its later writes as a branch.
//
// Promote asks the hosts for their positions twice. The first time it changes nothing, and ends if
// no host has a usable position. The second time follows after the fence was revoked, when no host
// accepts data under it any more. So the second replies are final. Promote returns when the new
// owner serves the volume, or has not confirmed that for confirmPatience.
//
// An interrupted promote can be repeated from any host. Errors: ErrBusy if the owner replies;
// ErrNotFound; ErrInvalid; ErrNoMajority; ErrUnreachable if no reachable host has a copy;
// ErrIndeterminate if it has to be repeated.
func (m *Mover) Promote(ctx context.Context, id scstore.VolumeID, to meta.DiskID, o PromoteOptions) (PromoteReport, error) {
	return m.newPromotion(id, o).run(retry.Ensure(ctx), to)
}

func (m *Mover) newPromotion(id scstore.VolumeID, o PromoteOptions) *promotion {
	return &promotion{m: m, id: id, o: o, answers: map[meta.DiskID]message.Holds{}}
}

func (p *promotion) run(ctx context.Context, to meta.DiskID) (PromoteReport, error) {
	report := PromoteReport{DryRun: p.o.DryRun}
	if err := p.read(ctx); err != nil {
		return report, err
	}
	if err := p.checkTarget(to); err != nil {
		return report, err
	}
	report.Owner, report.SizeBytes = p.owner, p.size
	if err := p.tryOwner(ctx); err != nil {
		return report, err
	}
	if err := p.assess(ctx, to, 0, &report); err != nil {
		return report, err
	}
	report.Fence = p.fence
	if p.o.DryRun {
		return report, nil
	}
	if !p.begun {
		if err := p.propose(ctx, meta.Revoke{ID: p.id, Fence: p.fence}); err != nil {
			return report, fmt.Errorf("revoke fence %d: %w", p.fence, err)
		}
		p.begun = true
		p.m.o.Logger.Warn("the right to write was revoked", "volume", p.id, "fence", uint64(p.fence), "owner", p.owner)
	}
	if err := p.reassess(ctx, to, &report); err != nil {
		return report, err
	}
	report.Fence = p.fence + 1
	promote := meta.Promote{ID: p.id, Fence: report.Fence, Position: p.chosen.At, Holder: report.To, Loss: report.loss()}
	var op meta.Op = promote
	if p.adopted != "" {
		op = meta.Adopt{Promote: promote, From: p.adopted, Members: core.AnsweringMembers(&p.view, p.tails)}
	}
	if err := p.propose(ctx, op); err != nil {
		return report, scstore.Hint(fmt.Errorf("the old owner is fenced, but the volume has no new owner yet: %w", err), "run scstore volume promote again")
	}
	p.m.o.Logger.Warn("volume promoted", "volume", p.id, "to", report.To, "position", report.Position.String(), "lost_epochs", report.Epochs,
		"from", p.owner, "silent_hosts", report.Silent, "reason", "a user has asked for it")
	_, confirmed := p.m.awaitOwner(ctx, report.To, p.id, p.fence)
	report.Unconfirmed = !confirmed
	return report, nil
}

// assess asks the hosts for their positions, and selects the one from which the history continues.
// If revoked is not zero, each host first waits until it has applied the revocation of that fence.
func (p *promotion) assess(ctx context.Context, to meta.DiskID, revoked scstore.Fence, report *PromoteReport) error {
	if err := p.ask(ctx, revoked); err != nil {
		return err
	}
	return p.choose(ctx, to, report)
}

// reassess follows the revocation. It does not settle for less than the first replies have shown, because the user may have relied on
// those.
func (p *promotion) reassess(ctx context.Context, to meta.DiskID, report *PromoteReport) error {
	sources := p.sources()
	if err := p.ask(ctx, p.fence); err != nil {
		return err
	}
	replies := func(disk meta.DiskID) bool {
		_, ok := p.answers[disk]
		return ok
	}
	if len(sources) > 0 && !slices.ContainsFunc(sources, replies) {
		err := fmt.Errorf("the old owner is fenced, but host %s, which has the newest data, has not confirmed that, "+
			"so the volume has no new owner yet: %w", p.m.o.HostName(sources[0]), scstore.ErrUnreachable)
		return scstore.Hint(err, "check that host's links to the voters, or stop it to go on without its data; then promote again")
	}
	return p.choose(ctx, to, report)
}

// sources returns the hosts of which any one has all that the present choice keeps.
func (p *promotion) sources() []meta.DiskID {
	switch members := core.AnsweringMembers(&p.view, p.tails); {
	case len(members) > 0:
		return members
	case p.adopted != "":
		return []meta.DiskID{p.adopted}
	case p.chosen.At != scstore.Position{}:
		return p.chosen.Disks
	}
	return nil
}

// read finds the owner, with a linearizable read.
func (p *promotion) read(ctx context.Context) error {
	for _, g := range p.likelyGroupsFirst() {
		var v core.View
		if err := p.m.o.Log.Read(ctx, g, func(st *meta.State) { v = core.ViewOf(st, p.m.o.Self, p.id) }); err != nil {
			return err
		}
		if v.Live {
			return p.learn(&v)
		}
	}
	return scstore.ErrNotFound
}

// likelyGroupsFirst returns the groups, beginning with the one that has the volume as far as this host knows. Each read of another one
// would cost a round trip.
func (p *promotion) likelyGroupsFirst() []meta.GroupID {
	groups := slices.Clone(p.m.o.Groups)
	for i, g := range groups {
		known := false
		if p.m.o.Log.View(g, func(st *meta.State) { _, known = st.Get(p.id) }) == nil && known {
			groups[0], groups[i] = g, groups[0]
			break
		}
	}
	return groups
}

// isLost reports whether a host is known not to answer.
func (p *promotion) isLost(d meta.DiskID) bool {
	return slices.Contains(p.o.Lost, d) && !p.m.o.Hears(d)
}

// learn takes the owner and the hosts to ask from the record.
func (p *promotion) learn(v *core.View) error {
	var known []meta.DiskID
	for _, r := range v.Replicas {
		known = append(known, r.Disk)
	}
	rec, now := v.Record, v.Tenure
	p.group, p.owner, p.fence, p.stuck = v.Group, now.Holder, now.Fence, stranded(v)
	p.size, p.unplaced = rec.SizeBytes, v.Placement.Mode == 0
	for _, at := range v.Tethers {
		p.lenders = append(p.lenders, v.CompleteHolders(at))
	}
	switch {
	case rec.Kind != meta.KindVolume:
		return fmt.Errorf("a %s: %w", rec.Kind, scstore.ErrReadOnly)
	case now.Fence == 0:
		return scstore.Hint(fmt.Errorf("it was never written: %w", scstore.ErrInvalid), "create the volume again on the host that needs it")
	case now.Phase == meta.PhaseRevoked:
		p.begun, p.fence = true, now.Fence-1
		for _, f := range v.Forks {
			if f.Fence == p.fence {
				p.owner = f.Owner
			}
		}
	}
	p.others, p.recovered = p.hosts(known), meta.Reincarnated(p.fence-1, p.fence) && meta.Reincarnated(rec.Head.Fence, p.fence)
	return nil
}

// stranded reports whether the owner waits for blocks that no host has any more. Then only a
// promote to an older position helps.
func stranded(v *core.View) bool {
	return !v.Restoring && slices.ContainsFunc(v.Tethers, func(at scstore.Position) bool { return len(v.CompleteHolders(at)) == 0 })
}

// hosts returns the hosts to ask: all active ones and those with a copy, without this one. It
// leaves out the owner, which tryOwner asks, unless the fence is revoked or the owner is stranded.
func (p *promotion) hosts(known []meta.DiskID) []meta.DiskID {
	var removed []meta.DiskID
	if err := p.m.o.Log.View(meta.GroupNamespace, func(st *meta.State) {
		for _, h := range st.Hosts() {
			switch {
			case h.State == meta.HostRemoved || h.Witness:
				removed = append(removed, h.Disk)
			case h.State == meta.HostActive:
				known = append(known, h.Disk)
			}
		}
	}); err != nil {
		p.m.o.Logger.Debug("promote: the hosts are not known here", "err", err)
	}
	slices.Sort(known)
	return slices.DeleteFunc(slices.Compact(known), func(d meta.DiskID) bool {
		return d == p.m.o.Self.Disk || slices.Contains(removed, d) || d == p.owner && !p.begun && !p.stuck
	})
}

// checkTarget returns an error if a host can't be the new owner.
func (p *promotion) checkTarget(to meta.DiskID) error {
	switch {
	case to == "" || to == p.m.o.Self.Disk || slices.Contains(p.others, to):
		return nil
	case to == p.owner:
		return scstore.Hint(fmt.Errorf("host %s is the current owner: %w", p.m.o.HostName(to), scstore.ErrInvalid), "choose another host, or leave the choice to scstore")
	}
	return fmt.Errorf("host %s: %w", p.m.o.HostName(to), scstore.ErrNotFound)
}

// tryOwner asks the owner whether it is there. If so, the promote ends. Errors: ErrBusy.
func (p *promotion) tryOwner(ctx context.Context) error {
	if p.begun || p.stuck || p.isLost(p.owner) {
		return nil
	}
	var err error
	if p.owner != p.m.o.Self.Disk {
		_, err = p.m.Alive(ctx, p.owner, p.id)
	} else {
		err = p.m.o.Doubt(p.id)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, scstore.ErrCorrupt) { // the volume is in doubt there, and not served (package replica, doubt.go)
		if p.owner != p.m.o.Self.Disk {
			p.others = append(p.others, p.owner)
		}
		return nil
	}
	if err == nil && p.lendersGone(ctx) {
		if p.stuck = true; p.owner != p.m.o.Self.Disk {
			p.others = append(p.others, p.owner)
		}
		return nil
	}
	p.gone = quicnet.OutcomeOf(err) == quicnet.OutcomeRemoved
	return mayTake(p.m.o.HostName(p.owner), err)
}

// lendersGone reports whether the owner lacks data of a hand-off, and none of the hosts that have them answers.
func (p *promotion) lendersGone(ctx context.Context) bool {
	answers := func(d meta.DiskID) bool {
		if d == p.m.o.Self.Disk {
			return true
		}
		_, err := p.m.Alive(ctx, d, p.id)
		return mayTake("", err) != nil
	}
	return slices.ContainsFunc(p.lenders, func(holders []meta.DiskID) bool { return !slices.ContainsFunc(holders, answers) })
}

// mayTake returns an error if a volume must not be taken from its owner. err is the result of a
// request to the owner. Errors: ErrBusy.
func mayTake(owner string, err error) error {
	switch quicnet.OutcomeOf(err) {
	case quicnet.OutcomeGone, quicnet.OutcomeRemoved, quicnet.OutcomeUndecided:
		return nil
	case quicnet.OutcomeAnswered:
		return scstore.Hint(fmt.Errorf("its owner, host %s, answers: %w", owner, scstore.ErrBusy), "use scstore volume move instead, which loses no writes")
	case quicnet.OutcomeRefused:
		return scstore.Hint(fmt.Errorf("its owner, host %s, is reachable but refused the request: %v: %w", owner, err, scstore.ErrBusy), "use scstore volume move instead, which loses no writes")
	case quicnet.OutcomeBusy:
	}
	return scstore.Hint(fmt.Errorf("its owner, host %s, cannot be asked now: %v: %w", owner, err, scstore.ErrBusy), "try again in a moment")
}

// propose proposes an entry, and repeats that as long as it is safe.
func (p *promotion) propose(ctx context.Context, op meta.Op) error {
	var result meta.Result
	again := func(err error) bool { return result.Code == 0 && retry.Repeatable(err) }
	return retry.Do(ctx, retry.Leader(uint64(p.group)), again, func(ctx context.Context) (err error) {
		result, err = p.m.o.Log.Propose(ctx, p.group, op)
		return err
	})
}

// ask asks all hosts, this one included, for their positions, and waits up to promotePatience. If
// revoked is not zero, a host that replies refuses data under that fence from then on. Hosts that
// did not reply the first time are not asked again.
func (p *promotion) ask(ctx context.Context, revoked scstore.Fence) error {
	q := message.HoldsAsk{Volume: p.id, Group: p.group, Fence: revoked}
	m, err := p.m.o.Holds(ctx, q)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(p.others), func(d meta.DiskID) bool {
		_, hasAnswered := p.answers[d]
		return len(p.answers) > 0 && !hasAnswered || p.isLost(d)
	})
	p.answers = map[meta.DiskID]message.Holds{p.m.o.Self.Disk: m}
	ctx, cancel := context.WithTimeout(ctx, promotePatience)
	defer cancel()
	var wg sync.WaitGroup
	for _, disk := range others {
		wg.Go(func() {
			b, err := p.m.o.Net.Request(ctx, disk, quicnet.ClassRaft, quicnet.KindHolds, q.AppendTo(nil))
			var m message.Holds
			if err == nil {
				m, err = message.ParseHolds(b)
			}
			if err != nil {
				p.m.o.Logger.Debug("promote: a host does not say what it holds", "volume", p.id, "host", disk, "err", err)
				return
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.answers[disk] = m
		})
	}
	wg.Wait()
	return nil
}

// choose selects the newest position that a reachable host has completely, and the new owner. It
// first waits until the log has the reports of these hosts.
func (p *promotion) choose(ctx context.Context, to meta.DiskID, report *PromoteReport) error {
	p.sort(report)
	if to != "" && !slices.Contains(report.Reachable, to) {
		return scstore.Hint(fmt.Errorf("host %s does not answer: %w", p.m.o.HostName(to), scstore.ErrUnreachable), "choose another host, or leave the choice to scstore")
	}
	var told []scstore.Position
	p.tails = map[meta.DiskID]scstore.Position{}
	for disk, m := range p.answers {
		told, p.tails[disk] = append(told, m.Complete...), m.Tail
	}
	var c core.Choice
	var err error
	settled := func() bool {
		err = p.m.o.Log.View(p.group, func(st *meta.State) {
			c, p.view = core.Choose(st, p.id, report.Reachable, told), core.ViewOf(st, p.m.o.Self, p.id)
		})
		return err != nil || c.Settled()
	}
	if p.settled = retry.Until(ctx, reportPatience, settled); !p.settled && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err == nil {
		err = p.mayGoOn(c)
	}
	if err != nil {
		return err
	}
	report.To, report.Position, report.Head = to, c.At, c.Record.Head
	report.Anew = c.At == scstore.Position{}
	members := core.AnsweringMembers(&p.view, p.tails)
	if report.InSync = len(members) > 0; to == "" {
		report.To = slices.MinFunc(c.Disks, func(a, b meta.DiskID) int {
			inSyncFirst := order.TrueFirst(slices.Contains(members, a), slices.Contains(members, b))
			return cmp.Or(inSyncFirst, order.TrueFirst(a == p.m.o.Self.Disk, b == p.m.o.Self.Disk))
		})
	}
	report.Complete = slices.Contains(c.Disks, report.To)
	p.lossOf(report)
	p.chosen = c
	p.adopt(report, to != "")
	p.noteSilentMembers(report)
	return nil
}

// noteSilentMembers says so if flushed writes may be left out. The log does not know those, so no count of epochs shows them.
func (p *promotion) noteSilentMembers(report *PromoteReport) {
	report.SilentMembers = nil
	if len(core.AnsweringMembers(&p.view, p.tails)) > 0 || slices.Contains(report.Reachable, p.owner) {
		return
	}
	for _, r := range p.view.Replicas {
		if r.Synced {
			report.SilentMembers = append(report.SilentMembers, r.Disk)
		}
	}
	if len(report.SilentMembers) > 0 && !p.recovered {
		report.Unknown += ", also if it was flushed"
	}
}

// adopt decides whose writes after the chosen position the history keeps. Unless the new owner is fixed, that host becomes it.
func (p *promotion) adopt(report *PromoteReport, fixed bool) {
	report.Position = p.chosen.At
	if p.adopted = core.Adoption(&p.view, p.chosen, p.tails, report.To); p.adopted == "" {
		return
	}
	if !fixed {
		report.To = p.adopted
	}
	report.Position, report.Complete = meta.AdoptedPosition(p.fence+1, p.chosen.At), report.To == p.adopted
}

// sort enters the reachable and the silent hosts in the report.
func (p *promotion) sort(report *PromoteReport) {
	report.Reachable = slices.Sorted(maps.Keys(p.answers))
	report.Silent = nil
	for _, disk := range p.others {
		if _, ok := p.answers[disk]; !ok {
			report.Silent = append(report.Silent, disk)
		}
	}
	if p.owner != "" && p.owner != p.m.o.Self.Disk && !slices.Contains(p.others, p.owner) {
		report.Silent = append(report.Silent, p.owner)
	}
}

// mayGoOn returns an error if no position is usable, or if all writes would be lost and the user
// did not allow that.
func (p *promotion) mayGoOn(c core.Choice) error {
	over := p.begun && (c.Record.Holder != "" || c.Record.Fence != p.fence+1) // another promote has ended this one
	switch {
	case over && !p.o.DryRun:
		return scstore.Hint(fmt.Errorf("it was promoted meanwhile: %w", scstore.ErrBusy), "find the new owner with scstore volume info")
	case c.At != (scstore.Position{}):
		return nil
	case c.Told != (scstore.Position{}):
		return scstore.Hint(fmt.Errorf("a host has a copy that the cluster has not recorded yet: %w", scstore.ErrBusy), "try again in a moment")
	case len(c.Disks) == 0:
		return scstore.Hint(fmt.Errorf("no host that answers has a complete copy, nor its base: %w", scstore.ErrUnreachable),
			"start a host that has a copy (see scstore volume info); if all such hosts were removed, remove the volume with scstore volume rm, or its VM with scstore vm rm")
	case p.o.LoseEverything || p.o.DryRun:
		return nil
	}
	hint := "restore a backup, or discard everything that was written: scstore volume promote NAME --to SITE --lose-everything"
	err := fmt.Errorf("no write was ever committed, so only the owner has the data: %w", scstore.ErrUnreachable)
	more := ""
	if c.Record.Head != (scstore.Position{}) {
		err = fmt.Errorf("no host that answers has a complete copy, all that was written would be lost, committed epochs: %d: %w", c.Record.Head.Epoch, scstore.ErrUnreachable)
		more = " or another one that has a copy (see scstore volume info)"
	}
	if !p.gone {
		hint = "start host " + p.m.o.HostName(p.owner) + more + ", " + hint
	}
	return scstore.Hint(err, "%s", hint)
}

// lossOf enters the loss in the report. Epochs are numbered without gaps, so their number is exact.
// Their bytes are known only if a reachable host has the map of the head.
func (p *promotion) lossOf(report *PromoteReport) {
	report.Epochs = uint64(report.Head.Epoch - report.Position.Epoch)
	report.Bytes, report.Extents, report.Seconds = nil, nil, nil
	report.Unknown = fmt.Sprintf("what its owner wrote after %s and did not commit", report.Head)
	if report.Head == (scstore.Position{}) {
		report.Unknown = fmt.Sprintf("what its owner wrote, up to %d bytes: nothing of it was ever committed", p.size)
		return
	}
	if p.unplaced {
		report.Unknown += "; that can be any amount, because nothing is committed regularly without a placement"
	}
	if p.recovered { // the log that had its later commits is lost
		report.Unknown = fmt.Sprintf("all that its owner wrote after %s, also what it flushed or committed: the recovery of the cluster may have forgotten that", report.Head)
		return
	}
	if report.Epochs == 0 {
		report.Bytes, report.Extents, report.Seconds = new(int64), new(uint64), new(float64)
		return
	}
	for _, m := range p.answers {
		var complete scstore.Position
		if n := len(m.Complete); n > 0 {
			complete = m.Complete[n-1]
		}
		if m.Mapped == report.Head && complete == report.Position {
			bytes, extents := int64(m.Blocks)*scstore.BlockSize, m.Extents
			report.Bytes, report.Extents = &bytes, &extents
		}
	}
	if d, ok := p.m.o.Between(p.id, report.Position, report.Head); ok {
		seconds := d.Seconds()
		report.Seconds = &seconds
	}
}

// loss returns the part of the report that the log keeps.
func (r *PromoteReport) loss() meta.Loss {
	l := meta.Loss{Epochs: r.Epochs}
	if r.Bytes != nil {
		l.Bytes, l.Extents = *r.Bytes, *r.Extents
	}
	if r.Seconds != nil {
		l.Seconds = int64(*r.Seconds)
	}
	return l
}
