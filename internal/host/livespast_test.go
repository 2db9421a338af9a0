package host

import (
	"slices"
	"time"

	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/vmm"
)

// present returns what the disks of a VM have now.
func present(vm *modelVM, name string) *modelSnapshot {
	s := &modelSnapshot{name: name, vm: vm, disks: slices.Clone(vm.disks)}
	for _, d := range vm.disks {
		s.contents = append(s.contents, d.content)
	}
	return s
}

// remember gives a VM a history, and notes the content of its first restore point.
func (l *life) remember(vm *modelVM) {
	l.note("keep the history of %s", vm)
	first := len(l.history(vm.name).Points) == 0 // a later point may come a second after its writes
	h := l.keepHistory(l.host(), vm.name, api.HistoryPolicy{KeepMs: time.Hour.Milliseconds()})
	if first {
		vm.moment = present(vm, h.Points[0].Name)
	}
	l.scribble(vm)
}

// goBack returns a VM to a moment, and perhaps undoes that.
func (l *life) goBack(vm *modelVM) {
	if vm.moment == nil {
		l.remember(vm)
	}
	for to, n := vm.moment, 1+l.rand.IntN(2); to != nil && n > 0; n-- {
		l.note("roll %s back to %s", vm, to.name)
		done := sure(l.client().RollbackVM(l.t.Context(), vm.name, api.RollbackVM{Snapshot: to.name, Restart: true}))(l.t)
		before := present(vm, done.Undo)
		for i, d := range to.disks {
			if slices.Contains(vm.disks, d) {
				d.content = to.contents[i]
			}
		}
		l.compare()
		to = before
	}
}

// undelete removes a VM by either API, and brings it back.
func (l *life) undelete(vm *modelVM) {
	if slices.ContainsFunc(vm.disks, l.inSnapshot) || slices.ContainsFunc(l.vms, func(o *modelVM) bool { return o.apart == vm }) {
		return
	}
	l.note("remove %s, and bring it back", vm)
	if vm.server {
		l.try(l.nova.remove(l.host(), vm.name))
		vm.server, vm.zone, vm.disks[0].foreign = false, "", true
	} else {
		sure(l.client().RemoveVM(l.t.Context(), vm.name, api.RemoveOptions{Force: true}))(l.t)
	}
	sure(l.client().Undelete(l.t.Context(), api.Undelete{Kind: api.SubjectVM, Name: vm.name}))(l.t)
	vm.running = false
}

// drill boots a clone of a VM at another host. It passes only if its disks have the contents of the model.
func (l *life) drill(vm *modelVM) {
	l.protect(vm)
	l.awaitSpare(vm)
	l.note("drill %s", vm)
	l.drilled.Store(vm.name, func(host string, s vmm.Spec) bool {
		for i, d := range vm.disks {
			for block, value := range d.content {
				if !l.hosts[host].hasBlock(l.t.Context(), s.Disks[i].Export, firstBlock+block, value) {
					return false
				}
			}
		}
		return host != vm.host
	})
	var report api.DrillReport
	testkit.Wait{Explain: func() { l.note("%+v", report) }}.Until(l.t, "the successor's copy is current, and passes", func() bool {
		report = sure(l.client().Drill(l.t.Context(), vm.name, api.Drill{WithinMs: 1000}))(l.t)
		return report.Passed
	})
}
