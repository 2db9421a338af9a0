package volumes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/storage/users"
)

// Users answers "who is using this disk?" for the whole cluster. Every command that can harm a user asks it, and package
// users says what the answer means for that command.
type Users struct {
	*state
	local *LocalUse
}

// question selects users.
type question struct {
	of      place         // its users, with those of the rest of its volume; zero: those of all volumes, without VMs
	hosts   []meta.HostID // at which to look; nil: all
	onlyNBD bool          // the programs that use mounts do not matter
	export  string        // see api.UserQuery
}

// roster lists users, and says where there may be more.
type roster struct {
	users   []api.VolumeUser
	unknown map[string]error // by name, the hosts that have not answered
}

func (a roster) unknownAt() []string { return slices.Sorted(maps.Keys(a.unknown)) }

// find lists users of every kind. It asks all hosts at once, and does not wait for those that are known to be down.
func (us *Users) find(ctx context.Context, q question) roster {
	a := roster{unknown: map[string]error{}}
	hosts := q.hosts
	if hosts == nil {
		hosts = us.answering(a.unknown)
	}
	lists, errs := make([][]api.VolumeUser, len(hosts)), make([]error, len(hosts))
	var asking sync.WaitGroup
	for i, host := range hosts {
		if host != us.Here {
			asking.Go(func() { lists[i], errs[i] = us.ask(ctx, host, q) })
		}
	}
	if !q.of.ID.IsZero() && q.of.branch == nil {
		a.users = us.Machines.MachinesUsing(q.of.Record, q.of.group)
	}
	if q.export != "" {
		a.users = us.local.guestsOf(q.export)
	} else if slices.Contains(hosts, us.Here) {
		a.users = append(a.users, us.local.list(q.of.key().id, !q.onlyNBD)...)
	}
	asking.Wait()
	for i, host := range hosts {
		a.users = append(a.users, lists[i]...)
		if errs[i] != nil {
			a.unknown[us.hostName(host)] = errs[i]
		}
	}
	return a
}

// answering returns the hosts that can have users and are worth asking. It enters those that are down into unknown.
func (us *Users) answering(unknown map[string]error) []meta.HostID {
	all, _ := us.hosts() // the log only fails when the host ends
	list, silent := []meta.HostID{us.Here}, us.Hosts.Silent()
	for _, h := range all {
		switch {
		case h.Disk == us.Here, h.State == meta.HostRemoved, h.Witness:
		case silent[h.Disk]:
			unknown[h.Name] = scstore.ErrUnreachable
		default:
			list = append(list, h.Disk)
		}
	}
	return list
}

// ask returns the users at another host.
func (us *Users) ask(ctx context.Context, host meta.HostID, q question) ([]api.VolumeUser, error) {
	patience := askTimeout
	if q.hosts != nil { // the command needs this host anyway
		patience = currentTimeout
	}
	ctx, cancel := context.WithTimeoutCause(retry.Begin(ctx, patience, nil), patience, fmt.Errorf("no answer within %v: %w", patience, scstore.ErrUnreachable))
	defer cancel()
	there, err := us.Hosts.Client(ctx, host)
	if err != nil {
		return nil, err
	}
	query := api.UserQuery{NBD: q.onlyNBD, Export: q.export}
	if id := q.of.key().id; !id.IsZero() {
		query.Volume = id.String()
	}
	list, err := there.LocalUsers(ctx, query)
	if api.Answered(err) && query.Volume != "" {
		return askEarlierRelease(ctx, there, us.hostName(host), q.of)
	}
	return list, err
}

// askEarlierRelease returns what a host of release 0.4 knows: the writers of a volume, or else the number of connections.
func askEarlierRelease(ctx context.Context, there *api.Client, host string, p place) (list []api.VolumeUser, err error) {
	u := api.VolumeUser{Kind: api.UserNBD, Name: "an NBD client", Host: host, Volume: p.key().id, Snapshot: p.key().snap}
	if !p.readOnly() {
		found, err := there.VolumeWriters(ctx, p.Name)
		if err != nil {
			return nil, err
		}
		if found.Domain != "" {
			u.Kind, u.Guest = api.UserDomain, found.Domain
		}
		if len(found.Writers) > 0 {
			u.Name, u.Writes = strings.Join(found.Writers, ", "), true
			return []api.VolumeUser{u}, nil
		}
	}
	v, err := there.Get(ctx, KindOf(p.Kind), p.name())
	if u.Connections = v.Connections; u.Connections > 0 {
		list = append(list, u)
	}
	return list, err
}

// intent is a change that a command is about to make.
type intent struct {
	question
	change users.Change
	force  bool
	// holdsSlot says that no new use can begin meanwhile, so a domain that is starting would wait in vain.
	holdsSlot bool
	// ignores selects the users that the command acts for, or that it does not concern; it may be nil.
	ignores func(api.VolumeUser) bool
}

// at returns the intent for a change that concerns only the users at one host.
func at(host meta.HostID, p place, change users.Change) intent {
	return intent{of: p, hosts: []meta.HostID{host}, change: change}
}

// underSlot returns the intent for a change at this host, whose caller has locked the slot of the place.
func (us *Users) underSlot(p place, change users.Change) intent {
	in := at(us.Here, p, change)
	in.holdsSlot = true
	return in
}

func isOwnVM(u api.VolumeUser) bool { return u.Kind == api.UserVM }

