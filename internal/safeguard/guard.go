package safeguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
	"scstore/internal/storage/history"
	"scstore/internal/storage/limits"
	"scstore/internal/storage/protection"
)

// maxKeeping limits the volumes whose former retentions one change records at the same time.
const maxKeeping = 32

// Trash says what an undelete would bring back. *undelete.Service is one.
type Trash interface {
	Foresee(ctx context.Context, req api.Undelete) (history.Return, error)
}

// Guard compares the protection of volumes before and after a change.
type Guard struct {
	Log        cluster.Log
	Placements *protection.Planner
	Histories  *history.Policies
	Backups    *backup.Policies
	Limits     *limits.Service
	Trash      Trash // nil if the host has no undelete
	Tell       func(context.Context, api.Event)
	Logger     *slog.Logger
}

// guarded is a service whose rearrangements a Guard compares.
type guarded struct {
	api.Calls
	api.Direct
}

// Wrap returns a service that does what s does. It adds warnings to the answers of calls that weaken a protection. The host that was
// asked first does that, so the owner may run an earlier release.
func (g *Guard) Wrap(s api.Service) api.Service {
	return guarded{Direct: s, Calls: api.Intercept(s, func(ctx context.Context, call api.Call) error {
		change := call.Rearrangement()
		if _, passedOn := caller.Host(ctx); passedOn || change.Subject == "" {
			return call.Do(ctx)
		}
		ctx = retry.Ensure(ctx)
		catchUp := func(ctx context.Context) error { return control.CatchUp(ctx, g.Log) }
		if err := catchUp(ctx); err != nil {
			return fmt.Errorf("read the policies of %q: %w", change.Subject, err)
		}
		warnings, err := g.around(ctx, change, call.Do, catchUp)
		call.Warn(warnings)
		return err
	})}
}

// around runs a change, and returns the warnings about it. catchUp returns when this host has applied the change.
func (g *Guard) around(ctx context.Context, change api.Rearrangement, run, catchUp func(context.Context) error) ([]string, error) {
	policies := g.policies(nil)
	if policies.isEmpty() && change.VM == "" && change.Undelete == nil {
		return nil, run(ctx)
	}
	before, expected := g.foresee(ctx, policies, change)
	was, will := before.profiles(), expected.profiles()
	if change.DryRun {
		if err := run(ctx); err != nil {
			return nil, err
		}
		losses, notes := compare(was, will)
		return append(losses, notes...), nil
	}
	kept := g.formerRetentions(before, was, will, change.Unforeseen != nil)
	ctx, err := g.record(ctx, kept, change.Undelete != nil)
	if err == nil {
		err = run(ctx)
	}
	ctx = retry.Anew(ctx)
	if failed := catchUp(ctx); failed != nil {
		return []string{"it is not known whether this has weakened a policy: " + failed.Error()}, err
	}
	is := g.reread(before).profiles()
	if isSettled(err) {
		g.withdraw(ctx, kept, is)
	}
	losses, notes := compare(was, is)
	if len(losses) > 0 {
		g.tell(ctx, change, losses)
	}
	return append(losses, notes...), err
}

