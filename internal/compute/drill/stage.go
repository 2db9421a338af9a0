package drill

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/api"
	"scstore/internal/backup/blueprint"
	"scstore/internal/base/retry"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/storage/history/rules"
)

// hostDigits is how much of a host's id is in the names of its stage.
const hostDigits = 8

// stage has the clones of one drill, and the copies of their networks. Its folder is made first and removed last.
type stage struct {
	Options
	folder  string
	network string            // begins the names of the copies
	copies  map[string]string // of networks, by the names of their originals
}

func newStage(o Options) *stage {
	id := string(o.Here[:min(len(o.Here), hostDigits)])
	return &stage{o, api.DrillPrefix + id, "drill-" + id + "-", map[string]string{}}
}

// view reads a group as this host has applied it. That only fails when the host ends.
func (st *stage) view(g meta.GroupID, f func(*meta.State)) { _ = st.Log.View(g, f) }

func (st *stage) pathOf(id scstore.VolumeID) (path string) {
	st.view(meta.GroupNamespace, func(s *meta.State) { path, _ = s.Path(id) })
	return path
}

func (st *stage) propose(ctx context.Context, g meta.GroupID, ops ...meta.Op) error {
	for _, op := range ops {
		if _, err := st.Log.Propose(ctx, g, op); err != nil {
			return err
		}
	}
	return nil
}

// build creates the clones, stopped.
func (st *stage) build(ctx context.Context, subjects []*subject, req api.Drill) error {
	for _, sub := range subjects {
		st.view(meta.GroupNamespace, func(s *meta.State) { sub.verdict.Host = cluster.HostsOf(s).Place(st.Here) })
		if req.From != "" {
			continue
		}
		defer st.dropPoint(ctx, sub) // from then on the clones keep its positions
		if err := st.choosePoint(retry.Begin(ctx, 0, nil), sub, req.At); err != nil {
			return err
		}
	}
	for _, sub := range subjects {
		if req.From != "" {
			if err := st.restore(retry.Begin(ctx, 0, nil), sub, req); err != nil {
				return err
			}
		} else if err := st.clone(retry.Begin(ctx, 0, nil), sub); errors.Is(err, scstore.ErrNoMajority) {
			return err
		} else if err != nil {
			return failure{fmt.Errorf("clone %s: %w", sub.Name, err)}
		}
	}
	for _, name := range st.copies { // after the guests have got their addresses
		if req.Port == 0 {
			break
		}
		port := meta.AttachPort{Network: name, Name: st.network + "probe", Place: meta.Place{Kind: meta.PortGateway, Host: st.Here}}
		if err := st.propose(ctx, meta.GroupNamespace, port); err != nil {
			return err
		}
	}
	return nil
}

// dropPoint removes the point that only this drill has needed.
func (st *stage) dropPoint(ctx context.Context, sub *subject) {
	var ops []meta.Op
	st.view(sub.group, func(s *meta.State) {
		for _, id := range sub.Volumes() {
			if p, has := s.Past().DrillPoint(id); has && p.AtMs == sub.pointMs {
				ops = append(ops, meta.DropPoints{ID: id, AtMs: []int64{p.AtMs}})
			}
		}
	})
	if len(ops) > 0 {
		_ = st.propose(retry.Anew(ctx), sub.group, meta.Batch{Ops: ops}) // otherwise history.Sweeper does it
	}
}

// clone creates a VM that its guest cannot tell from the subject, but for its UUID and its empty CD drive. It has the same
// seed, so cloud-init does not take it for a new instance.
func (st *stage) clone(ctx context.Context, sub *subject) error {
	then, clones := st.machine(sub), map[scstore.VolumeID]scstore.VolumeID{}
	if len(then.Disks) == 0 {
		return fmt.Errorf("its restore point has just been thinned out: %w", scstore.ErrNotFound)
	}
	for _, id := range then.Volumes() {
		v, err := st.Host.CreateVolume(ctx, api.CreateVolume{Name: st.folder + "/" + id.String(), From: st.pathOf(id) + "@" + rules.PointName(sub.pointMs)})
		if err != nil {
			return err
		}
		clones[id] = v.ID
	}
	cards, err := st.copyNetworks(ctx, sub)
	if err != nil {
		return err
	}
	sub.cloneGroup = sub.group
	return st.createClone(ctx, sub, blueprint.WithVolumes(new(asItWas(&sub.VM, then)), clones), cards)
}

