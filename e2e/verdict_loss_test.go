package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"scstore"
	"scstore/internal/api"
)

// blow is the loss of a host or a site.
type blow struct {
	place    string
	hosts    []string
	how      string
	reader   string // a host that is left, and gives the verdicts
	majority bool   // is left
	asked    time.Time
	fates    map[*ward]*fate // of the wards that these hosts own
}

// fate is what is said about one ward, and what becomes of it.
type fate struct {
	before api.Verdict // the loss
	after  api.Verdict // the last one that names the lost owner
	final  bool        // after was read when the log had all that the lost hosts have proposed
	found  *sight      // at the successor, while the owner was lost; nil if there is none
}

// aim prepares the loss of a host or of its site.
func (w *trial) aim(p roundPlan) *blow {
	b := &blow{place: placeOf(p.Victim), hosts: w.lostWith(p), how: p.How, reader: p.Reader, fates: map[*ward]*fate{}}
	if p.WholeSite {
		b.place = siteOf(p.Victim)
	}
	c := w.awaitVoters(b.reader)
	b.majority = !slices.ContainsFunc(c.Groups, func(g api.Group) bool {
		return 2*len(slices.DeleteFunc(slices.Clone(g.Voters), func(h string) bool { return !slices.Contains(w.besides(b.hosts), h) })) <= len(g.Voters)
	})
	if !b.majority { // hosts that are only cut off would go on as a cluster of their own
		b.how = killed
	}
	return b
}

// starve cuts the links between the hosts of a blow and another one for some time, so that the copies there fall behind.
// The hosts that will be left still reach each other.
func (w *trial) starve(b *blow, other string, d time.Duration) {
	w.work(0)
	w.note("cut the links between %v and %s for %v", b.hosts, other, d)
	w.tally.add("step: cut until the loss")
	w.disturb()
	for _, host := range b.hosts {
		check(w.t, w.sites.CutLink(host, other))
	}
	time.Sleep(d)
}

// ask reads the verdicts before the loss, in one of the two ways that the API has.
func (w *trial) ask(b *blow, oneByOne bool) {
	b.asked = time.Now()
	check(w.t, w.catchUp(b.reader))
	c := w.clients[b.reader]
	list, err := c.WhatIf(w.ctx, b.place)
	check(w.t, err)
	for _, v := range w.wards {
		said, affected := b.about(v, list)
		if affected && oneByOne {
			both, err := w.ifLost(w.ctx, b.reader, v)
			check(w.t, err)
			said, affected = b.about(v, []api.Verdict{map[bool]api.Verdict{true: both.Host, false: both.Site}[strings.Contains(b.place, "/")]})
		}
		if affected {
			b.fates[v] = &fate{before: said, after: said}
		}
	}
}

// ifLost returns the verdicts in the description of a ward.
func (w *trial) ifLost(ctx context.Context, host string, v *ward) (api.IfLost, error) {
	where, err := w.where(ctx, host, v)
	if err == nil && v.isVM() {
		var vm api.VM
		vm, err = w.clients[host].VM(ctx, v.name)
		where.IfLost = vm.IfLost
	}
	if err != nil || where.IfLost == nil {
		return api.IfLost{}, fmt.Errorf("%s has no verdict: %w", v.name, errors.Join(err, scstore.ErrAbsent))
	}
	return *where.IfLost, nil
}

// about returns the verdict on a ward, if its owner is one of the lost hosts.
func (b *blow) about(v *ward, list []api.Verdict) (api.Verdict, bool) {
	i := slices.IndexFunc(list, func(said api.Verdict) bool {
		return said.Name == v.name && slices.Contains(b.hosts, hostOf(said.Owner))
	})
	if i < 0 {
		return api.Verdict{}, false
	}
	return list[i], true
}

// strike inflicts the loss. All hosts of a site stop first, so that none of them outlives another.
func (w *trial) strike(b *blow) {
	w.signal(b.hosts, syscall.SIGSTOP)
	for _, host := range b.hosts {
		switch b.how {
		case killed:
			check(w.t, w.sites.Kill(host))
		case cutOff:
			for _, other := range w.besides(b.hosts) {
				check(w.t, w.sites.CutLink(host, other))
			}
		}
	}
	if b.how == cutOff {
		w.signal(b.hosts, syscall.SIGCONT)
	}
	w.down = append(w.down, b.hosts...)
	w.note("%s is %s; %s gives the verdicts", b.place, b.how, b.reader)
	w.tally.add(fmt.Sprintf("loss: %s %s", map[bool]string{true: "host", false: "site"}[strings.Contains(b.place, "/")], b.how))
}

func (w *trial) signal(hosts []string, signal syscall.Signal) {
	for _, host := range hosts {
		check(w.t, syscall.Kill(w.sites.Host(host).PID(), signal))
	}
}

