package volumes

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/history/rules"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/users"
)

// guestsName is the folder of the guests.Registry, in the store's folder.
const guestsName = "guests"

// LocalUse knows the users at this host.
type LocalUse struct {
	*state
	records *records
	names   *Names
	uses    *uses
	guests  *guests.Registry
	starts  starts
}

// list returns the users of a volume, or of all if id is zero. The VMs of scstore are left out, because the log has them.
func (l *LocalUse) list(id scstore.VolumeID, withMount bool) []api.VolumeUser {
	var list, mounted []api.VolumeUser
	for _, u := range l.uses.users(id) {
		if u.Kind == api.UserMount {
			mounted = append(mounted, u)
		} else if u.Kind != api.UserVM {
			list = append(list, u)
		}
	}
	if withMount {
		list = append(list, l.Mount.Programs(id, mounted)...)
	}
	for _, each := range replica.Exporting(l.Replicas) {
		if id.IsZero() || each == id {
			list = append(list, api.VolumeUser{Kind: api.UserBackup, Name: "a running backup", Volume: each})
		}
	}
	return merged(slices.Concat(list, l.idleGuests(id), l.starts.users(id)), l.hostName(l.Here))
}

// merged returns one entry for all connections of a user, in a fixed order.
func merged(list []api.VolumeUser, host string) []api.VolumeUser {
	compare := func(a, b api.VolumeUser) int {
		return cmp.Or(bytes.Compare(a.Volume[:], b.Volume[:]), cmp.Compare(a.Snapshot, b.Snapshot), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	}
	slices.SortFunc(list, compare)
	out := []api.VolumeUser{}
	for _, u := range list {
		if last := len(out) - 1; last >= 0 && compare(out[last], u) == 0 {
			out[last].Connections += u.Connections
			out[last].Writes = out[last].Writes || u.Writes
			continue
		}
		u.Host = host
		out = append(out, u)
	}
	return out
}

// idleGuests returns the guests that have not connected since a restart of this host, and will with their next request.
func (l *LocalUse) idleGuests(id scstore.VolumeID) (list []api.VolumeUser) {
	for _, g := range l.guests.Find(func(g guests.Use) bool { return g.Connections == 0 && (id.IsZero() || g.Volume == id) }) {
		u, exists := guestUser(g.Process), true
		u.Volume, u.Writes = g.Volume, g.Writes()
		if !g.Writes() {
			u.Snapshot, exists = l.snapshotOf(g)
		}
		if exists && !g.Displaced {
			list = append(list, u)
		}
	}
	return list
}

// snapshotOf returns the name of the snapshot or restore point that a guest reads, which is empty for an image.
func (l *LocalUse) snapshotOf(g guests.Use) (name string, exists bool) {
	names := []string{""}
	_ = l.volumeGroups(func(s *meta.State) { // the log only fails when the host ends
		for _, snap := range s.Snapshots(g.Volume) {
			names = append(names, snap.Name)
		}
		for _, p := range s.Past().Points(g.Volume) {
			names = append(names, rules.PointName(p.AtMs))
		}
	})
	for _, name := range names {
		if guests.ExportSum(name) == g.Fixed.Snapshot {
			return name, true
		}
	}
	return "", false
}

// guestsOf returns the guests that have opened an export, each with the volume that had this name then.
func (l *LocalUse) guestsOf(export string) []api.VolumeUser {
	var list []api.VolumeUser
	sum := guests.ExportSum(export)
	for _, g := range l.guests.Find(func(g guests.Use) bool { return g.Export == sum }) {
		u := guestUser(g.Process)
		u.Volume = g.Volume
		if g.Displaced {
			u.State = users.Lost
		}
		list = append(list, u)
	}
	return merged(list, l.hostName(l.Here))
}

func guestUser(p guests.Process) api.VolumeUser {
	u := api.VolumeUser{Kind: api.UserQEMU, Name: p.String(), Guest: p.Domain, UUID: p.UUID}
	if p.Domain != "" {
		u.Kind = api.UserDomain
	} else if p.Device != "" {
		u.Kind = api.UserDevice
	}
	return u
}

// isWritten reports whether anybody at this host can write a volume, apart from its VM.
func (l *LocalUse) isWritten(id scstore.VolumeID) bool {
	return slices.ContainsFunc(l.list(id, true), func(u api.VolumeUser) bool { return u.Writes })
}

// LocalUsers is that of api.Using.
func (l *LocalUse) LocalUsers(_ context.Context, q api.UserQuery) ([]api.VolumeUser, error) {
	if q.Export != "" {
		return l.guestsOf(q.Export), nil
	}
	var id scstore.VolumeID
	if q.Volume != "" {
		if err := id.UnmarshalText([]byte(q.Volume)); err != nil {
			return nil, err
		}
	}
	return l.list(id, !q.NBD), nil
}

// Disconnect is that of api.Using.
func (l *LocalUse) Disconnect(_ context.Context, req api.Disconnect) error {
	l.uses.disconnect(slotKey{req.Volume, req.Snapshot}, true)
	return nil
}

// VolumeWriters is that of api.Announcing.
func (l *LocalUse) VolumeWriters(ctx context.Context, name string) (api.Writers, error) {
	p, err := l.names.findVolume(ctx, name)
	if err != nil {
		return api.Writers{}, err
	}
	out := api.Writers{Writers: []string{}}
	for _, u := range l.list(p.ID, true) {
		if u.Writes {
			out.Writers, out.Domain = append(out.Writers, u.Name), cmp.Or(out.Domain, u.Guest)
		}
	}
	return out, nil
}

// Clients returns the guests and programs that depend on this host. An export is among the jobs, and the next owner
// continues a backup.
func (l *LocalUse) Clients() (list []api.Dependent) {
	for _, u := range l.list(scstore.VolumeID{}, true) {
		d := api.Dependent{Kind: api.DependsClient, Name: l.records.nameOf(u.Volume), User: u.Name, Hint: "stop that guest or program, or let it use another host"}
		if u.Snapshot != "" {
			d.Name += "@" + u.Snapshot
		}
		if u.Kind == api.UserDomain {
			d.Hint = "shut the domain down, or migrate it: virsh migrate --live " + shell.Operand(u.Guest) + " URI"
		}
		if u.Kind != api.UserBackup && u.Kind != api.UserExport {
			list = append(list, d)
		}
	}
	return list
}
