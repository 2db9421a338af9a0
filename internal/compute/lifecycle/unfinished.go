package lifecycle

import (
	"context"
	"encoding/json"
	"fmt"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/shell"
)

// unfinished is meta.MemoRollback, as JSON. A rollback records it before its first disk returns, and removes it after the
// last one. A crash in between may leave disks of different moments, on which no guest may start.
type unfinished struct {
	To   string `json:"to"`
	Undo string `json:"undo"`
}

// unfinishedRollback returns zero if a VM has none.
func (r records) unfinishedRollback(vm *record) (u unfinished) {
	_ = r.Log.View(vm.group, func(s *meta.State) { // the log only fails when the host ends
		_ = json.Unmarshal([]byte(s.Past().Memo(vm.Disks[0].Volume, meta.MemoRollback)), &u) // without a memo it stays zero
	})
	return u
}

func (r records) setUnfinished(ctx context.Context, vm *record, u unfinished) error {
	var text []byte
	if u != (unfinished{}) {
		text, _ = json.Marshal(u) // it has only texts
	}
	return r.propose(ctx, vm.group, meta.SetMemo{ID: vm.Disks[0].Volume, Memo: meta.MemoRollback, Text: string(text)})
}

// checkStartable returns why a guest must not get its disks. Errors: ErrBusy.
func (p *processes) checkStartable(ctx context.Context, vm *record) error {
	if u := p.unfinishedRollback(vm); u.To != "" {
		return scstore.Hint(fmt.Errorf("its last rollback is not complete, so its disks may be from different points in time: %w", scstore.ErrBusy),
			"complete it with scstore vm rollback %s, or undo it with scstore vm rollback %s", shell.Operand(vm.Name+"@"+u.To), shell.Operand(vm.Name+"@"+u.Undo))
	}
	return p.checkWriters(ctx, vm)
}
