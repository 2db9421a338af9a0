package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/control/family"
)

// consensus/meta/needs.go says what a VM needs. This file keeps those parts together that no log entry does.

// keepPlacements comes before the log gets a new list of the VM's disks, so that no crash leaves one of them with a weaker placement.
func (d *draft) keepPlacements(ctx context.Context) error {
	return d.Volumes.KeepPlacements(ctx, family.VolumesOf(&d.vm), d.group)
}

// inheritPlacement gives the parts of a VM that have no placement that of the VM.
func (d *draft) inheritPlacement(ctx context.Context) error {
	var ops []meta.Op
	var p meta.Placement
	if err := d.Log.View(d.group, func(s *meta.State) {
		ops = s.Inherited(&d.vm)
		p, _ = s.PlacementOf(d.vm.Disks[0].Volume)
		d.unplaced = slices.DeleteFunc(d.vm.Volumes(), func(id scstore.VolumeID) bool {
			own, _ := s.PlacementOf(id)
			return own.Waits()
		})
	}); err != nil {
		return err
	}
	for _, op := range ops {
		if err := d.propose(ctx, d.group, op); err != nil {
			return err
		}
	}
	return d.Volumes.PlaceCD(ctx, d.vm.CD, p)
}

// protect is the last step of a command that has made or changed a VM: see Volumes.Protect.
func (d *draft) protect(ctx context.Context) error {
	return d.Volumes.Protect(ctx, d.vm.Disks[0].Volume, d.group, d.unplaced...)
}

// CompletePlacements gives the seeds and UEFI variables of this host's VMs the placement of their first disks.
// Earlier releases left them without one, so such a VM did not survive its host. It runs once after each start.
func (m *Manager) CompletePlacements(ctx context.Context) {
	for _, g := range cluster.VolumeGroupIDs() {
		var ops []meta.Op
		find := func(s *meta.State) {
			ops = nil
			for _, vm := range s.VMs() {
				if vm.Host() == m.Self.Disk {
					vm.Disks = vm.Disks[:1] // the placements of other disks were their users' choice
					ops = append(ops, s.Inherited(&vm.VM)...)
				}
			}
		}
		err := m.Log.View(g, find)
		if err == nil && len(ops) > 0 {
			err = m.Log.Read(retry.Begin(ctx, doubtLimit, nil), g, find)
		}
		for _, op := range ops {
			if err == nil {
				err = m.propose(retry.Begin(ctx, 0, nil), g, op)
			}
		}
		if err != nil && ctx.Err() == nil {
			m.Logger.Warn("parts of a VM have no copy until the next start", "err", err)
		}
	}
}

// checkSites returns an error unless the rules of a VM allow the copies of a volume that joins it. Errors: ErrInvalid.
func (d *draft) checkSites(id scstore.VolumeID, g meta.GroupID) error {
	var p meta.Placement
	if err := d.Log.View(g, func(s *meta.State) { p, _ = s.PlacementOf(id) }); err != nil {
		return err
	}
	rules := d.rulesOf(d.vm.Name)
	if i := slices.IndexFunc(p.Sites, func(site meta.SiteID) bool { return !rules.Allows(site) }); i >= 0 {
		return scstore.Hint(fmt.Errorf("volume %q has a copy at site %s, which the rules of %s do not allow: %w", d.nameOf(id), p.Sites[i], d.vm.Name, scstore.ErrInvalid),
			"change the volume's placement first: scstore placement set")
	}
	return nil
}

// InDrive returns a function that reports whether a VM of a host has an image in its CD drive.
func InDrive(log WatchedLog, host meta.HostID) func(image scstore.VolumeID) bool {
	return func(image scstore.VolumeID) (yes bool) {
		for _, g := range cluster.VolumeGroupIDs() {
			_ = log.View(g, func(s *meta.State) { // the log only fails when the host ends
				yes = yes || slices.ContainsFunc(s.VMsWithCD(image), func(vm meta.PlacedVM) bool { return vm.Host() == host })
			})
		}
		return yes
	}
}

// imageOf returns the image behind the export of a CD drive; zero for an empty drive.
func imageOf(export string) (id scstore.VolumeID) {
	_ = id.UnmarshalText([]byte(strings.TrimPrefix(export, ByID))) // else it stays zero
	return id
}

// fetchCD returns once this host has all of the image in a CD drive, so that the guest depends on no other host.
func (p *processes) fetchCD(ctx context.Context, export string) error {
	if export == "" {
		return nil
	}
	if err := p.Replicas.Acquire(ctx, imageOf(export), nil); err != nil {
		return scstore.Hint(fmt.Errorf("fetch the image in its CD drive: %w", err), "start a host that has the image, or eject it with scstore vm set VM --cdrom none")
	}
	return nil
}

// sendCD has the target fetch the image in the CD drive while the guest still runs here. A host of an earlier release
// cannot be asked, and has said in the plan that it has the image.
func (m *migration) sendCD(ctx context.Context) error {
	if m.devices.CD == "" {
		return nil
	}
	m.enter(ctx, "cd")
	there, err := m.Hosts.Client(ctx, m.to)
	if err == nil {
		err = there.Acquire(ctx, imageOf(m.devices.CD), m.progress)
	}
	if err != nil && !errors.Is(err, scstore.ErrNotFound) && !errors.Is(err, scstore.ErrVersion) {
		return fmt.Errorf("send the image in its CD drive: %w", err)
	}
	return nil
}
