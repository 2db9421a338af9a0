package protection

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/cluster/verdict"
)

// Verdicts shows the answers of package verdict.
type Verdicts struct{ *state }

// Outlook is the cluster as this host sees it at one moment. It serves for many volumes in a row, in one goroutine.
type Outlook struct {
	*state
	hosts  map[meta.HostID]verdict.Host
	voters map[meta.GroupID][]meta.HostID
}

// Outlook returns the present outlook.
func (st *state) Outlook() *Outlook {
	status := st.Log.Status()
	o := &Outlook{state: st, hosts: map[meta.HostID]verdict.Host{}, voters: map[meta.GroupID][]meta.HostID{}}
	for _, h := range status.Hosts {
		removed := h.State == meta.HostRemoved
		o.hosts[h.Disk] = verdict.Host{
			Name: h.Name, Site: h.Site, Answers: h.Answers() && !removed, Witness: h.Witness || removed, Removed: removed,
			Full: st.Placer.IsFull(h.Disk),
		}
	}
	for _, g := range status.Groups {
		o.voters[g.Group] = g.Voters
	}
	return o
}

// world returns the world of the volumes in a group. A VM needs the namespace too, for its ports.
func (o *Outlook) world(g meta.GroupID) verdict.World {
	return verdict.World{Hosts: o.hosts, Voters: [][]meta.HostID{o.voters[g], o.voters[meta.GroupNamespace]}}
}

// Place returns a host as SITE/HOST.
func (o *Outlook) Place(d meta.HostID) string {
	if h, known := o.hosts[d]; known {
		return string(h.Site) + "/" + h.Name
	}
	return string(d)
}

// subject is a verdict.Subject with its names.
type subject struct {
	verdict.Subject
	foreign foreign
	asked   scstore.VolumeID // the volume by which it was found
	group   meta.GroupID
	name    string // empty if it has none: it is being created or removed
}

// read returns the subject of a volume, without its successors.
func (o *Outlook) read(id scstore.VolumeID, g meta.GroupID) (s subject, ok bool) {
	s.asked, s.group, s.foreign = id, g, o.notesOf(id)
	o.view(g, func(st *meta.State) {
		if s.Subject, ok = verdict.Read(st, id); ok && s.Machine != nil {
			vm, _ := st.VMOf(id)
			s.name = vm.Name
		}
	})
	switch {
	case !ok:
	case s.Machine == nil:
		s.name = o.pathOf(id)
	case !s.Machine.CD.IsZero():
		s.Machine.CDAt = o.holdersOf(s.Machine.CD)
	}
	return s, ok
}

// holdersOf returns the hosts that have all of an image.
func (o *Outlook) holdersOf(image scstore.VolumeID) (list []meta.HostID) {
	for _, g := range cluster.VolumeGroupIDs() {
		o.view(g, func(st *meta.State) {
			if r, here := st.Get(image); here {
				list = st.CompleteHolders(image, r.Head)
			}
		})
	}
	return list
}

// rank adds the successors, by what is known of their hardware.
func (o *Outlook) rank(s *subject) {
	if holders := s.Holders(); len(holders) > 0 {
		s.Successors = o.Placer.KnownSuccessors(s.Volumes[0].ID, s.group, holders)
	}
}

// Refresh asks the hosts whether their disks are full, and for their hardware, as far as that is due and matters.
func (o *Outlook) Refresh(ctx context.Context) {
	copies, machines := o.defaults.Tree().HasFolders(), false
	for _, g := range cluster.VolumeGroupIDs() {
		o.view(g, func(st *meta.State) {
			for _, id := range st.Promised() {
				_, isVM := st.VMOf(id)
				copies, machines = copies || st.ProtectionOf(id).LeaseMs > 0, machines || isVM
			}
		})
	}
	if copies {
		o.Placer.RefreshRoom(ctx, o.answeringHosts())
	}
	if machines {
		o.Placer.RefreshOffers(ctx, func(d meta.HostID) bool { return o.hosts[d].Answers })
	}
}

// answeringHosts returns the hosts that answer and can store volumes.
func (o *Outlook) answeringHosts() []meta.HostID {
	all := slices.Collect(maps.Keys(o.hosts))
	return slices.DeleteFunc(all, func(d meta.HostID) bool { return !o.hosts[d].Answers || o.hosts[d].Witness })
}

