package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/space"
)

// answerTimeout limits the wait for the count of another host. That host ends its count before.
const answerTimeout = countTimeout + 10*time.Second

// Meter says what takes the space of the hosts. Each host counts its own store, and the one that was asked adds up.
type Meter struct {
	*state
	records *records
	names   *Names
	counter *counter
}

// Space is that of api.Spacing.
func (m *Meter) Space(ctx context.Context, q api.SpaceQuery) (api.Space, error) {
	m.catchUp(ctx)
	if inode, err := m.Tree.Resolve(q.Name); err == nil && inode.Type == scstore.FileFolder && q.Name != "" {
		q.Name = strings.TrimSuffix(q.Name, "/") + "/"
	}
	scopes := []string{q.Name}
	if rights := caller.RightsOf(ctx); (q.Name == "" || q.Name == "/") && !rights.SeesAll() { // a tenant makes no host count for others
		scopes = nil
		for _, project := range slices.Sorted(maps.Keys(rights.Projects)) {
			scopes = append(scopes, project+"/")
		}
	}
	out := api.Space{Hosts: []api.HostSpace{}, Projects: []api.ProjectSpace{}, Volumes: []api.VolumeSpace{}, Snapshots: []api.SnapshotSpace{}}
	for _, name := range scopes {
		places, err := m.selected(ctx, name)
		if _, passedOn := caller.Host(ctx); passedOn && errors.Is(err, scstore.ErrNotFound) { // earlier releases answer that for the route
			err = fmt.Errorf("this host does not know %q yet: %w", name, scstore.ErrBusy)
		} else if err == nil {
			err = m.measure(ctx, api.SpaceQuery{Name: name, Here: q.Here}, places, &out)
		}
		if err != nil {
			return api.Space{}, err
		}
	}
	slices.SortFunc(out.Hosts, func(a, b api.HostSpace) int { return strings.Compare(a.Host, b.Host) })
	slices.SortFunc(out.Volumes, func(a, b api.VolumeSpace) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Host, b.Host))
	})
	return out, nil
}

// catchUp applies what the cluster has decided so far, if the leaders answer soon. Older records only count some data
// under another heading.
func (m *Meter) catchUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(retry.Look(ctx), askTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		all.Go(func() { _ = m.Log.Read(ctx, g, func(*meta.State) {}) }) // as above
	}
	all.Wait()
}

// selected returns the volumes, images and branches that the name of a query selects. That of a snapshot selects its
// volume. Errors: ErrNotFound.
func (m *Meter) selected(ctx context.Context, name string) (list []place, err error) {
	var all []entry
	if name == "" || strings.HasSuffix(name, "/") {
		all, err = m.records.entries()
		m.eachInTrash(func(r meta.Record, g meta.GroupID, file removedFile) {
			if file.Name == "" || !m.History.Sweeper.SameProject(file.Label) { // it counts for no project
				file.Name = r.ID.String()
			}
			all = append(all, entry{Record: r, Name: file.Name, group: g})
		})
		all = slices.DeleteFunc(all, func(e entry) bool { return name != "/" && !strings.HasPrefix(e.Name, name) })
	} else {
		kind := api.KindVolume
		if e, _, _ := m.records.resolve(name); e.Kind == meta.KindImage { // find reports a wrong name
			kind = api.KindImage
		}
		p, err := m.names.find(ctx, kind, name)
		if err != nil || p.branch != nil {
			return m.withRemoved(p), err
		}
		all = []entry{p.entry}
	}
	if name == "" && err == nil {
		list, err = m.records.trash()
	}
	for _, e := range all {
		list = append(list, place{entry: e})
		for _, b := range e.branches {
			list = append(list, place{entry: e, branch: &b})
		}
	}
	return list, err
}

// withRemoved returns a branch, and the removed volume whose data stay only for that branch, if there is one.
func (m *Meter) withRemoved(p place) []place {
	list := []place{p}
	if p.branch != nil && p.Life == meta.Tombstone {
		_ = m.Log.View(p.group, func(s *meta.State) { // the log only fails when the host ends
			if len(s.Refs(p.ID)) == 1 {
				list = append(list, place{entry: p.entry})
			}
		})
	}
	return list
}

