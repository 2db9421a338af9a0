package drill

import (
	"context"
	"errors"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/history/rules"
)

// restore creates the clone of a subject from its backup alone, with the networks that the backup describes.
func (st *stage) restore(ctx context.Context, sub *subject, req api.Drill) error {
	from, err := st.Backups.Rehearse(ctx, api.RestoreBackup{Name: sub.Name, Target: req.From, At: req.At}, st.folder)
	if errors.Is(err, scstore.ErrCorrupt) || errors.Is(err, scstore.ErrUnreachable) {
		return failure{err}
	} else if err != nil {
		return err
	} else if len(from.Cards) == 0 && req.Port != 0 {
		return errNoCard(sub.Name)
	}
	sub.cloneGroup, sub.verdict.Point = from.Group, rules.PointName(from.At.UnixMilli())
	sub.verdict.DataAgeMs = new(max(wallclock.Now().Sub(from.At).Milliseconds(), 0))
	for _, n := range from.Networks {
		if st.copies[n.Name] != "" {
			continue
		}
		name := st.nameOfCopy(n.Name, n.VNI)
		isolated := meta.CreateIsolated{Name: name, Subnet: n.Subnet, MTU: n.MTU, CreatedAtMs: wallclock.Now().UnixMilli()}
		if err := st.propose(ctx, meta.GroupNamespace, isolated, meta.SetOriginal{Network: name, Name: n.Name, VNI: n.VNI}); err != nil {
			return err
		}
		st.copies[n.Name] = name
	}
	return st.createClone(ctx, sub, from.Record, from.Cards)
}