// judge returns the verdict on the loss of some hosts, which a place names.
func (o *Outlook) judge(s *subject, place string, lost []meta.HostID) api.Verdict {
	got := verdict.Judge(&s.Subject, o.world(s.group), lost)
	out := api.Verdict{
		Name: s.name, VM: s.Machine != nil, Owner: o.Place(s.Owner()), Lost: place, Outcome: outcomes[got.Outcome],
		Successor: o.Place(got.Successor), Loss: losses[got.Loss], WithinMs: got.WithinMs, Why: got.Why,
		Torn: got.Torn, Boots: got.Boots, Hindrance: got.Hindrance,
	}
	for _, snap := range got.Snapshots[:min(len(got.Snapshots), api.MaxVerdictSnapshots)] {
		out.LostSnapshots = append(out.LostSnapshots, cmp.Or(o.pathOf(snap.Volume), snap.Volume.String())+"@"+snap.Name)
	}
	out.Backup = o.lastBackup(s)
	s.foreign.correct(&out)
	out.Text = out.Describe()
	return out
}

// lastBackup returns the newest backup of a subject at any target, or the one from which it is being restored. It is nil
// if none was ever attempted.
func (o *Outlook) lastBackup(s *subject) *api.LastBackup {
	var marks []meta.BackupMark
	var source *api.LastBackup
	o.view(s.group, func(st *meta.State) {
		first := s.asked
		if vm, has := st.VMOf(first); has {
			first = vm.Disks[0].Volume
		}
		marks = slices.DeleteFunc(st.Past().Backups(first), func(m meta.BackupMark) bool { return m.Note == "" })
		for _, v := range s.Volumes {
			_ = json.Unmarshal([]byte(st.Past().Memo(v.ID, meta.MemoRestore)), &source) // most volumes have none
		}
	})
	if len(marks) == 0 || source != nil {
		return source
	}
	newest := slices.MaxFunc(marks, func(a, b meta.BackupMark) int { return cmp.Compare(a.AtMs, b.AtMs) })
	out := &api.LastBackup{Target: newest.Target, Problem: newest.Problem}
	if newest.AtMs != 0 {
		out.At = new(time.UnixMilli(newest.AtMs).UTC())
	}
	return out
}

var outcomes = map[verdict.Outcome]api.Outcome{
	verdict.Continues: api.OutcomeContinues, verdict.TakenOver: api.OutcomeTakenOver, verdict.Promote: api.OutcomePromote,
	verdict.Waits: api.OutcomeWaits, verdict.NoMajority: api.OutcomeNoMajority, verdict.NoCopy: api.OutcomeNoCopy,
}

var losses = map[verdict.Loss]api.Loss{
	verdict.Nothing: api.LossNothing, verdict.Unflushed: api.LossUnflushed, verdict.Bounded: api.LossBounded, verdict.Recent: api.LossRecent, verdict.Everything: api.LossEverything,
}

// Standing is what the description of one volume shows.
type Standing struct {
	IfLost   *api.IfLost // nil unless it is a volume with an owner
	Lossless bool        // a host at another site has every flushed write
	Manual   string      // why no host would take it over; empty if one would
}

// Of returns the standing of a volume, or of its VM if it has one. With ask, the possible successors are asked
// for their space and hardware if that is due.
func (o *Outlook) Of(ctx context.Context, id scstore.VolumeID, g meta.GroupID, ask bool) (out Standing) {
	s, ok := o.read(id, g)
	if !ok || s.Owner() == "" {
		return out
	}
	if holders := slices.DeleteFunc(s.Holders(), func(d meta.HostID) bool { return !o.hosts[d].Answers }); ask && len(holders) > 0 && (s.Machine != nil || s.Volumes[0].Protection.LeaseMs > 0) {
		s.Successors = o.Placer.Successors(ctx, id, g, holders)
	} else {
		o.rank(&s)
	}
	w, owner := o.world(g), s.Owner()
	home := o.hosts[owner].Site
	out.IfLost = o.ifLost(&s)
	if list := verdict.Shortfalls(&s.Subject, w); len(list) > 0 {
		out.IfLost.Shortfall = list[0].Describe(w)
	}
	if problem, _ := s.foreign.problem(); problem != "" {
		out.IfLost.Shortfall = problem
	}
	own := s.Volumes[slices.IndexFunc(s.Volumes, func(v verdict.Volume) bool { return v.ID == id })]
	if out.Manual = out.IfLost.Host.Why; len(without(own.Placement.Sites, home)) > 0 && own.Placement.Local < 2 {
		out.Manual = out.IfLost.Site.Why
	}
	w.Voters = nil // they decide who may go on, and not which host has the data
	out.Lossless = verdict.Judge(&verdict.Subject{Volumes: []verdict.Volume{own}}, w, w.At(home)).Loss <= verdict.Unflushed && s.foreign.bypass == nil
	return out
}