// holders returns the hosts that have data of a place, as far as the records know. former are the earlier owners
// among them that have not said yet whether they have writes of their own.
func (m *Meter) holders(p place) (all, former []meta.HostID) {
	id := p.key().id
	_ = m.Log.View(p.group, func(s *meta.State) { // the log only fails when the host ends
		if r, ok := s.Get(id); ok && r.Kind == meta.KindVolume && r.Holder != "" {
			all = append(all, r.Holder)
		}
		for _, r := range s.Replicas(id) {
			all = append(all, r.Disk)
		}
		for _, f := range s.Forks(id) {
			if f.Waiting {
				former = append(former, f.Owner)
			}
		}
	})
	return slices.Compact(slices.Sorted(slices.Values(append(all, former...)))), former
}

// answer is the count of one host, or the reason why it is unknown.
type answer struct {
	meta.Host
	api.Space
	unknown string
}

// measure adds the space of some places to out.
func (m *Meter) measure(ctx context.Context, q api.SpaceQuery, places []place, out *api.Space) error {
	hosts, err := m.hosts()
	if err != nil {
		return err
	}
	held := map[meta.HostID][]place{}
	for _, p := range places {
		all, _ := m.holders(p)
		for _, disk := range all {
			held[disk] = append(held[disk], p)
		}
	}
	hosts = slices.DeleteFunc(hosts, func(h meta.Host) bool {
		return h.Disk != m.Here && (q.Here || h.State == meta.HostRemoved || q.Name != "" && len(held[h.Disk]) == 0)
	})
	slices.SortFunc(hosts, func(a, b meta.Host) int { return strings.Compare(a.Name, b.Name) })
	answers, silent := make([]answer, len(hosts)), m.Hosts.Silent()
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() { answers[i] = m.ask(ctx, h, silent[h.Disk], q.Name, places) })
	}
	asking.Wait()
	var rows []api.VolumeSpace
	for _, a := range answers {
		rows, out.Hosts = append(rows, a.Volumes...), append(out.Hosts, a.Hosts...)
		if a.unknown == "" {
			continue
		}
		if q.Name == "" {
			out.Hosts = append(out.Hosts, api.HostSpace{Host: a.Name, Site: string(a.Site), Unknown: a.unknown})
		}
		for _, p := range held[a.Disk] {
			rows = append(rows, api.VolumeSpace{Name: p.name(), ID: p.key().id, Host: a.Name, Unknown: a.unknown})
		}
	}
	out.Volumes, out.Snapshots = append(out.Volumes, rows...), append(out.Snapshots, m.snapshots(places, rows, answers)...)
	return m.Tree.View(func(s *meta.State) {
		for _, p := range s.Accounts().Projects() {
			if q.Name == "" || q.Name == p.Name+"/" {
				out.Projects = append(out.Projects, api.ProjectSpace{Name: p.Name})
			}
		}
		addToProjects(out.Projects, rows)
	})
}

// ask returns the count of a host. The reason for an unknown one has no address in it, because tenants read it.
func (m *Meter) ask(ctx context.Context, h meta.Host, silent bool, name string, places []place) answer {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	a, err := answer{Host: h}, scstore.ErrUnreachable
	if h.Disk == m.Here {
		a.Space, err = m.counter.count(ctx, places, name == "")
	} else if !silent {
		// A host that runs confirms the request at once, so one that has just failed is not awaited as long as a count.
		heard := m.Hosts.Heard(h.Disk)
		defer time.AfterFunc(currentTimeout, func() {
			if m.Hosts.Heard(h.Disk) == heard {
				cancel()
			}
		}).Stop()
		var there *api.Client
		if there, err = m.Hosts.Client(retry.Ensure(retry.Look(ctx)), h.Disk); err == nil {
			a.Space, err = there.Space(ctx, api.SpaceQuery{Name: name, Here: true})
		}
	}
	if err != nil {
		m.Logger.Debug("the space of a host is unknown", "host", h.Name, "err", err)
		a.Space, a.unknown = api.Space{}, fmt.Sprintf("host %s %s", h.Name, whyUnknown(err, h.Disk == m.Here))
	}
	return a
}

// whyUnknown continues a sentence about a host whose count has failed.
func whyUnknown(err error, here bool) string {
	switch {
	case errors.Is(err, scstore.ErrVersion), errors.Is(err, scstore.ErrNotFound):
		return "runs an earlier release, which does not count its space"
	case here || api.Answered(err):
		return "could not count its space"
	}
	return "does not answer"
}

// addToProjects adds volumes to their projects.
func addToProjects(projects []api.ProjectSpace, rows []api.VolumeSpace) {
	byName := map[string]*api.ProjectSpace{}
	for i := range projects {
		byName[projects[i].Name] = &projects[i]
	}
	for _, v := range rows {
		switch p := byName[caller.ProjectOf(v.Name)]; {
		case p == nil:
		case v.Use != nil:
			p.Use.Add(*v.Use)
		case !slices.Contains(p.UnknownHosts, v.Host):
			p.UnknownHosts = append(p.UnknownHosts, v.Host)
		}
	}
}

