package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/asker"
)

// recorder is a service that tells of each change that it makes.
type recorder struct {
	api.Service
	tell   func(context.Context, api.Event)
	logins *failedLogins
}

// Record returns a service that does what s does, and passes each change to tell when it is done.
func Record(s api.Service, tell func(context.Context, api.Event)) api.Service {
	return recorder{s, tell, newFailedLogins()}
}

// did tells of a change, unless it failed, or another host asked for it: that one tells. The sentence begins with
// the kind and the subject. more are names and values of fields; empty values are left out.
func (r recorder) did(ctx context.Context, err error, kind, subject, what string, more ...string) {
	_, passedOn := asker.Host(ctx)
	switch {
	case passedOn, err != nil && !errors.Is(err, scstore.ErrIndeterminate):
		return
	case err != nil:
		kind, what, more = cmp.Or(kind, string(api.KindVolume)), "may have changed: the outcome of a request is unknown", nil
	}
	fields := map[string]string{}
	for pair := range slices.Chunk(more, 2) {
		if pair[1] != "" {
			fields[pair[0]] = pair[1]
		}
	}
	r.tell(ctx, api.Event{Kind: kind, Subject: subject, Text: strings.Join([]string{kind, subject, what}, " "), Fields: fields})
}

func number(n int64) string { return strconv.FormatInt(n, 10) }

// The methods are those of api.Service that change something.

func (r recorder) CreateVolume(ctx context.Context, req api.CreateVolume) (api.Volume, error) {
	v, err := r.Service.CreateVolume(ctx, req)
	r.did(ctx, err, string(api.KindVolume), req.Name, "was created", "size_bytes", number(v.SizeBytes), "from", req.From)
	return v, err
}

func (r recorder) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (api.Volume, error) {
	v, err := r.Service.CreateSnapshot(ctx, name, progress)
	r.did(ctx, err, string(api.KindSnapshot), name, "was created")
	return v, err
}

func (r recorder) Rollback(ctx context.Context, name string, o api.RemoveOptions, progress func(done, total int64)) (api.Rollback, error) {
	v, err := r.Service.Rollback(ctx, name, o, progress)
	if !o.DryRun {
		volume, _, _ := strings.Cut(name, "@")
		r.did(ctx, err, string(api.KindVolume), volume, "was rolled back to "+name, "snapshot", name, "lost_bytes", number(v.LostBytes))
	}
	return v, err
}

func (r recorder) Resize(ctx context.Context, name string, sizeBytes int64) (api.Volume, error) {
	v, err := r.Service.Resize(ctx, name, sizeBytes)
	r.did(ctx, err, string(api.KindVolume), name, fmt.Sprintf("was enlarged to %d bytes", sizeBytes), "size_bytes", number(sizeBytes))
	return v, err
}

func (r recorder) Rename(ctx context.Context, kind api.Kind, name, to string) (api.Volume, error) {
	v, err := r.Service.Rename(ctx, kind, name, to)
	r.did(ctx, err, string(v.Kind), name, "was renamed to "+to, "to", to)
	return v, err
}

func (r recorder) Remove(ctx context.Context, kind api.Kind, name string, o api.RemoveOptions) (api.Removal, error) {
	v, err := r.Service.Remove(ctx, kind, name, o)
	if !o.DryRun {
		r.did(ctx, err, string(v.Volume.Kind), name, "was removed")
	}
	return v, err
}

func (r recorder) BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (api.Import, error) {
	i, err := r.Service.BeginImport(ctx, name, beside, sizeBytes)
	if err != nil {
		return nil, err
	}
	return recordedImport{i, r, name}, nil
}

// recordedImport tells of an image when it gets its name.
type recordedImport struct {
	api.Import
	r    recorder
	name string
}

func (i recordedImport) Commit(ctx context.Context) (api.Volume, error) {
	v, err := i.Import.Commit(ctx)
	i.r.did(ctx, err, string(api.KindImage), i.name, "was imported", "size_bytes", number(v.SizeBytes))
	return v, err
}

func (r recorder) Certify(ctx context.Context, account string, req api.NewCertificate) (api.Certificate, error) {
	v, err := r.Service.Certify(ctx, account, req)
	r.did(ctx, err, api.EventAccount, account, "got a client certificate", "token", v.ID)
	return v, err
}

func (r recorder) NewToken(ctx context.Context, req api.NewToken) (api.Token, error) {
	v, err := r.Service.NewToken(ctx, req)
	r.did(ctx, err, api.EventSite, v.Site, "can be joined with a new token", "token", v.ID)
	return v, err
}

