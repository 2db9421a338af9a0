package controltest

import (
	"context"
	"encoding/binary"
	"path"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/policy"
)

// Group has all volumes of a Cluster.
const Group = meta.FirstVolumes

const volumeBytes = 1 << 20

func (c *Cluster) newID() (id scstore.VolumeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastID++
	binary.BigEndian.PutUint32(id[:], c.lastID)
	return id
}

// ID returns the id of the volume or the folder with a name; zero if there is none.
func (c *Cluster) ID(name string) (id scstore.VolumeID) {
	control.View(c, meta.GroupNamespace, func(s *meta.State) {
		if inode, _, err := s.Resolve(name); err == nil {
			id = inode.ID
		}
	})
	return id
}

// Key returns the key of the volume with a name.
func (c *Cluster) Key(name string) family.Key { return family.Key{ID: c.ID(name), Group: Group} }

// MakeFolder is that of policy.Log.
func (c *Cluster) MakeFolder(ctx context.Context, name string) (id scstore.VolumeID, err error) {
	name = strings.TrimSuffix(name, "/")
	if known := c.ID(name); !known.IsZero() {
		return known, nil
	}
	above, base := path.Split(name)
	parent, err := c.MakeFolder(ctx, above)
	if err != nil {
		return id, err
	}
	inode := scstore.Inode{ID: c.newID(), Type: scstore.FileFolder, Mode: 0o700}
	_, err = c.apply(meta.GroupNamespace, meta.Make{Folder: parent, Name: base, Inode: inode})
	return inode.ID, err
}

// PolicyLog returns the cluster as a policy.Store needs it.
func (c *Cluster) PolicyLog() policy.Log { return policy.Log{Log: c, MakeFolder: c.MakeFolder} }

// split returns the folder of a name, which it creates if necessary, and the rest of the name.
func (c *Cluster) split(name string) (scstore.VolumeID, string) {
	c.t.Helper()
	above, base := path.Split(name)
	folder, err := c.MakeFolder(c.t.Context(), above)
	if err != nil {
		c.t.Fatal(err)
	}
	return folder, base
}

// CreateVolume creates a volume that a host owns.
func (c *Cluster) CreateVolume(name, owner string) scstore.VolumeID {
	c.t.Helper()
	inode := scstore.Inode{ID: c.newID(), Type: scstore.FileRegular, Mode: 0o600, SizeBytes: volumeBytes, Group: Group}
	c.Apply(Group, meta.CreateVolume{ID: inode.ID, SizeBytes: volumeBytes})
	c.Apply(Group, meta.OpenFence{ID: inode.ID, Holder: HostID(owner)})
	folder, base := c.split(name)
	c.Apply(meta.GroupNamespace, meta.Make{Folder: folder, Name: base, Inode: inode})
	return inode.ID
}

// CreateVM creates a stopped VM of some volumes.
func (c *Cluster) CreateVM(name string, disks ...string) {
	c.t.Helper()
	vm := c.define(meta.VMID(c.newID()), name, disks)
	c.Apply(Group, meta.CreateVM{VM: vm})
	c.Apply(meta.GroupNamespace, meta.NameVM{Name: name, ID: vm.ID, Group: Group})
}

func (c *Cluster) define(id meta.VMID, name string, disks []string) meta.VM {
	vm := meta.VM{
		ID: id, Name: name, CPUs: 1, CPUModel: "qemu64", MemoryBytes: 1 << 30,
		Restart: meta.RestartNo, Wanted: meta.VMStopped, CreatedAtMs: 1,
	}
	for _, disk := range disks {
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: c.ID(disk)})
	}
	return vm
}

// SetDisks gives the VM that has one disk a new list of disks.
func (c *Cluster) SetDisks(ofVM string, disks ...string) {
	c.t.Helper()
	f, _ := family.Finder{Log: c}.Of(c.Key(ofVM))
	changed := c.define(f.VM.ID, f.Name, disks)
	changed.Revision = f.VM.Revision
	c.Apply(Group, meta.ChangeVM{VM: changed})
}

// Rename renames a volume or a folder.
func (c *Cluster) Rename(from, to string) {
	c.t.Helper()
	var op meta.Rename
	op.Folder, op.Name = c.split(from)
	op.ToFolder, op.ToName = c.split(to)
	c.Apply(meta.GroupNamespace, op)
}

// Remove puts a volume in the trash.
func (c *Cluster) Remove(name string, removal meta.Removal) {
	c.t.Helper()
	id := c.ID(name)
	folder, base := c.split(name)
	c.Apply(Group, meta.PutInTrash{ID: id, Removal: removal})
	c.Apply(meta.GroupNamespace, meta.Unlink{Folder: folder, Name: base})
}

// AddPoint gives a volume that has not been written a first version, and a restore point of that.
func (c *Cluster) AddPoint(name string) {
	c.t.Helper()
	id := c.ID(name)
	var tenure meta.Tenure
	control.View(c, Group, func(s *meta.State) { tenure, _ = s.Holder(id) })
	at := scstore.Position{Fence: tenure.Fence, Epoch: 1}
	c.Apply(Group, meta.CommitEpoch{ID: id, Fence: at.Fence, Epoch: at.Epoch})
	sealed := meta.Sealed{ID: id, Fence: tenure.Fence, Position: at}
	c.Apply(Group, meta.AddPoint{Volumes: []meta.PointPart{{Sealed: sealed}}, AtMs: 1, Why: meta.PointTimed})
}