// askAgain reads the verdicts after the loss until they are final.
func (w *trial) askAgain(b *blow) {
	caughtUp := make(chan error, 1)
	go func() { caughtUp <- w.catchUp(b.reader) }()
	for final := false; !final; {
		select {
		case err := <-caughtUp:
			check(w.t, err)
			final = true
		case <-time.After(100 * time.Millisecond):
		}
		list, err := w.clients[b.reader].WhatIf(w.ctx, b.place)
		check(w.t, err)
		for _, v := range w.wards {
			if said, affected := b.about(v, list); affected && b.fates[v] != nil {
				b.fates[v].after, b.fates[v].final = said, final
			}
		}
	}
}

// carryOut does what the verdict on a ward asks of a person, and reads the ward at its successor.
func (w *trial) carryOut(b *blow, v *ward, f *fate) error {
	said := f.after
	if w.note("%s: %s (final: %v)", v.name, said.Text, f.final); said.Text != f.before.Text {
		w.note("%s, before the loss: %s", v.name, f.before.Text)
		w.tally.add("verdicts that changed with the loss")
	}
	switch {
	case b.majority && !f.final: // it was taken over before the last reading
	case said.Outcome == api.OutcomeTakenOver:
	case said.Outcome == api.OutcomeNoCopy:
		return w.expectNoCopy(b, v)
	default:
		if err := w.promote(b, v, said); err != nil {
			return err
		}
	}
	s, err := w.find(v, false)
	if err != nil {
		return err
	}
	s.close()
	f.found = &s
	taken := s.takeover(v.takenAt) != nil && slices.Contains(b.hosts, hostOf(s.takeover(v.takenAt).From))
	if taken && said.Outcome == api.OutcomeTakenOver {
		s.Owner = hostOf(s.Protection.Takeover.To)
	}
	if s.Owner != hostOf(said.Successor) || taken != (said.Outcome == api.OutcomeTakenOver) {
		if w.note("%s is at %s, taken over: %v", v.name, s.Owner, taken); f.final {
			w.broken(brokenOutcome, "%s is at %s, taken over: %v; it was said: %s", v.name, s.Owner, taken, said.Text)
		}
		w.tally.add("takeovers that outran the last reading, and differ from it")
	}
	w.expectPoints(v, s.Owner)
	return w.expectSnapshot(v, f)
}

// expectNoCopy expects that a ward stays with its lost owner, and that a promote would have nothing to go on from.
func (w *trial) expectNoCopy(b *blow, v *ward) error {
	r, err := w.clients[b.reader].Promote(w.ctx, v.disks[0], api.Promote{DryRun: true})
	if errors.Is(err, scstore.ErrUnreachable) || r.Anew || slices.ContainsFunc(r.Others, func(r api.PromoteReport) bool { return r.Anew }) {
		return nil
	}
	if err != nil {
		return err
	}
	list, err := w.clients[b.reader].WhatIf(w.ctx, b.place) // a first copy may have reported itself since
	if said, _ := b.about(v, list); err == nil && said.Outcome == api.OutcomeNoCopy {
		w.broken(brokenOutcome, "%s can be promoted to %s; it was said: %s", v.name, r.To, said.Text)
	}
	return err
}

// promote gives a ward to its successor, after the time in which a host might have taken it over.
func (w *trial) promote(b *blow, v *ward, said api.Verdict) error {
	time.Sleep(time.Duration(v.placement.LeaseMs) * time.Millisecond)
	return w.until("promote "+v.name, func(context.Context) error {
		r, err := w.clients[b.reader].Promote(w.ctx, v.disks[0], api.Promote{To: said.Successor})
		if err == nil {
			w.note("%s is promoted to %s at %v of %v", v.name, r.To, r.Position, r.Head)
		} else if where, _ := w.where(w.ctx, b.reader, v); w.isUp(where.Owner) {
			return nil // the caller sees how it has got there
		}
		return err
	})
}

// expectSnapshot reads the latest snapshot of a ward at its successor, unless it was said to be lost.
func (w *trial) expectSnapshot(v *ward, f *fate) error {
	if v.snapshot == "" {
		return nil
	}
	if slices.ContainsFunc(f.after.LostSnapshots, func(name string) bool { return strings.HasSuffix(name, "@"+v.snapshot) }) || hostOf(f.after.Owner) != v.host {
		v.snapshot = ""
		return nil
	}
	w.tally.add("snapshots read at a successor")
	return w.until("the successor has "+v.name+"@"+v.snapshot, func(ctx context.Context) error {
		s, err := w.open(ctx, f.found.Owner, v, "@"+v.snapshot, false)
		if err != nil {
			return err
		}
		if s.close(); s.picture != v.shot {
			w.broken(brokenCommand, "%s@%s has another content at %s", v.name, v.snapshot, f.found.Owner)
		}
		return nil
	})
}