// snapshots lists the snapshots of places, each with the sum of what the hosts have counted for it.
func (m *Meter) snapshots(places []place, rows []api.VolumeSpace, answers []answer) (list []api.SnapshotSpace) {
	unknown, frees := map[scstore.VolumeID][]string{}, map[string]api.Freed{}
	for _, v := range rows {
		if v.Use == nil {
			unknown[v.ID] = append(unknown[v.ID], v.Host)
		}
	}
	for _, a := range answers {
		for _, s := range a.Snapshots {
			sum := frees[s.Name]
			sum.Add(s.Frees)
			frees[s.Name] = sum
		}
	}
	for _, p := range places {
		if p.branch != nil || len(p.snaps) == 0 {
			continue
		}
		k, _ := m.counter.keepers(p) // the log only fails when the host ends
		for _, snap := range slices.SortedStableFunc(slices.Values(p.snaps), func(a, b meta.Snap) int {
			return cmp.Or(a.Position.Compare(b.Position), cmp.Compare(a.CreatedAtMs, b.CreatedAtMs))
		}) {
			name := p.Name + "@" + snap.Name
			s := api.SnapshotSpace{Name: name, CreatedAt: atMs(snap.CreatedAtMs), HasClones: k.Bases[snap.Position], Frees: frees[name]}
			s.Frees.UnknownHosts = unknown[p.ID]
			list = append(list, s)
		}
	}
	return list
}

// HistoryBytes counts the data of a volume at this host that only its restore points keep.
func (m *Meter) HistoryBytes(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (int64, error) {
	sum, err := m.tallyOf(ctx, id, g)
	return sum.HistoryBytes, err
}

// OlderBytes counts those that its snapshots keep too.
func (m *Meter) OlderBytes(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (int64, error) {
	sum, err := m.tallyOf(ctx, id, g)
	return sum.SnapshotBytes + sum.HistoryBytes, err
}

func (m *Meter) tallyOf(ctx context.Context, id scstore.VolumeID, g meta.GroupID) (space.Tally, error) {
	k, err := m.counter.keepers(place{ID: id, group: g})
	if err != nil {
		return space.Tally{}, err
	}
	return m.counter.tally(ctx, id, k, true)
}

// Frees returns what the removal of volumes, images, branches or snapshots would free, each of another volume.
// Precondition: a dry run has shown that they can be removed. Errors: ErrNotFound.
func (m *Meter) Frees(ctx context.Context, names ...string) (*api.Freed, error) {
	sum := &api.Freed{}
	for _, name := range names {
		places, err := m.selected(ctx, name)
		var counted api.Space
		if err == nil {
			err = m.measure(ctx, api.SpaceQuery{Name: name}, places, &counted)
		}
		if err != nil {
			return nil, fmt.Errorf("count the data of %q: %w", name, err)
		}
		if i := slices.IndexFunc(counted.Snapshots, func(s api.SnapshotSpace) bool { return s.Name == name }); i >= 0 {
			sum.Add(counted.Snapshots[i].Frees)
		} else if places[0].name() == name {
			sum.Add(m.whole(places[len(places)-1], counted.Volumes))
		}
	}
	return sum, nil
}

// whole returns what the removal of all data in rows frees. p is their volume.
func (m *Meter) whole(p place, rows []api.VolumeSpace) (f api.Freed) {
	_, former := m.holders(p)
	for _, disk := range slices.DeleteFunc(former, m.removed) {
		f.TrashHosts = append(f.TrashHosts, m.hostName(disk))
	}
	for _, v := range rows {
		isBase := slices.ContainsFunc(v.Kept, func(k api.KeptFor) bool { return k.Reason == core.ReasonClone.String() })
		switch {
		case v.Use == nil:
			f.UnknownHosts = append(f.UnknownHosts, v.Host)
		case slices.Contains(f.TrashHosts, v.Host):
		case isBase && p.Life == meta.Live: // of a clone in the trash, or of a copy that is still being flattened
			f.AddAt(api.FreedAt{Host: v.Host, LaterBytes: v.Use.Bytes()})
		default:
			f.AddAt(api.FreedAt{Host: v.Host, Bytes: v.Use.Bytes()})
		}
	}
	return f
}
