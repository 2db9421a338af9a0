package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"scstore"

	"golang.org/x/sync/errgroup"

	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/blueprint"
	"scstore/internal/backup/target"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/volumes"
)

// Restorer creates VMs and volumes from backups.
type Restorer struct {
	*state
	catalog *Catalog
	orders  *orders
}

// restoration is one restore, until its volumes exist. After that the replicas go on by themselves.
type restoration struct {
	*state
	place      *place
	manifest   *archive.Manifest
	definition definition
	machine    *blueprint.Machine                    // nil unless a VM is restored
	ids        map[scstore.VolumeID]scstore.VolumeID // of the new volumes, by those in the backup
	postponed  []folderField                         // of the settings
	out        api.Restored
}

func (r *restoration) warn(format string, args ...any) {
	r.out.Warnings = append(r.out.Warnings, fmt.Sprintf(format, args...))
}

func (r *restoration) builder() blueprint.Builder {
	return blueprint.Builder{Log: r.Log, Networks: r.Networks, Warn: r.warn}
}

// RestoreBackup is that of api.Backups.
func (rs *Restorer) RestoreBackup(ctx context.Context, req api.RestoreBackup) (api.Restored, error) {
	ctx = target.Urgent(retry.Ensure(ctx))
	r, err := rs.begin(ctx, req)
	if err == nil && req.Name == api.SettingsName {
		err = r.restoreSettings(ctx, req)
	} else if err == nil {
		if err = r.plan(req); err == nil && !req.DryRun {
			err = r.create(ctx, rs.orders)
		} else if err == nil {
			r.checkSpace(ctx)
			err = r.Log.CheckSpace()
		}
	}
	if errors.Is(err, scstore.ErrCorrupt) {
		err = scstore.Hint(err, "find an intact backup with scstore backup verify, and select it: scstore backup restore NAME --at TIME")
	}
	if err != nil {
		return api.Restored{}, fmt.Errorf("restore %q: %w", req.Name, err)
	}
	return r.out, nil
}

// begin finds and reads the backup of a request, if the caller may have all its disks.
func (rs *Restorer) begin(ctx context.Context, req api.RestoreBackup) (r *restoration, err error) {
	r = &restoration{state: rs.state, ids: map[scstore.VolumeID]scstore.VolumeID{}, out: api.Restored{Name: cmp.Or(req.As, req.Name), Volumes: []string{}, DryRun: req.DryRun}}
	if err := control.CatchUp(ctx, rs.Log); err != nil {
		return nil, err
	} else if r.place, err = rs.targets.named(req.Target); err != nil {
		return nil, err
	}
	if r.manifest, err = rs.catalog.choose(ctx, r.place, req, r.warn); err != nil {
		return nil, err
	}
	if err := r.place.store.Shortfall(); err != nil {
		r.warn("newer backups that somebody has hidden would not have been seen: %v", err)
	}
	r.out.Backup = describeBackup(req.Target, r.manifest.Label, r.manifest.Backup)
	r.out.OtherCluster = r.manifest.Cluster != rs.clusterID()
	if r.manifest.Name != req.Name { // it is one disk of a VM
		req.Of, r.manifest.Disks = api.SubjectVolume, slices.DeleteFunc(r.manifest.Disks, func(d archive.Disk) bool { return d.Name != req.Name })
	}
	for _, d := range r.manifest.Disks {
		if caller.ProjectOf(d.Name) != caller.ProjectOf(req.Name) && caller.NeedCluster(ctx, scstore.RoleOperator) != nil {
			return nil, fmt.Errorf("one of its disks was in another project: %w", scstore.ErrDenied)
		}
		var id scstore.VolumeID
		rand.Read(id[:])
		r.ids[d.ID] = id
	}
	return r, r.readDefinition(req.Of != api.SubjectVolume)
}