// recoverCluster makes a new incarnation of the one host that is left.
func (w *trial) recoverCluster(b *blow) {
	if len(w.up()) > 1 {
		w.t.Fatalf("hosts %v are left, and are no majority", w.up())
	}
	w.note("recover the cluster at %s", b.reader)
	check(w.t, w.sites.Kill(b.reader)) // a stop would wait for the requests that have no majority
	recoverAt(w.t, w.sites, b.reader, "--majority-is-lost")
	check(w.t, w.sites.Start(w.ctx, b.reader))
	check(w.t, w.catchUp(b.reader))
}

// heal brings all hosts and links back.
func (w *trial) heal(b *blow) {
	w.note("heal")
	for _, host := range w.hosts {
		check(w.t, w.sites.Heal(host))
	}
	if b.how == frozen {
		w.signal(b.hosts, syscall.SIGCONT)
	}
	for _, host := range w.down {
		var flags []string
		if !b.majority {
			token, err := w.clients[b.reader].NewToken(w.ctx, api.NewToken{Site: siteOf(host)})
			check(w.t, err)
			flags = []string{"--join", token.Text}
		}
		if w.sites.Host(host) == nil {
			check(w.t, w.sites.Start(w.ctx, host, flags...))
		}
	}
	w.down = nil
	if w.meet(); w.afterHealing != nil {
		w.afterHealing()
		w.afterHealing = nil
	}
}

// judge compares what the successor of a ward had with the verdicts, the report and the state log. The client of the old
// owner has had the chance to go on after the healing, so whatever that host has acknowledged then counts too.
func (w *trial) judge(b *blow, v *ward, f *fate) error {
	w.tally.add(fmt.Sprintf("verdict: %s, %s", f.after.Outcome, f.after.Loss))
	known := hostOf(f.before.Owner) == v.host // else the state log has writes that an earlier takeover has lost
	if known && v.steady && v.placement.DegradeAfterMs == patientMs && w.covers(b, v) {
		if w.tally.add("sync promises held to the last command"); f.after.Loss != api.LossUnflushed || len(f.after.LostSnapshots) > 0 {
			w.broken(brokenCommand, "%s has mode sync, and only commands have happened, but: %s", v.name, f.after.Text)
		}
	}
	if err := w.rest(v); err != nil || f.found == nil {
		return err
	}
	got, now := f.found.picture, time.Now()
	short := v.lacks(got, now)
	if w.note("%s: %v", v.name, short); short.acked > 0 {
		w.tally.add("successors that lacked writes")
	}
	if w.hold(v, api.Verdict{}, got, now); known {
		w.hold(v, f.before, got, b.asked)
	}
	if known && f.final {
		w.hold(v, f.after, got, now)
	}
	if r := f.found.takeover(v.takenAt); r != nil {
		if v.takenAt = r.TakenAt; known && hostOf(r.From) == v.host {
			if err := w.judgeReport(v, r, short); err != nil {
				return err
			}
		}
	}
	v.goOnFrom(got)
	v.host = f.found.Owner
	return nil
}

// covers reports whether the placement of a ward promises something for a loss.
func (w *trial) covers(b *blow, v *ward) bool {
	if v.placement.Mode != "sync" { // Only its local copies are in sync, and only site a has hosts for them.
		return b.majority && len(b.hosts) == 1 && siteOf(b.hosts[0]) == "a"
	}
	return b.majority && (len(b.hosts) == 1 || v.placement.CopyCount > 1 || len(v.placement.Sites) > 1)
}

// judgeReport compares the report of a takeover with the truth. It has the bytes once the old owner is back.
func (w *trial) judgeReport(v *ward, r *api.Takeover, short shortage) error {
	if len(short.against(reported(r))) > 0 && !short.torn || !r.Lossless && r.LostSeconds*1000 > v.placement.MaxLossMs {
		w.broken(brokenReport, "%s: %v; its placement allows %d ms; the report says: %s", v.name, short, v.placement.MaxLossMs, r.Loss())
	}
	return w.until("the report of "+v.name+" has the lost bytes", func(ctx context.Context) error {
		where, err := w.where(ctx, hostOf(r.To), v)
		if err != nil {
			return err
		}
		switch now := where.Protection.Takeover; {
		case !now.TakenAt.Equal(r.TakenAt): // a later one has replaced it
		case now.LostBytes == nil:
			return fmt.Errorf("%+v: %w", now, scstore.ErrAbsent)
		case *now.LostBytes < short.bytes:
			w.broken(brokenReport, "%s: %d bytes are lost, and the report has %d", v.name, short.bytes, *now.LostBytes)
		}
		return nil
	})
}