func (r recorder) RemoveToken(ctx context.Context, id string) (api.JoinToken, error) {
	v, err := r.Service.RemoveToken(ctx, id)
	r.did(ctx, err, api.EventSite, v.Site, "can no longer be joined with token "+id, "token", id)
	return v, err
}

func (r recorder) RemoveSite(ctx context.Context, name string) (api.Site, error) {
	v, err := r.Service.RemoveSite(ctx, name)
	r.did(ctx, err, api.EventSite, name, "was removed")
	return v, err
}

func (r recorder) RemoveHost(ctx context.Context, name string, o api.RemoveOptions) (api.HostRemoval, error) {
	v, err := r.Service.RemoveHost(ctx, name, o)
	if !o.DryRun {
		r.did(ctx, err, api.EventHost, name, "was removed from the cluster")
	}
	return v, err
}

func (r recorder) SetPlacement(ctx context.Context, name string, p api.Placement) (api.Placement, error) {
	v, err := r.Service.SetPlacement(ctx, name, p)
	sites := strings.Join(v.Sites, ",")
	r.did(ctx, err, string(api.KindVolume), name, "has its copies at the sites "+sites, "sites", sites, "mode", v.Mode)
	return v, err
}

func (r recorder) Move(ctx context.Context, name string, req api.Move, progress func(done, total int64)) (api.MoveReport, error) {
	v, err := r.Service.Move(ctx, name, req, progress)
	r.did(ctx, err, string(api.KindVolume), name, "was moved to "+v.To, "from", v.From, "to", v.To)
	return v, err
}

func (r recorder) Promote(ctx context.Context, name string, req api.Promote) (api.PromoteReport, error) {
	v, err := r.Service.Promote(ctx, name, req)
	if !req.DryRun {
		r.did(ctx, err, string(api.KindVolume), name, "was taken over by "+v.To, "from", v.Owner, "to", v.To, "lost_epochs", number(int64(v.Epochs)))
	}
	return v, err
}

func (r recorder) Mount(ctx context.Context, dir, options string) (api.Mount, error) {
	v, err := r.Service.Mount(ctx, dir, options)
	r.did(ctx, err, api.EventMount, dir, "was added", "options", options)
	return v, err
}

func (r recorder) Unmount(ctx context.Context, dir string) error {
	err := r.Service.Unmount(ctx, dir)
	r.did(ctx, err, api.EventMount, dir, "was removed")
	return err
}

func (r recorder) CreateNetwork(ctx context.Context, req api.CreateNetwork) (api.Network, error) {
	v, err := r.Service.CreateNetwork(ctx, req)
	r.did(ctx, err, api.EventNetwork, req.Name, "was created", "subnet", v.Subnet)
	return v, err
}

func (r recorder) RemoveNetwork(ctx context.Context, name string) error {
	err := r.Service.RemoveNetwork(ctx, name)
	r.did(ctx, err, api.EventNetwork, name, "was removed")
	return err
}

func (r recorder) AttachPort(ctx context.Context, network, port string, req api.AttachPort) (api.Port, error) {
	v, err := r.Service.AttachPort(ctx, network, port, req)
	r.did(ctx, err, api.EventPort, network+"/"+port, "was attached at host "+v.Host, "host", v.Host, "address", v.Address)
	return v, err
}

func (r recorder) DetachPort(ctx context.Context, network, port string) error {
	err := r.Service.DetachPort(ctx, network, port)
	r.did(ctx, err, api.EventPort, network+"/"+port, "was removed")
	return err
}

func (r recorder) Expose(ctx context.Context, req api.Exposed) (api.Exposed, error) {
	v, err := r.Service.Expose(ctx, req)
	to := fmt.Sprintf("%s/%s:%d", v.Network, v.Port, v.Target)
	r.did(ctx, err, api.EventExposed, number(int64(v.Listen)), "leads to "+to, "to", to)
	return v, err
}

func (r recorder) SetGateway(ctx context.Context, network string, on bool) (api.Network, error) {
	v, err := r.Service.SetGateway(ctx, network, on)
	r.did(ctx, err, api.EventNetwork, network, map[bool]string{true: "has a gateway", false: "has no gateway"}[on], "gateway", strconv.FormatBool(on))
	return v, err
}

