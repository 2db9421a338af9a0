package volumes

import (
	"context"
	"errors"
	"fmt"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/space/budget"
	"scstore/internal/storage/space/plan"
)

// importStep is how much space an import asks for at a time, once the free space is used up.
const importStep = 16 << 20

// importSpace gets the space for an import. That knows only an upper bound of its data, because zeros take no space. So
// it uses the free space first, and has the trash purged bit by bit, as long as the whole bound would fit.
//
// A client that announces its data has examined its file. Any other stream may turn out to be truncated, so it costs no trash.
type importSpace struct {
	ctx       context.Context // of the import
	budget    *budget.Budget
	work      *budget.Work
	id        scstore.VolumeID
	purpose   plan.Purpose
	sizeBytes int64
	dataBytes int64 // that the client has announced and not sent yet; not positive if that is unknown
}

func (c *Content) newImportSpace(ctx context.Context, id scstore.VolumeID, sizeBytes int64) *importSpace {
	b := c.Replicas.Budget()
	s := &importSpace{ctx, b, b.Begin(id), id, plan.ForCommand, sizeBytes, min(api.ImportDataBytes(ctx), sizeBytes)}
	if s.dataBytes == 0 {
		s.purpose = plan.ForAttempt
	}
	s.work.Expect(budget.Sizes{id: s.dataBytes})
	return s
}

// take accounts for a write. Errors: ErrNoSpace.
func (s *importSpace) take(off, length int64) error {
	if !s.budget.HasRoom(s.id) {
		left := s.sizeBytes - off
		if s.dataBytes >= length {
			left = s.dataBytes
		}
		step := min(left, importStep)
		request := budget.Request{Purpose: s.purpose, Cause: "an import", Sizes: budget.Sizes{s.id: step}, MoreBytes: left - step}
		err := s.work.Reserve(s.ctx, request)
		if errors.Is(err, scstore.ErrNoSpace) && s.budget.HasRoom(s.id) { // the count has found some, and the rest may be zeros
			err = nil
		}
		if short, ok := errors.AsType[*budget.ShortError](err); ok {
			reason := "which may not fit even without the trash"
			if s.purpose == plan.ForAttempt {
				reason = "and the trash is not purged for a stream, which may be truncated"
			}
			err = fmt.Errorf("up to %d MiB of it are left, %s: %w", short.NeedsBytes>>20+1, reason, scstore.ErrNoSpace)
			return scstore.Hint(err, "free space on this host: scstore df shows what uses it, and scstore gc purges the trash")
		} else if err != nil {
			return err
		}
	}
	s.dataBytes -= length
	s.budget.Stored(s.id, length)
	return nil
}