// readDefinition reads what the manifest says beyond its disks. Errors: ErrVersion.
func (r *restoration) readDefinition(withVM bool) error {
	m := r.manifest
	understood := json.Unmarshal(m.Definition, &r.definition) == nil && (len(m.Disks) > 0) != (m.Name == api.SettingsName)
	if vm := r.definition.VM; understood && withVM && vm != nil {
		r.machine = vm.Read()
		understood = r.machine != nil && !slices.ContainsFunc(r.machine.Record.Volumes(), func(id scstore.VolumeID) bool { return m.Disk(id) == nil })
	}
	if !understood {
		return scstore.Hint(fmt.Errorf("this release cannot read its definition: %w", scstore.ErrVersion), "use the release that made the backup, or restore only the disks: scstore backup restore NAME --volume")
	}
	return nil
}

// plan chooses the names, and checks that they are free. Errors: ErrExists, ErrInvalid, ErrDenied.
func (r *restoration) plan(req api.RestoreBackup) error {
	if now := r.families.ProjectID(req.Name); req.As == "" && now != "" && now != r.manifest.Project {
		return scstore.Hint(fmt.Errorf("the folder now belongs to a different project than when the backup was made: %w", scstore.ErrDenied), "to restore into the current project anyway, repeat the name: scstore backup restore NAME --as NAME")
	}
	taken, err := false, meta.ValidateName(r.out.Name)
	if r.out.VM = r.machine != nil; r.out.VM {
		r.out.Amount = api.Amount{Machines: 1, CPUs: int64(r.machine.Record.CPUs), MemoryBytes: r.machine.Record.MemoryBytes}
		r.view(meta.GroupNamespace, func(s *meta.State) { _, taken = s.VMName(r.out.Name) })
	}
	if taken {
		err = fmt.Errorf("virtual machine %q: %w", r.out.Name, scstore.ErrExists)
	}
	for i := 0; i < len(r.manifest.Disks) && err == nil; i++ {
		d := r.manifest.Disks[i]
		name := blueprint.Renamed(d.Name, req.Name, r.out.Name)
		if slices.Contains(r.out.Volumes, name) { // two disks from different folders
			name += fmt.Sprint("-", i+1)
		}
		r.out.Volumes, r.out.Amount.Volumes, r.out.Amount.Bytes = append(r.out.Volumes, name), r.out.Amount.Volumes+1, r.out.Amount.Bytes+d.LengthBytes
		err = r.Disks.CheckName(name)
	}
	if errors.Is(err, scstore.ErrExists) {
		return scstore.Hint(err, "a restore never overwrites: remove the existing VM or volume first, or choose another name with scstore backup restore NAME --as NEW")
	}
	return err
}

// create creates the volumes, and then the VM. After an error it removes them again. After a crash, its order is completed.
func (r *restoration) create(ctx context.Context, orders *orders) error {
	done, err := orders.place(ctx, r)
	if err != nil {
		return err
	}
	g, named, err := r.createVolumes(ctx)
	ctx = retry.Anew(ctx)
	defer done(ctx)
	if err == nil && r.machine != nil {
		failpoint.Hit("restore:volumes")
		err = r.createVM(ctx, g)
	}
	if err != nil {
		r.undo(ctx, named)
		return err
	}
	r.completeVolumes(ctx, g)
	return nil
}

func (r *restoration) completeVolumes(ctx context.Context, g meta.GroupID) {
	for _, d := range r.manifest.Disks {
		r.recordDescent(ctx, descent{ID: r.ids[d.ID], Disk: d.ID})
	}
	r.forgetDescents(ctx, 2*len(r.ids))
	r.restorePolicies(ctx, g)
}

func (r *restoration) undo(ctx context.Context, named []string) {
	var ports []meta.Op
	r.view(meta.GroupNamespace, func(s *meta.State) {
		for _, n := range s.NetworksAt(slices.Collect(maps.Values(r.ids))...) {
			for _, p := range n.Ports {
				ports = append(ports, meta.DetachPort{Network: n.Name, Name: p.Name})
			}
		}
	})
	var err error
	for i := 0; i < len(ports) && err == nil; i++ {
		_, err = r.propose(ctx, meta.GroupNamespace, ports[i])
	}
	for i := 0; i < len(named) && err == nil; i++ {
		err = r.Disks.Discard(ctx, named[i])
	}
	if err != nil {
		r.Logger.Warn("a failed restore has left volumes", "volume", r.out.Name, "err", err)
	}
}

