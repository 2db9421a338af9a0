package lifecycle

import (
	"context"
	"sync"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/base/retry"
)

// nameless is how long a record may lack a name, which may be on its way.
const nameless = 4 * time.Second

// suspects are the VMs whose records may lack a name. Each stays until the next check, or while it has a record
// and no name. The zero value is ready.
type suspects struct {
	mu  sync.Mutex
	all bool // any VM may, because this host has not seen every operation
	ids map[meta.VMID]bool
}

func (s *suspects) add(id meta.VMID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[meta.VMID]bool{}
	}
	s.ids[id] = true
}

func (s *suspects) addAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = true
}

func (s *suspects) take() (ids map[meta.VMID]bool, all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids, all = s.ids, s.all
	s.ids, s.all = nil, false
	return ids, all
}

// addNameless adds the VMs of this host that have no name. Those of other hosts stay suspects: they may come here.
func (r *runner) addNameless(ids map[meta.VMID]bool) {
	list := r.takeSuspects()
	_ = r.Log.View(meta.GroupNamespace, func(s *meta.State) { // the log only fails when the host ends
		for i := range list {
			if n, _ := s.VMName(list[i].Name); n.ID == list[i].ID {
				continue
			}
			if r.suspects.add(list[i].ID); r.here(&list[i]) {
				ids[list[i].ID] = true
			}
		}
	})
}

// takeSuspects returns the records of the suspects, and forgets them.
func (r *runner) takeSuspects() (list []record) {
	ids, all := r.suspects.take()
	if all {
		list, _ = r.all() // the log only fails when the host ends
		return list
	}
	for id := range ids {
		if vm, known, _ := r.find(id, r.Log.View); known {
			list = append(list, vm)
		}
	}
	return list
}

// removeNameless removes the record of a VM here that has no name: its creation was interrupted. The
// volumes stay.
func (r *runner) removeNameless(ctx context.Context, vm *record) error {
	if !r.here(vm) || vm.Wanted != meta.VMStopped || r.isBusy(vm.ID) {
		return nil
	}
	named := false
	look := func(s *meta.State) {
		n, ok := s.VMName(vm.Name)
		named = ok && n.ID == vm.ID
	}
	if retry.Until(ctx, nameless, func() bool { return r.Log.View(meta.GroupNamespace, look) != nil || named }) {
		return nil
	}
	if err := r.Log.Read(ctx, meta.GroupNamespace, look); err != nil || named {
		return err
	}
	r.Logger.Info("removing an unfinished virtual machine", "vm", vm.Name)
	return r.propose(ctx, vm.group, meta.RemoveVM{ID: vm.ID})
}
