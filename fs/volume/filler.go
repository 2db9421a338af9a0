package volume

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"scstore"
)

// fillBatchBytes are written before a Filler hashes them.
const fillBatchBytes = 16 << 20

// Filler writes a new volume, and hashes it meanwhile: the blocks are still in memory then, and the device is busy with the next ones.
// That works for writes in ascending order. After any other, the hashing begins again at the end.
//
// Nobody else may write the volume. Not safe for concurrent use. Seal or Stop ends its use.
type Filler struct {
	ctx     context.Context //nolint:containedctx // of one fill
	volume  *Volume
	hashing errgroup.Group // has at most one batch
	root    rootHash       // belongs to the batch, if there is one

	hashedBytes int64 // the batches so far cover the volume up to here; a multiple of a span
	newBytes    int   // written since the last batch began
	unordered   bool
}

// NewFiller returns a Filler for a volume that was never written. The hashing in the background ends with ctx.
func (v *Volume) NewFiller(ctx context.Context) *Filler {
	return &Filler{ctx: ctx, volume: v, root: newRootHash(v.Size())}
}

// WriteAt is Volume.WriteAt. It waits if the hashing is more than a batch behind, and returns its errors too.
func (f *Filler) WriteAt(p []byte, off int64) error {
	f.note(off)
	if err := f.volume.WriteAt(p, off); err != nil {
		return err
	}
	if f.newBytes += len(p); f.newBytes < fillBatchBytes || f.unordered {
		return nil
	}
	const spanBytes = SpanBlocks * scstore.BlockSize
	return f.hashUpTo(f.ctx, (off+int64(len(p)))/spanBytes*spanBytes)
}

// Zero is Volume.Zero.
func (f *Filler) Zero(off, length int64) error {
	f.note(off)
	return f.volume.Zero(off, length, false)
}

// note forgets the batches if a change from off on would outdate them.
func (f *Filler) note(off int64) {
	if off < f.hashedBytes {
		f.Stop()
		f.root, f.hashedBytes, f.unordered = newRootHash(f.volume.Size()), 0, true
	}
}

// hashUpTo waits for the last batch, and begins the next one.
func (f *Filler) hashUpTo(ctx context.Context, end int64) error {
	if err := f.hashing.Wait(); err != nil || end <= f.hashedBytes {
		return err
	}
	batch := []scstore.Extent{cover(f.hashedBytes, end-f.hashedBytes)}
	f.hashedBytes, f.newBytes = end, 0
	h := spanHasher{chain: f.volume.chain, sizeBytes: f.volume.Size()}
	f.hashing.Go(func() error { return h.extend(ctx, f.root, batch, func(int64, int64) {}) })
	return nil
}

// Seal is Volume.Seal, but its manifest has no Extents.
func (f *Filler) Seal(ctx context.Context) (Manifest, error) {
	return f.volume.sealBy(ctx, SealOptions{}, func(m *Manifest) error {
		err := f.hashUpTo(ctx, m.SizeBytes)
		if err == nil {
			err = f.hashing.Wait()
		}
		if err != nil {
			return fmt.Errorf("hash the content: %w", err)
		}
		m.Root = f.root.sum()
		return nil
	})
}

// Stop returns when nothing reads the volume in the background.
func (f *Filler) Stop() {
	_ = f.hashing.Wait() // the error stays, and the next batch returns it
}