// createVolumes gives each name in the result a volume.
func (r *restoration) createVolumes(ctx context.Context) (g meta.GroupID, named []string, err error) {
	r.place.DropCaches() // a drill has to prove what the target has now
	list := make([]volumes.Restored, len(r.manifest.Disks))
	ids := make([]scstore.VolumeID, len(list))
	disks, reading := errgroup.WithContext(ctx)
	for i := range list {
		d := &r.manifest.Disks[i]
		ids[i] = r.ids[d.ID]
		list[i] = volumes.Restored{
			ID: ids[i], Name: r.out.Volumes[i], SizeBytes: d.SizeBytes, LengthBytes: d.LengthBytes,
			FormerName: d.Name, Permissions: r.definition.Permissions[d.ID],
		}
		disks.Go(func() (err error) {
			list[i].Restoration, err = r.outline(reading, d)
			return err
		})
	}
	disks.Go(func() error { return r.hold(reading, ids) })
	if err = r.place.failed(disks.Wait()); err == nil {
		space := r.reserve(ctx, list)
		defer space.End()
		g, named, err = r.Disks.Create(ctx, list)
	}
	if err != nil {
		r.noteRestoreDamage(ctx, r.place, r.manifest, err)
		_ = r.place.Release(ctx, r.manifest.Backup, ids...) // otherwise it ends after archive.Grace
	}
	return g, named, err
}

// hold keeps the pruners of all clusters from the backup.
func (r *restoration) hold(ctx context.Context, ids []scstore.VolumeID) error {
	err := r.place.Hold(ctx, r.manifest.Backup, ids...)
	if err != nil && !errors.Is(err, scstore.ErrCorrupt) {
		r.warn("the target cannot be written, so another cluster that uses it could delete the backup during the restore: %v", err)
		return nil
	}
	return err
}

func (r *restoration) outline(ctx context.Context, d *archive.Disk) (out replica.Restoration, err error) {
	reader, err := r.place.OpenDisk(ctx, r.manifest, d)
	if err != nil {
		return out, err
	}
	out.Memo = encode(origin{api.LastBackup{Target: r.place.Name, At: &r.out.Backup.At}, r.manifest.Backup, d.ID})
	out.Boot, _ = reader.Boot(ctx) // without it, the guest only boots more slowly
	out.Outline, err = reader.Outline(ctx)
	return out, err
}

// reserve reserves the space for all volumes. A restore that does not fit goes on with a warning, because its guest can
// run from the target until there is space.
func (r *restoration) reserve(ctx context.Context, list []volumes.Restored) *budget.Work {
	sizes := budget.Sizes{}
	for i, v := range list {
		sizes[v.ID] = int64(min(scstore.CountBlocks(v.Outline), r.manifest.Disks[i].StoredBlocks())) * scstore.BlockSize
	}
	space := r.askForSpace(ctx, sizes, false)
	for i := range list {
		list[i].Space, list[i].DataBytes = space, sizes[list[i].ID]
	}
	return space
}

// checkSpace is reserve for a dry run, which reads no outlines.
func (r *restoration) checkSpace(ctx context.Context) {
	sizes := budget.Sizes{}
	for _, d := range r.manifest.Disks {
		sizes[r.ids[d.ID]] = min(int64(d.StoredBlocks())*scstore.BlockSize, d.LengthBytes)
	}
	r.askForSpace(ctx, sizes, true)
}

func (r *restoration) askForSpace(ctx context.Context, sizes budget.Sizes, dryRun bool) *budget.Work {
	space, err := r.Disks.Reserve(ctx, sizes, dryRun)
	if short, ok := errors.AsType[*budget.ShortError](err); ok {
		r.warn("it needs up to %d MiB, and this host has %d MiB free; until all of it fits, it depends on the target",
			short.NeedsBytes>>20, max(short.NeedsBytes-short.MissingBytes, 0)>>20)
	}
	return space
}