// check returns the users that a change would interrupt, or an error that names those who prevent it. A host that does
// not answer prevents nothing, because people have to be able to deal with its loss. Errors: ErrBusy.
func (us *Users) check(ctx context.Context, in intent) (interrupted roster, err error) {
	request := users.Request{Change: in.change, Snapshot: in.of.key().snap, Host: us.hostName(us.Here), Force: in.force}
	for begun, pause := time.Now(), ownerPeriod; ; pause = min(2*pause, closePatience/4) {
		a := us.find(ctx, in.question)
		if in.ignores != nil {
			a.users = slices.DeleteFunc(a.users, in.ignores)
		}
		for i, u := range a.users {
			if u.Kind == api.UserVM && !u.Writes && us.Machines.HasProcess(ctx, in.of.ID, in.of.group) {
				a.users[i].Writes, a.users[i].State = true, users.Exiting
			}
		}
		var refusing []api.VolumeUser
		if refusing, a.users = request.Judge(a.users); time.Since(begun) >= in.patienceWith(refusing) {
			return a, request.Refusal(refusing)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return a, request.Refusal(refusing)
		}
	}
}

// patienceWith returns how long it is worth waiting until all of some users have gone by themselves.
func (in intent) patienceWith(list []api.VolumeUser) (patience time.Duration) {
	for i, u := range list {
		each := closePatience
		if u.Kind == api.UserDomain && u.State == users.Starting && !in.holdsSlot {
			each += startPatience
		} else if u.Kind == api.UserMount && u.State == users.Exiting {
			each = finishPatience
		} else if (u.Kind == api.UserVM || u.Kind == api.UserCD) && u.State != users.Exiting {
			each = 0
		}
		if i == 0 || each < patience {
			patience = each
		}
	}
	return patience
}

// refusal is check for a caller that interrupts nobody.
func (us *Users) refusal(ctx context.Context, in intent) error {
	_, err := us.check(ctx, in)
	return err
}

// checkNoWriter returns an error unless a host says that nobody there can write a volume. Errors: ErrBusy; those of the
// host.
func (us *Users) checkNoWriter(ctx context.Context, host meta.HostID, p place, ignores func(api.VolumeUser) bool) error {
	in := at(host, p, users.Start)
	in.ignores = ignores
	a, err := us.check(ctx, in)
	if err != nil {
		return fmt.Errorf("volume %q: %w", p.Name, err)
	}
	return a.unknown[us.hostName(host)]
}

// checkBelow is check for the rename of a folder. Errors: ErrBusy.
func (us *Users) checkBelow(ctx context.Context, folder string) (interrupted roster, err error) {
	return us.check(ctx, intent{onlyNBD: true, change: users.Rename, ignores: func(u api.VolumeUser) bool {
		return !strings.HasPrefix(us.local.records.nameOf(u.Volume), folder+"/")
	}})
}

// evict repeats a check at this host, and then ends the connections to a place here. Precondition: s is the slot of that
// place, and s.mu is held, so no new use begins. Errors: ErrBusy.
func (us *Users) evict(ctx context.Context, in intent, s *slot) error {
	if !in.of.readOnly() {
		if err := us.checkNotAnnounced(in.of.entry); err != nil {
			return err
		}
	}
	in.hosts, in.holdsSlot = []meta.HostID{us.Here}, true
	if err := us.refusal(ctx, in); err != nil {
		return err
	}
	us.local.uses.disconnect(in.of.key(), false)
	if !us.local.uses.unused(ctx, s) {
		return fmt.Errorf("connections did not end within %s: %w", drainTimeout, scstore.ErrBusy)
	}
	return nil
}

// disconnect ends the connections of the readers of a place that was removed by force. Those whose host misses the
// request read on until they close.
func (us *Users) disconnect(ctx context.Context, key slotKey, readers []api.VolumeUser) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	all, _ := us.hosts() // the log only fails when the host ends
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, h := range all {
		switch {
		case h.State == meta.HostRemoved || !slices.ContainsFunc(readers, func(u api.VolumeUser) bool { return u.Host == h.Name }):
		case h.Disk == us.Here:
			us.local.uses.disconnect(key, true)
		default:
			asking.Go(func() {
				there, err := us.Hosts.Client(ctx, h.Disk)
				if err == nil {
					err = there.Disconnect(ctx, api.Disconnect{Volume: key.id, Snapshot: key.snap})
				}
				if err != nil {
					us.Logger.Warn("the readers of something that was removed stay connected", "host", h.Name, "err", err)
				}
			})
		}
	}
}

// look begins to find users for a description, if its caller shows them. The function that it returns adds them.
func (us *Users) look(ctx context.Context, of place) (add func(*api.Volume, place)) {
	if !api.ShowsUsers(ctx) {
		return func(*api.Volume, place) {}
	}
	found := make(chan roster, 1)
	go func() { found <- us.find(ctx, question{of: of}) }()
	index := sync.OnceValues(func() (map[scstore.VolumeID][]api.VolumeUser, []string) {
		a, byVolume := <-found, map[scstore.VolumeID][]api.VolumeUser{}
		for _, u := range a.users {
			byVolume[u.Volume] = append(byVolume[u.Volume], u)
		}
		return byVolume, a.unknownAt()
	})
	return func(v *api.Volume, p place) {
		if of.ID.IsZero() && p.group != 0 {
			v.Users = us.Machines.MachinesUsing(p.Record, p.group)
		}
		byVolume, unknownAt := index()
		for _, u := range byVolume[v.ID] {
			if p.snap == nil || u.Snapshot == p.snap.Name {
				v.Users = append(v.Users, u)
			}
		}
		v.UsersUnknownAt = unknownAt
	}
}
