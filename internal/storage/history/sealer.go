package history

import (
	"context"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/control/family"
	"scstore/internal/storage/replica"
)

// Sealer gives backups moments of their own, which are as consistent as restore points.
type Sealer struct{ rec *Recorder }

// Now returns the time by which something is over. It does not jump ahead with the wall clock.
func (s Sealer) Now() time.Time {
	earlier, _ := s.rec.now()
	return earlier
}

// Seal seals the volumes of a family of this host at one moment, without pausing the guest and never within a rollback.
// keep has to propose the commits of the moment, and to make its positions roots. Errors: ErrBusy; those of keep.
func (s Sealer) Seal(ctx context.Context, f *family.Family, keep func(replica.Recording) error) error {
	pause, err := s.rec.Pause(ctx, f.Lead(), f.Group, "", nil)
	if err != nil {
		return err
	}
	defer pause.End()
	if s.rec.inRollback(f) {
		return scstore.Hint(fmt.Errorf("a rollback of it is not complete: %w", scstore.ErrBusy), "repeat scstore vm rollback")
	}
	previous := map[scstore.VolumeID]scstore.Position{}
	for _, id := range f.IDs {
		previous[id] = scstore.Position{}
	}
	moment, err := s.rec.Replicas.Record(ctx, previous)
	if err != nil {
		return err
	}
	defer moment.Release()
	return keep(moment)
}

// inRollback reports whether the disks of a VM are being rolled back, or a rollback of them was interrupted.
func (st *state) inRollback(f *family.Family) (is bool) {
	st.view(f.Group, func(s *meta.State) { is = f.IsVM() && s.Past().Memo(f.Lead(), meta.MemoRollback) != "" })
	return is
}
