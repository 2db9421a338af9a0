package machines

import (
	"cmp"
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	subject.Table(c, s.vmNames, MaxVMNames, cmp.Compare[string], func(v *VMName) string { return v.Name }, func(c *subject.Codec, v *VMName) { v.wire(c) })
	subject.Table(c, s.vms, MaxVMs, subject.CompareBytes[VMID], func(v *VM) VMID { return v.ID }, func(c *subject.Codec, v *VM) {
		v.wire(c)
		subject.Octet(c, &v.Wanted)
		subject.Number(c, &v.Run)
		subject.Word(c, &v.Restarts)
		v.Report.wire(c)
		if s.group.Level >= subject.LevelDevices {
			v.wireSettings(c)
			subject.Number(c, &v.Peak.Run)
			subject.Word(c, &v.Peak.CPUs)
			subject.Number(c, &v.Peak.MemoryBytes)
		}
		if s.group.Level >= subject.LevelOrigins {
			v.Layout.wire(c)
			subject.List(c, &v.Snapshots, subject.MaxSnapshots, wireSnapshot)
		}
		if s.group.Level >= subject.LevelIdentity {
			v.Identity.wire(c)
		}
		if s.group.Level >= subject.LevelScopes {
			subject.Number(c, &v.PausedRun)
		}
	})
	if c.Mode == subject.Reading {
		s.index = indexOf(s.vms)
	}
}

func (n *VMName) wire(c *subject.Codec) {
	subject.Text(c, &n.Name, subject.MaxNameBytes)
	c.Fixed(n.ID[:])
	subject.Number(c, &n.Group)
}

// wire walks the definition of a VM.
func (v *VM) wire(c *subject.Codec) {
	c.Fixed(v.ID[:])
	subject.Text(c, &v.Name, subject.MaxNameBytes)
	subject.Word(c, &v.CPUs)
	subject.Text(c, &v.CPUModel, subject.MaxSegmentBytes)
	subject.Number(c, &v.MemoryBytes)
	subject.List(c, &v.Disks, MaxVMDisks, func(c *subject.Codec, d *VMDisk) {
		c.Fixed(d.Volume[:])
		c.Flag(&d.Made)
	})
	c.Fixed(v.Seed[:])
	c.Flag(&v.Kernel)
	subject.Text(c, &v.Arguments, MaxVMArguments)
	subject.Octet(c, &v.Restart)
	subject.Number(c, &v.CreatedAtMs)
}

// wireSettings walks what subject.LevelDevices adds to the definition.
func (v *VM) wireSettings(c *subject.Codec) {
	subject.Number(c, &v.Revision)
	for _, word := range []*string{&v.Firmware, &v.Bus, &v.NIC, &v.Boot} {
		subject.Text(c, word, subject.MaxSegmentBytes)
	}
	c.Fixed(v.Variables[:])
	c.Fixed(v.CD[:])
	subject.List(c, &v.Cards, MaxCards, func(c *subject.Codec, network *string) { subject.Text(c, network, subject.MaxNameBytes) })
	subject.Text(c, &v.Keys, MaxKeys)
	subject.Text(c, &v.Description, MaxDescription)
	subject.List(c, &v.Tags, MaxTags, func(c *subject.Codec, tag *string) { subject.Text(c, tag, MaxTagBytes) })
	subject.Word(c, &v.Autostart)
}

func (o ChangeVM) wire(c *subject.Codec) subject.Op {
	o.VM.wire(c)
	o.wireSettings(c)
	return o
}

func (r *VMReport) wire(c *subject.Codec) {
	subject.Number(c, &r.Run)
	subject.Octet(c, &r.State)
	subject.WireDisk(c, &r.Disk)
	subject.Text(c, &r.Detail, MaxVMDetail)
}

func (o NameVM) wire(c *subject.Codec) subject.Op {
	o.VMName.wire(c)
	return o
}

func (o UnnameVM) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Name, subject.MaxNameBytes)
	c.Fixed(o.ID[:])
	return o
}

func (o CreateVM) wire(c *subject.Codec) subject.Op {
	o.VM.wire(c)
	if c.Mode == subject.Reading {
		o.Wanted = VMStopped
	}
	return o
}

func (o RemoveVM) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	return o
}

func (o SetVM) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	subject.Octet(c, &o.Wanted)
	return o
}

func (o ReportVM) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.ID[:])
	o.Report.wire(c)
	return o
}

// Check checks the virtual machines and their names (I14).
func (s Subject) Check() error {
	if len(s.vmNames) > 0 && !subject.Takes(s.group.ID, subject.ScopeNames) || len(s.vms) > 0 && !subject.Takes(s.group.ID, subject.ScopeVolumes) {
		return subject.Corruptf("group %d with facts of another kind of group", s.group.ID)
	}
	for name, n := range s.vmNames {
		if name != n.Name || n.validate() != nil {
			return subject.Corruptf("name %q of a virtual machine", name)
		}
	}
	owner := map[scstore.VolumeID]VMID{}
	for id, v := range s.vms {
		if id != v.ID || v.validate() != nil || !v.Wanted.wanted() || v.Run >= subject.MaxCounter || v.Report.Run > v.Run ||
			v.Report != (VMReport{}) && v.Report.validate() != nil || slices.ContainsFunc(v.Snapshots, func(s Snapshot) bool { return s.validate() != nil }) {
			return subject.Corruptf("virtual machine %v", id)
		}
		for _, volume := range v.Volumes() {
			if other, taken := owner[volume]; taken || s.volumes.Writable(volume).Code != subject.CodeOK {
				return subject.Corruptf("disk %v of virtual machine %v, and of %v", volume, id, other)
			}
			owner[volume] = id
		}
	}
	if !s.index.equal(indexOf(s.vms)) {
		return subject.Corruptf("the index of %d virtual machines differs from their records", len(s.vms))
	}
	return nil
}