func (r recorder) SetDNS(ctx context.Context, network string, servers []string) (api.Network, error) {
	v, err := r.Service.SetDNS(ctx, network, servers)
	r.did(ctx, err, api.EventNetwork, network, "has other name servers", "dns", strings.Join(v.DNS, ","))
	return v, err
}

func (r recorder) SetRouting(ctx context.Context, network string, routing api.Routing) (api.Network, error) {
	v, err := r.Service.SetRouting(ctx, network, routing)
	r.did(ctx, err, api.EventNetwork, network, "has other peers or routes", "router", v.Router)
	return v, err
}

func (r recorder) SetRule(ctx context.Context, network string, rule api.NetRule, remove bool) (api.NetRule, error) {
	v, err := r.Service.SetRule(ctx, network, rule, remove)
	r.did(ctx, err, api.EventNetwork, network, map[bool]string{true: "has lost a rule", false: "has a new rule"}[remove],
		"port", v.Port, "group", v.Group, "direction", v.Direction, "traffic", v.Traffic, "peer", v.Peer, "deny", strconv.FormatBool(v.Deny))
	return v, err
}

func (r recorder) AddAddress(ctx context.Context, address, host string) (api.Address, error) {
	v, err := r.Service.AddAddress(ctx, address, host)
	r.did(ctx, err, api.EventAddress, address, "was added at host "+v.Host, "host", v.Host)
	return v, err
}

func (r recorder) AttachAddress(ctx context.Context, address string, to api.PortName) (api.Address, error) {
	v, err := r.Service.AttachAddress(ctx, address, to)
	what := "was detached"
	if to.Port != "" {
		what = "was attached to " + to.Network + "/" + to.Port
	}
	r.did(ctx, err, api.EventAddress, address, what, "network", to.Network, "port", to.Port)
	return v, err
}

func (r recorder) RemoveAddress(ctx context.Context, address string) error {
	err := r.Service.RemoveAddress(ctx, address)
	r.did(ctx, err, api.EventAddress, address, "was removed")
	return err
}

func (r recorder) Unexpose(ctx context.Context, listen uint16) error {
	err := r.Service.Unexpose(ctx, listen)
	r.did(ctx, err, api.EventExposed, number(int64(listen)), "was closed")
	return err
}

func (r recorder) CreateVM(ctx context.Context, req api.CreateVM) (api.VM, error) {
	v, err := r.Service.CreateVM(ctx, req)
	if req.DryRun {
		return v, err
	}
	r.did(ctx, err, api.EventMachine, req.Name, "was created", "image", req.Image, "volumes", strings.Join(req.Volumes, ","), "from", req.From, "snapshot", req.Snapshot)
	return v, err
}

func (r recorder) ChangeVM(ctx context.Context, name string, req api.ChangeVM) (api.VM, error) {
	v, err := r.Service.ChangeVM(ctx, name, req)
	r.did(ctx, err, api.EventMachine, name, "was changed", "cpus", number(int64(v.CPUs)), "memory_bytes", number(v.MemoryBytes),
		"attached", strings.Join(req.Attach, ","), "detached", strings.Join(req.Detach, ","), "pending", strings.Join(v.Pending, ","))
	return v, err
}

func (r recorder) SnapshotVM(ctx context.Context, name string, req api.SnapshotVM) (api.VMSnapshot, error) {
	v, err := r.Service.SnapshotVM(ctx, name, req)
	r.did(ctx, err, api.EventMachine, name, "has the snapshot "+req.Snapshot, "snapshot", req.Snapshot)
	return v, err
}

func (r recorder) RollbackVM(ctx context.Context, name string, req api.RollbackVM) (api.VMRollback, error) {
	v, err := r.Service.RollbackVM(ctx, name, req)
	if !req.DryRun {
		r.did(ctx, err, api.EventMachine, name, "was rolled back to "+req.Snapshot, "snapshot", req.Snapshot)
	}
	return v, err
}

func (r recorder) StartVM(ctx context.Context, name string) (api.VM, error) {
	v, err := r.Service.StartVM(ctx, name)
	r.did(ctx, err, api.EventMachine, name, "was started at "+v.Host, "host", v.Host)
	return v, err
}

func (r recorder) PauseVM(ctx context.Context, name string) (api.VM, error) {
	v, err := r.Service.PauseVM(ctx, name)
	r.did(ctx, err, api.EventMachine, name, "was paused")
	return v, err
}

