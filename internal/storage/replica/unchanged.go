package replica

import (
	"context"
	"sync"

	"scstore"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// sameBlocks finds blocks that a manifest lists although this host has them. A source that has given up the position
// of this host lists every block. Finding out makes both hosts read their data, so it is done only if there is little
// room to store the position a second time.
type sameBlocks struct {
	r      *Replica
	source transfer.Source
	tight  func() bool
}

func (r *Replica) sameBlocksAs(source transfer.Source, from scstore.Position) sameBlocks {
	return sameBlocks{r, source, sync.OnceValue(func() bool { return r.set.space.Unreserved().Without(r.dataHere(from)).Scarce() })}
}

// in returns those of one manifest. After an error it returns what it has found so far. Replica.mu is not held.
func (sb sameBlocks) in(ctx context.Context, delta *propagate.Jump) (same []scstore.Extent) {
	r, asked := sb.r, delta.ManifestRequest()
	r.mu.Lock()
	t, complete := r.table, r.facts.IsComplete(asked.From)
	r.mu.Unlock()
	if !complete || t == nil || !delta.WorthComparing() {
		return nil
	}
	listed := scstore.CountBlocks(delta.Changed()) + scstore.CountBlocks(delta.Zeros(volume.HoleSpanDigest()))
	if listed < delta.Window().Clamp(t.Blocks()).Count || !sb.tight() {
		return nil
	}
	here, release, err := t.Open(asked.From)
	if err != nil {
		return nil
	}
	defer release()
	again := propagate.JumpOptions{Volume: r.id, From: asked.From, To: asked.To, Window: delta.Window()}
	if err := transfer.Manifests(ctx, sb.source, quicnet.ClassHot, again, func(hashed *propagate.Jump) error { // this class gets digests
		list, err := hashed.Unchanged(func(number uint64, _ []scstore.Extent) (scstore.Digest, error) { return here.DigestSpan(number) })
		same = append(same, list...)
		return err
	}); err != nil {
		r.set.log.Debug("blocks that may be here already count as missing", "volume", r.id, "err", err)
	}
	return same
}