// asItWas returns the record of a VM at a restore point.
func asItWas(source *meta.VM, then rules.Machine) meta.VM {
	vm := source.Clone()
	vm.CPUs, vm.MemoryBytes, vm.CPUModel, vm.Firmware, vm.Bus, vm.NIC = then.CPUs, then.MemoryBytes, then.CPUModel, then.Firmware, then.Bus, then.NIC
	vm.Seed, vm.Variables, vm.Disks = then.Seed, then.Variables, nil
	for _, id := range then.Disks {
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: id, Made: slices.Contains(source.Disks, meta.VMDisk{Volume: id, Made: true})})
	}
	return vm
}

// copyNetworks copies the networks of a subject, and returns its cards.
func (st *stage) copyNetworks(ctx context.Context, sub *subject) (list []blueprint.Card, err error) {
	cards, err := st.Networks.Cards(sub.Volumes()...)
	for _, c := range cards {
		if n := &c.Network; err == nil && st.copies[n.Name] == "" {
			st.copies[n.Name] = st.nameOfCopy(n.Name, n.VNI)
			err = st.propose(ctx, meta.GroupNamespace, meta.CopyNetwork{Name: st.copies[n.Name], Of: n.Name, CreatedAtMs: wallclock.Now().UnixMilli()})
		}
		list = append(list, blueprint.Card{Network: c.Network.Name, Port: c.Port.Name, Address: c.Network.Addr(c.Port).String()})
	}
	return list, err
}

// nameOfCopy keeps the order of the networks' names, because cards without a number are in that order.
func (st *stage) nameOfCopy(network string, vni uint32) string {
	name := st.network + network
	if suffix := fmt.Sprintf("-%x", vni); len(name) > meta.MaxLabelBytes {
		name = name[:meta.MaxLabelBytes-len(suffix)] + suffix
	}
	return name
}

// createClone creates a VM whose volumes exist, with its cards in the copies of their networks.
func (st *stage) createClone(ctx context.Context, sub *subject, vm meta.VM, cards []blueprint.Card) error {
	vm.Name, vm.CreatedAtMs = st.folder+"/"+sub.Name, wallclock.Now().UnixMilli()
	vm.CD, vm.Boot, vm.Restart, vm.Autostart = scstore.VolumeID{}, "", meta.RestartNo, 0
	rand.Read(vm.ID[:])
	for _, c := range cards {
		if _, err := st.Networks.AttachPort(ctx, st.copies[c.Network], c.Port, api.AttachPort{Disk: st.pathOf(vm.Disks[0].Volume), Address: c.Address}); err != nil {
			return err
		}
	}
	for i, name := range vm.Cards {
		vm.Cards[i] = st.copies[name]
	}
	if err := st.propose(ctx, sub.cloneGroup, meta.Definition(&vm)...); err != nil {
		return err
	}
	sub.clone = vm
	stays := schedules.SetPolicy{Name: vm.Name, Mode: schedules.Off}
	return st.propose(ctx, meta.GroupNamespace, meta.NameVM{Name: vm.Name, ID: vm.ID, Group: sub.cloneGroup}, stays)
}

// clear removes all that a drill of this host has made.
func (st *stage) clear(ctx context.Context) (err error) {
	var vms, volumes []string
	var networks []meta.Op
	st.view(meta.GroupNamespace, func(s *meta.State) {
		folder, _, missing := s.Resolve(st.folder)
		if missing != nil {
			return
		}
		entries, _ := s.List(folder.ID, "", MaxVMs*meta.MaxMoveVolumes) // what is no folder has none
		for _, e := range entries {
			volumes = append(volumes, st.folder+"/"+e.Name)
		}
		volumes = append(volumes, st.folder)
		vms = slices.DeleteFunc(s.VMNames(), func(name string) bool { return !strings.HasPrefix(name, st.folder+"/") })
		for _, n := range s.Networks() {
			if n.Isolated() && strings.HasPrefix(n.Name, st.network) {
				for _, p := range n.Ports {
					networks = append(networks, meta.DetachPort{Network: n.Name, Name: p.Name})
				}
				networks = append(networks, meta.RemoveNetwork{Name: n.Name})
			}
		}
	})
	goOn := func() bool { return err == nil || errors.Is(err, scstore.ErrNotFound) } // a VM takes ports and volumes along
	final := api.RemoveOptions{Force: true, Purge: true}
	for i := 0; i < len(vms) && goOn(); i++ {
		_, err = st.Host.RemoveVM(retry.Begin(ctx, 0, nil), vms[i], final)
	}
	for i := 0; i < len(networks) && goOn(); i++ {
		err = st.propose(retry.Begin(ctx, 0, nil), meta.GroupNamespace, networks[i])
	}
	for i := 0; i < len(volumes) && goOn(); i++ {
		_, err = st.Host.Remove(retry.Begin(ctx, 0, nil), api.KindVolume, volumes[i], final)
	}
	if goOn() {
		return nil
	}
	return err
}