func (r recorder) StopVM(ctx context.Context, name string, force bool) (api.VM, error) {
	v, err := r.Service.StopVM(ctx, name, force)
	r.did(ctx, err, api.EventMachine, name, "was stopped", "force", strconv.FormatBool(force))
	return v, err
}

func (r recorder) RemoveVM(ctx context.Context, name string, o api.RemoveOptions) (api.VMRemoval, error) {
	v, err := r.Service.RemoveVM(ctx, name, o)
	if !o.DryRun {
		r.did(ctx, err, api.EventMachine, name, "was removed", "volumes", strings.Join(v.Removed, ","))
	}
	return v, err
}

func (r recorder) MigrateVM(ctx context.Context, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error) {
	v, err := r.Service.MigrateVM(ctx, name, req, progress)
	if !req.DryRun {
		r.did(ctx, err, api.EventMachine, name, "was moved to "+v.To, "from", v.From, "to", v.To)
	}
	return v, err
}

func (r recorder) AddUser(ctx context.Context, req api.AddUser) (api.User, error) {
	v, err := r.Service.AddUser(ctx, req)
	r.did(ctx, err, api.EventAccount, req.Name, "was added", "role", req.Role.String(), "project", req.Project)
	return v, err
}

func (r recorder) RemoveUser(ctx context.Context, name string, dryRun bool) (api.User, error) {
	v, err := r.Service.RemoveUser(ctx, name, dryRun)
	if !dryRun {
		r.did(ctx, err, api.EventAccount, name, "was removed")
	}
	return v, err
}

func (r recorder) SetPassword(ctx context.Context, name string, req api.Password) error {
	err := r.Service.SetPassword(ctx, name, req)
	r.did(ctx, err, api.EventAccount, name, "has a new password")
	return err
}

func (r recorder) SetRole(ctx context.Context, name string, req api.Membership) error {
	err := r.Service.SetRole(ctx, name, req)
	r.did(ctx, err, api.EventAccount, name, fmt.Sprintf("has the role %s in %s", req.Role, cmp.Or(req.Project, "the cluster")), "role", req.Role.String(), "project", req.Project)
	return err
}

func (r recorder) NewUserToken(ctx context.Context, req api.NewUserToken) (api.UserToken, error) {
	v, err := r.Service.NewUserToken(ctx, req)
	r.did(ctx, err, api.EventAccount, req.User, "got a token", "token", v.ID)
	return v, err
}

func (r recorder) RemoveUserToken(ctx context.Context, id string) (api.UserToken, error) {
	v, err := r.Service.RemoveUserToken(ctx, id)
	r.did(ctx, err, api.EventAccount, v.User, "can no longer use "+v.Kind+" "+id, "token", id)
	return v, err
}

func (r recorder) CreateProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	v, err := r.Service.CreateProject(ctx, req)
	r.did(ctx, err, api.EventProject, req.Name, "was created", settings(req)...)
	return v, err
}

func (r recorder) SetProject(ctx context.Context, req api.SetProject) (api.Project, error) {
	v, err := r.Service.SetProject(ctx, req)
	r.did(ctx, err, api.EventProject, req.Name, "was changed", settings(req)...)
	return v, err
}

func (r recorder) RemoveProject(ctx context.Context, name string, dryRun bool) (api.Project, error) {
	v, err := r.Service.RemoveProject(ctx, name, dryRun)
	if !dryRun {
		r.did(ctx, err, api.EventProject, name, "was removed")
	}
	return v, err
}

// settings returns the fields of a project's event.
func settings(p api.SetProject) []string {
	q := p.Quota
	return []string{
		"networks", strings.Join(p.Networks, ","), "volumes", number(q.Volumes), "bytes", number(q.Bytes),
		"machines", number(q.Machines), "memory_bytes", number(q.MemoryBytes), "cpus", number(q.CPUs),
	}
}

func (r recorder) SetPolicy(ctx context.Context, req api.SetPolicy) (api.Policy, error) {
	v, err := r.Service.SetPolicy(ctx, req)
	kind := map[bool]string{true: string(api.KindFolder), false: api.EventMachine}[strings.HasSuffix(v.Name, "/")]
	r.did(ctx, err, kind, cmp.Or(strings.TrimSuffix(v.Name, "/"), req.Name), "has other rules for the scheduler", "schedule", v.Mode, "hours", v.Hours,
		"near", strings.Join(v.Near, ","), "apart", strings.Join(v.Apart, ","), "sites", strings.Join(v.Sites, ","))
	return v, err
}
