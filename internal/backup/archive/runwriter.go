package archive

import (
	"context"
	"fmt"
	"slices"

	"scstore"
)

// scatteredBlocks is the size from which a frame takes no blocks of a further MiB of the disk. A read fetches whole frames,
// so scattered blocks go into small ones.
const scatteredBlocks = 16

// batch is consecutive pieces of a run. The fresh ones among them share a frame.
type batch struct {
	pieces []piece
	plain  []byte
	span   scstore.BlockIndex // the MiB of its last fresh block
	sealed chan []byte
}

// runWriter turns pieces into a run. It compresses several frames at once, and stores them in order.
type runWriter struct {
	packer    *packer
	source    Source
	omitZeros bool // nothing lies beneath the run
	progress  *progress
	inherited []packInfo         // the packs of earlier attempts to which its entries refer
	start     scstore.BlockIndex // an interrupted attempt has stored the blocks before this one
	// stored is called when the blocks before next are in packs.
	stored func(ctx context.Context, next scstore.BlockIndex) error

	buffer  []byte
	open    batch
	sealing []batch
	page    []entry
	pages   []pageRef
	outline outline
}

// add appends a piece. It reads the blocks of a fresh one.
func (w *runWriter) add(ctx context.Context, p piece) error {
	rest := p.from(w.start)
	if p.fresh {
		w.progress.skip(p.Count - rest.Count)
	}
	if p = rest; p.Count > 0 && !p.fresh {
		return w.append(ctx, p, nil)
	}
	for p.Count > 0 {
		part := p.before((p.First/frameBlocks + 1) * frameBlocks)
		if err := w.addBlocks(ctx, part.Extent); err != nil {
			return err
		}
		p = p.from(part.End())
	}
	return nil
}

// addBlocks appends blocks that lie within one MiB.
func (w *runWriter) addBlocks(ctx context.Context, e scstore.Extent) error {
	bytes := int(e.Count) * scstore.BlockSize
	w.buffer = slices.Grow(w.buffer[:0], bytes)[:bytes]
	if ctx.Err() != nil {
		return context.Cause(ctx)
	} else if err := w.source.Read(e.First, w.buffer); err != nil {
		return fmt.Errorf("read the volume: %w", err)
	}
	w.progress.read(int64(bytes))
	for block := range slices.Chunk(w.buffer, scstore.BlockSize) {
		_, zeros := scstore.LeadingBlocks(block)
		p := piece{First: e.First, Count: 1, fresh: !zeros}
		if err := w.append(ctx, p, block); err != nil {
			return err
		}
		e.First++
	}
	return nil
}

// append adds a piece to the open batch. A fresh one is a single block.
func (w *runWriter) append(ctx context.Context, p piece, block []byte) error {
	if p.zeros() && w.omitZeros {
		return nil
	}
	b := &w.open
	if blocks := len(b.plain) / scstore.BlockSize; len(b.pieces) == pageEntries || p.fresh && (blocks == frameBlocks || blocks >= scatteredBlocks && p.First/frameBlocks != b.span) {
		if err := w.endBatch(ctx, codecsAtOnce); err != nil {
			return err
		}
	}
	if p.fresh {
		p.Skip, b.span = uint16(len(b.plain)/scstore.BlockSize), p.First/frameBlocks
		b.plain = append(b.plain, block...)
	}
	if n := len(b.pieces) - 1; n >= 0 && b.pieces[n].End() == p.First && (p.fresh && b.pieces[n].fresh || p.zeros() && b.pieces[n].zeros()) {
		b.pieces[n].Count += p.Count
	} else {
		b.pieces = append(b.pieces, p)
	}
	return nil
}

// endBatch begins to seal the open batch, and stores earlier ones until only some are left.
func (w *runWriter) endBatch(ctx context.Context, leave int) error {
	b := w.open
	if len(b.plain) > 0 {
		b.sealed = make(chan []byte, 1)
		go func() { b.sealed <- w.packer.archive.keys.seal(b.plain, "") }()
	}
	w.open, w.sealing = batch{}, append(w.sealing, b)
	for len(w.sealing) > leave {
		oldest := w.sealing[0]
		w.sealing = slices.Delete(w.sealing, 0, 1)
		if err := w.store(ctx, oldest); err != nil {
			return err
		}
		w.open.plain = oldest.plain[:0]
	}
	return nil
}

func (w *runWriter) store(ctx context.Context, b batch) (err error) {
	var frame Ref
	if b.sealed != nil {
		frame, err = w.packer.add(ctx, <-b.sealed, len(b.plain))
	}
	for i := 0; i < len(b.pieces) && err == nil; i++ {
		if b.pieces[i].fresh {
			b.pieces[i].Frame = frame
		}
		if !b.pieces[i].zeros() {
			w.outline.add(b.pieces[i].Extent)
		}
		if w.page = append(w.page, b.pieces[i].entry); len(w.page) == pageEntries {
			w.pages, err = w.withOpenPage(ctx)
			w.page = w.page[:0]
		}
	}
	if err != nil || b.sealed == nil {
		return err
	}
	return w.stored(ctx, b.pieces[len(b.pieces)-1].End())
}

// withOpenPage stores the open page as it is now, and returns the directory with it.
func (w *runWriter) withOpenPage(ctx context.Context) ([]pageRef, error) {
	if len(w.page) == 0 {
		return w.pages, nil
	}
	ref, err := w.packer.addPlain(ctx, encodeList(w.page))
	first, end := w.page[0].First, w.page[len(w.page)-1].End()
	return append(w.pages, pageRef{scstore.Extent{First: first, Count: uint64(end - first)}, ref}), err
}

// storeIndex returns a run with the batches that are stored so far. The writer can go on afterwards.
func (w *runWriter) storeIndex(ctx context.Context) (run Run, _ error) {
	pages, err := w.withOpenPage(ctx)
	if err != nil {
		return run, err
	} else if run.Directory, err = w.packer.addPlain(ctx, encodeList(pages)); err != nil {
		return run, err
	} else if run.Outline, err = w.packer.addPlain(ctx, encodeList(w.outline)); err != nil {
		return run, err
	}
	for some := range slices.Chunk(slices.Concat(w.inherited, w.packer.infos()), tableEntries) {
		ref, err := w.packer.addPlain(ctx, encodeList(some))
		if err != nil {
			return run, err
		}
		run.Packs = append(run.Packs, ref)
		for _, p := range some {
			run.Weight += uint64(p.Blocks)
		}
	}
	return run, nil
}

// finish stores the rest of the run.
func (w *runWriter) finish(ctx context.Context) (Run, error) {
	if err := w.endBatch(ctx, 0); err != nil {
		return Run{}, err
	}
	run, err := w.storeIndex(ctx)
	if err != nil {
		return run, err
	}
	return run, w.packer.endRun(ctx)
}