// each calls f for the subject of each of some volumes in a group, once, if it has a name.
func (o *Outlook) each(g meta.GroupID, ids []scstore.VolumeID, f func(*subject)) {
	done := map[scstore.VolumeID]bool{}
	for _, id := range ids {
		if done[id] {
			continue
		}
		if s, ok := o.read(id, g); ok && s.name != "" {
			for _, v := range s.Volumes {
				done[v.ID] = s.Machine != nil // tied volumes have no common name, so each is listed
			}
			o.rank(&s)
			f(&s)
		}
	}
}

// volumesIn returns the volumes of a group for which wanted is true.
func (o *Outlook) volumesIn(g meta.GroupID, wanted func(meta.Record) bool) (ids []scstore.VolumeID) {
	o.view(g, func(s *meta.State) {
		for _, r := range s.Records() {
			if r.Kind == meta.KindVolume && !r.InTrash && wanted(r) {
				ids = append(ids, r.ID)
			}
		}
	})
	return ids
}

// Find returns the hosts at a SITE or SITE/HOST, or the host of a name. Errors: ErrInvalid, ErrNotFound.
func (o *Outlook) Find(name string) (place string, hosts []meta.HostID, err error) {
	if name == "" {
		return "", nil, scstore.Hint(fmt.Errorf("no site or host is named: %w", scstore.ErrInvalid), "list the sites and hosts with scstore host ls")
	}
	if hosts = o.world(0).At(meta.SiteID(name)); len(hosts) > 0 {
		return name, hosts, nil
	}
	for _, h := range o.Log.Status().Hosts {
		if h.State != meta.HostRemoved && (h.Name == name || o.Place(h.Disk) == name) {
			return o.Place(h.Disk), []meta.HostID{h.Disk}, nil
		}
	}
	return "", nil, scstore.Hint(fmt.Errorf("site or host %s: %w", shell.Quote(name), scstore.ErrNotFound), "list the sites and hosts with scstore host ls")
}

// WhatIf is that of api.Protecting.
func (v *Verdicts) WhatIf(ctx context.Context, name string) ([]api.Verdict, error) {
	o := v.Outlook()
	place, lost, err := o.Find(name)
	if err != nil {
		return nil, err
	}
	o.Refresh(ctx)
	list := []api.Verdict{}
	newFiles, isOlder := o.newFilesAt(place, lost)
	for i := range newFiles {
		list = append(list, newFiles[i].Verdict)
	}
	for _, g := range cluster.VolumeGroupIDs() {
		o.each(g, o.volumesIn(g, isOlder), func(s *subject) {
			if got := o.judge(s, place, lost); got.Outcome != api.OutcomeContinues || len(got.LostSnapshots) > 0 {
				list = append(list, got)
			}
		})
	}
	slices.SortFunc(list, func(a, b api.Verdict) int { return strings.Compare(a.Name, b.Name) })
	return list, nil
}

// weakenedInterval is the pause between two surveys of all volumes.
const weakenedInterval = 500 * time.Millisecond

// WeakenedSoon is Weakened after a drain. Copies that have just been given to other hosts first get some time to arrive.
func (v *Verdicts) WeakenedSoon(ctx context.Context, name string, patience time.Duration) []api.Shortfall {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		weakened := v.Weakened(name, false)
		if len(weakened) == 0 || len(weakened) == len(v.Weakened(name, true)) {
			return weakened
		}
		select {
		case <-ctx.Done():
			return weakened
		case <-time.After(weakenedInterval):
		}
	}
}

// Weakened returns the promises that would not be kept any more if a host were switched off, at most
// api.MaxSafetyItems. What that host owns itself is left out. Before a drain, so are the copies that a neighbour will
// take over.
func (v *Verdicts) Weakened(name string, beforeDrain bool) (list []api.Shortfall) {
	now, then := v.Outlook(), v.Outlook()
	for d, h := range then.hosts {
		if h.Name == name || then.Place(d) == name { // it may be off already
			on, off := h, h
			on.Answers, off.Answers = !h.Witness || h.Answers, false
			now.hosts[d], then.hosts[d] = on, off
		}
	}
	before := map[api.Shortfall]bool{}
	present, _ := now.shortfalls()
	future, _ := then.shortfalls()
	for _, f := range present {
		before[f.Shortfall] = true
	}
	for _, f := range future {
		if !before[f.Shortfall] && (!beforeDrain || !f.mends) && len(list) < api.MaxSafetyItems {
			list = append(list, f.Shortfall)
		}
	}
	return list
}