// isSettled reports whether a change that has ended with an error, or with none, can have no further effect.
func isSettled(err error) bool {
	refusals := []error{scstore.ErrInvalid, scstore.ErrNotFound, scstore.ErrExists, scstore.ErrBusy, scstore.ErrDenied, scstore.ErrNoSpace}
	return err == nil || slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// compare returns the sentences about the volumes that have a profile before and after a change.
func compare(was, is map[scstore.VolumeID]Profile) (losses, notes []string) {
	lost, noted := Losses{}, Losses{}
	for id, before := range was {
		if after, remains := is[id]; remains {
			lost.Compare(before, after)
			noted.noteSharing(before, after)
		}
	}
	return lost.Sentences(), noted.Sentences()
}

func (g *Guard) tell(ctx context.Context, change api.Rearrangement, losses []string) {
	e := api.Event{Kind: string(api.KindVolume), Subject: change.Subject, Fields: map[string]string{"weakened": "true"}}
	if change.Subject == change.VM || change.Undelete != nil && change.Undelete.Kind == api.SubjectVM {
		e.Kind = api.EventVM
	}
	e.Text = fmt.Sprintf("a change of %s has weakened a protection: %s", change.Subject, strings.Join(losses, "; "))
	g.Tell(ctx, e)
}

// policies returns all policies. own adds those of volumes in the trash.
func (g *Guard) policies(own policy.Records) Policies {
	p := Policies{Placements: g.Placements.Defaults(), Backups: g.Backups.Tree(own), Limits: g.Limits.Tree(), BackupLock: g.Backups.Locks()}
	p.Histories, p.NowMs = g.Histories.Tree(own)
	return p
}

// foresee returns the scene of a change, and what that is expected to become. It leaves out what the change will be refused for.
func (g *Guard) foresee(ctx context.Context, policies Policies, change api.Rearrangement) (before, expected scene) {
	if change.Undelete != nil {
		return g.foreseeUndelete(ctx, *change.Undelete)
	}
	finder := family.Finder{Log: g.Log}
	switch before = g.sceneOf(policies, finder.OfAll(g.concernedBy(change))); {
	case change.RemovesVM:
		return before, before.withoutVM(change.VM)
	case change.VM != "":
		return before, before.withDisks(change)
	}
	return before, before.renamed(change.Renames)
}

// concernedBy returns a volume of each family that a change may give other policies.
func (g *Guard) concernedBy(change api.Rearrangement) (keys []family.Key) {
	finder := family.Finder{Log: g.Log}
	if vm, err := finder.Named(change.VM, api.SubjectVM); err == nil {
		keys = append(keys, vm.Key())
	}
	names := slices.Concat(change.Attach, change.Detach, change.Unforeseen)
	for _, r := range change.Renames {
		if names = append(names, r.From); g.isFolder(r.From) {
			keys = append(keys, finder.VMsIn(r.To)...)
		}
	}
	for _, name := range names {
		name = strings.Trim(name, "/")
		if keys = append(keys, finder.At(name)...); g.isFolder(name) {
			keys = append(keys, finder.VMsIn(name)...)
		}
	}
	return keys
}

func (g *Guard) isFolder(name string) (yes bool) {
	control.View(g.Log, meta.GroupNamespace, func(s *meta.State) {
		inode, _, err := s.Resolve(name)
		yes = err == nil && inode.Type == scstore.FileFolder
	})
	return yes
}

// foreseeUndelete is foresee for an undelete. What is in the trash counts as if it still had its former names.
func (g *Guard) foreseeUndelete(ctx context.Context, req api.Undelete) (before, expected scene) {
	if g.Trash == nil {
		return before, expected
	}
	back, err := g.Trash.Foresee(ctx, req)
	if err != nil {
		return before, expected
	}
	own, keys := policy.Records{}, []family.Key{}
	for id, v := range back.Volumes {
		own[id], keys = v.Settings, append(keys, family.Key{ID: id, Group: back.Group})
	}
	if back.VM != nil {
		for _, id := range back.VM.Volumes() {
			keys = append(keys, family.Key{ID: id, Group: back.Group})
		}
	}
	before = g.sceneOf(g.policies(own), family.Finder{Log: g.Log}.OfAll(keys))
	expected = scene{before.policies, slices.Clone(before.subjects)}
	for i, s := range before.subjects {
		if v, removed := back.Volumes[s.Lead()]; removed {
			s.InTrash = false
			before.subjects[i] = s.withPaths(func(scstore.VolumeID, string) string { return v.Name })
			before.subjects[i].Volumes[0].PromisedMs, before.subjects[i].Volumes[0].InTrash = v.KeepMs, true
			expected.subjects[i] = s.withPaths(func(scstore.VolumeID, string) string { return v.NewName })
		}
	}
	if back.VM == nil {
		return before, expected
	}
	former, next := back.VM.Clone(), back.VM.Clone()
	former.Disks = slices.DeleteFunc(former.Disks, func(d meta.VMDisk) bool { return !d.Made })
	next.Name = back.NewName
	return before.withVM(former), expected.withVM(next)
}

func (g *Guard) sceneOf(policies Policies, families []family.Family) scene {
	sc := scene{policies: policies}
	for _, f := range families {
		s := Subject{Family: f}
		for _, id := range f.IDs {
			key := family.Key{ID: id, Group: f.Group}
			s.Volumes = append(s.Volumes, Volume{Key: key, Placement: g.Placements.MemberOf(key), BackedUpAt: g.Backups.TargetsOf(key)})
		}
		sc.subjects = append(sc.subjects, s)
	}
	return sc
}

// reread returns the present scene of the volumes of an earlier one. These may have changed their group.
func (g *Guard) reread(earlier scene) scene {
	var families []family.Family
	seen := map[scstore.VolumeID]bool{}
	for _, v := range earlier.volumes() {
		if seen[v.ID] {
			continue
		}
		if f, ok := (family.Finder{Log: g.Log}).InAnyGroup(v.ID); ok {
			families = append(families, f)
			for _, id := range f.IDs {
				seen[id] = true
			}
		}
	}
	return g.sceneOf(g.policies(nil), families)
}

// keeping is a former retention of one volume.
type keeping struct {
	policy.Former
	volume scstore.VolumeID
	// isNeeded reports whether the volume would lose anything without it, under a profile.
	isNeeded func(Profile) bool
}

// formerRetentions returns those that the volumes of a scene need for their expected profiles, or with anyway for all others too.
func (g *Guard) formerRetentions(sc scene, was, will map[scstore.VolumeID]Profile, anyway bool) (list []keeping) {
	for _, v := range sc.volumes() {
		before, protected := was[v.ID]
		after, remains := will[v.ID]
		if !protected || !remains {
			continue
		}
		add := func(former policy.Former, exists bool, isNeeded func(Profile) bool) {
			if exists && (anyway || isNeeded(after)) {
				list = append(list, keeping{former, v.ID, isNeeded})
			}
		}
		past, exists := g.Histories.Former(v.Key, before.History, before.SizeBytes)
		add(past.Former, exists, func(p Profile) bool { return past.IsThreatenedBy(p.History, p.SizeBytes) })
		backups, exists := g.Backups.Former(v.Key, before.Backups)
		add(backups.Former, exists, func(p Profile) bool { return backups.IsThreatenedBy(p.Backups) })
	}
	return list
}

// record puts former retentions into the log. Volumes in the trash have no settings yet, so theirs go into the returned context.
func (g *Guard) record(ctx context.Context, list []keeping, undeletes bool) (context.Context, error) {
	var all errgroup.Group
	all.SetLimit(maxKeeping)
	later := policy.Records{}
	for _, k := range list {
		named := true
		control.View(g.Log, meta.GroupNamespace, func(s *meta.State) { _, named = s.Path(k.volume) })
		if undeletes && !named {
			later.Put(k.volume, k.Tag, k.Value)
		} else {
			all.Go(func() error { return g.set(ctx, k.volume, k.Tag, k.Value) })
		}
	}
	if err := all.Wait(); err != nil {
		return ctx, fmt.Errorf("keep the restore points and backups under their present retention: %w", err)
	}
	return policy.WithRecords(ctx, later), nil
}

// withdraw puts back the former retentions that a change has turned out not to need.
func (g *Guard) withdraw(ctx context.Context, list []keeping, is map[scstore.VolumeID]Profile) {
	var all errgroup.Group
	all.SetLimit(maxKeeping)
	for _, k := range list {
		stored := ""
		control.View(g.Log, meta.GroupNamespace, func(s *meta.State) { stored = s.Settings().Value(k.volume, k.Tag) })
		if after, remains := is[k.volume]; stored == k.Value && remains && !k.isNeeded(after) {
			all.Go(func() error { return g.set(ctx, k.volume, k.Tag, k.Previous) })
		}
	}
	if err := all.Wait(); err != nil {
		g.Logger.Warn("restore points or backups keep a retention that they have not lost", "err", err)
	}
}

func (g *Guard) set(ctx context.Context, id scstore.VolumeID, tag meta.SettingTag, value string) error {
	op := meta.SetSetting{Of: id, Tag: tag, Value: value}
	err := control.Propose(retry.Anew(ctx), g.Log, meta.GroupNamespace, op)
	if errors.Is(err, scstore.ErrNotFound) { // it has been removed meanwhile
		return nil
	}
	return err
}