// adaptVM gives the VM its new name and volumes. It keeps its UUID only if it is the same VM, and tells its guest that time has gone back.
func (r *restoration) adaptVM(name string) {
	vm := blueprint.WithVolumes(&r.machine.Record, r.ids)
	isCopy := name != vm.Name
	for _, g := range cluster.VolumeGroupIDs() {
		r.view(g, func(s *meta.State) {
			_, taken := s.VM(vm.ID)
			isCopy = isCopy || taken
		})
	}
	if isCopy {
		rand.Read(vm.ID[:])
		vm.Autostart, vm.CreatedAtMs = 0, r.wallClock().UnixMilli()
	}
	vm.Name, vm.Identity.Generation = name, vm.Identity.Generation+1
	r.machine.Record = vm
}

func (r *restoration) createVM(ctx context.Context, g meta.GroupID) error {
	r.adaptVM(r.out.Name)
	if caller.NeedCluster(ctx, scstore.RoleOperator) == nil {
		networks, err := r.newImport()
		if err != nil {
			return err
		}
		networks.putAll(ctx)
	}
	vm := &r.machine.Record
	r.view(meta.GroupNamespace, func(s *meta.State) {
		if path, named := s.Path(vm.CD); !vm.CD.IsZero() && (!named || path != r.definition.CD) {
			r.warn("its CD drive is empty, because image %s is not part of a backup", r.definition.CD)
			vm.CD, vm.Boot = scstore.VolumeID{}, ""
		}
		for i, c := range r.machine.Cards { // in another cluster, only its name says which network is meant
			now, _ := s.Network(c.Network)
			r.machine.Cards[i].VNI, r.machine.Cards[i].Volume = now.VNI, r.ids[c.Volume]
		}
	})
	return r.builder().CreateVM(ctx, r.machine, g)
}

// restorePolicies gives the volumes their limits, and under their own names their history policies too. It does not bring
// back a backup policy, or a test of a restore in another cluster would begin to write to the target.
func (r *restoration) restorePolicies(ctx context.Context, g meta.GroupID) {
	ops, err := decodeOps[meta.SetSetting](r.definition.Policies)
	lacksHistory := false
	for _, op := range ops {
		switch op.Of = r.ids[op.Of]; {
		case err != nil || op.Of.IsZero():
		case op.Tag == meta.TagHistory && r.out.Name != r.manifest.Name:
			lacksHistory = true
		default:
			_, err = r.propose(ctx, meta.GroupNamespace, op)
		}
	}
	if lacksHistory {
		r.warn("it had a history policy of its own, which it does not get under another name: set one with scstore history set")
	}
	if err != nil {
		r.warn("it lacks its history policy or its limits: %v", err)
	}
	if len(r.definition.Sites) > 0 {
		r.warn("it had a placement of its own, for the sites %v: set one again with scstore placement set", r.definition.Sites)
	}
	f, ok := r.families.Of(family.Key{ID: r.ids[r.manifest.Disks[0].ID], Group: g})
	if ok && len(resolve(r.policies.Tree(), &f)) == 0 {
		r.warn("no backup policy applies to it yet: set one with scstore backup set")
	}
}

// Rehearsal is a VM of a backup whose volumes exist, for a drill.
type Rehearsal struct {
	*blueprint.Machine
	Networks []blueprint.Network
	Group    meta.GroupID
	At       time.Time
}

// Rehearse restores the volumes of a VM into a folder. The caller creates the VM, and removes everything, also after an error.
func (rs *Restorer) Rehearse(ctx context.Context, req api.RestoreBackup, folder string) (out Rehearsal, err error) {
	ctx, req.Of = target.Urgent(ctx), api.SubjectVM
	if l := rs.livingOf(req); l != nil && len(l.Anchors) > 0 { // a drill is about the VM's own backups
		req.Cluster = api.ThisCluster
	}
	r, err := rs.begin(ctx, req)
	if err != nil {
		return out, err
	} else if r.machine == nil {
		return out, fmt.Errorf("it is not a virtual machine: %w", scstore.ErrInvalid)
	}
	for _, d := range r.manifest.Disks {
		r.out.Volumes = append(r.out.Volumes, folder+"/"+r.ids[d.ID].String())
	}
	r.definition.Permissions = nil // the disks of a drill are private
	g, _, err := r.createVolumes(ctx)
	r.adaptVM(folder + "/" + req.Name)
	return Rehearsal{r.machine, r.definition.Networks, g, r.out.Backup.At}, err
}
