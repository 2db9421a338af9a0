package propagate

import (
	"context"
	"fmt"
	"io"

	"scstore"
	"scstore/propagate/wire"
)

// Shortcut gets blocks with fewer bytes than a plain request. Package reuse has one. Its methods are
// called concurrently.
type Shortcut interface {
	// Prepare is told how many blocks will be requested. It may wait briefly.
	Prepare(ctx context.Context, blocks uint64)
	// Get stages all blocks of the request that the source has. Errors: those of the Exchange.
	Get(ctx context.Context, x *Exchange) error
}

// SumSource is a Source that may answer a wire.SumsRequest. Earlier releases do not.
type SumSource interface {
	Source
	HasSums() bool
}

// Exchange is one request for blocks, which may take several streams.
type Exchange struct {
	Request wire.BlocksRequest

	v      *Receiver
	source Source
	id     RequestID
}

// Get requests blocks from a source, stages them, and closes the request. Errors: as for Blocks.
func (v *Receiver) Get(ctx context.Context, s Source, id RequestID, m wire.BlocksRequest) (err error) {
	x := &Exchange{Request: m, v: v, source: s, id: id}
	if v.Shortcut != nil {
		err = v.Shortcut.Get(ctx, x)
	} else {
		err = x.Fetch(ctx, m.Extents, nil)
	}
	v.Jump.Close(id, err == nil)
	return err
}

// Source returns the host that is asked.
func (x *Exchange) Source() Source { return x.source }

// HasSums reports whether Sums may be called.
func (x *Exchange) HasSums() bool {
	s, ok := x.source.(SumSource)
	return ok && s.HasSums() && scstore.CountBlocks(x.Request.Extents) <= wire.MaxSums
}

// Sums asks the source for the sums of all requested blocks. Errors: as for Receiver.Manifest.
func (x *Exchange) Sums(ctx context.Context, salt uint64) (sums wire.Sums, err error) {
	m := wire.SumsRequest{Volume: x.Request.Volume, Position: x.Request.Position, Salt: salt, Extents: x.Request.Extents}
	err = ask(ctx, x.source, m.AppendTo(nil), func(r io.Reader) error {
		kind, body, err := wire.ReadFrame(r, nil)
		switch {
		case err != nil:
			return unfinished(err)
		case kind == wire.KindRefusal:
			return refused(body)
		case kind != wire.KindSums:
			return unexpected(kind)
		}
		x.v.Tally.Add(Savings{Received: uint64(len(body))})
		sums, err = wire.ParseSums(body)
		return err
	})
	if want := scstore.CountBlocks(m.Extents); err == nil && uint64(len(sums)) != want {
		err = fmt.Errorf("%d sums for %d blocks: %w", len(sums), want, scstore.ErrCorrupt)
	}
	return sums, err
}

// Stage stages requested blocks that were found here. They lie within one aligned run of
// codec.MaxRunBlocks; nil stands for zeros. Errors: those of the stage.
func (x *Exchange) Stage(e scstore.Extent, p []byte) error {
	m := wire.Run{First: e.First, Blocks: int(e.Count)}
	keep, err := x.v.Jump.Run(x.id, m)
	if err != nil || !keep {
		return err
	}
	saved := Savings{Digest: e.Count * scstore.BlockSize}
	if p == nil {
		saved = Savings{Holes: saved.Digest}
	}
	return x.v.store(x.id, m, p, saved)
}

// Fetch gets some of the requested blocks from the source. staged, which may be nil, is called with each
// run of data after it was staged. Errors: as for Receiver.Blocks.
func (x *Exchange) Fetch(ctx context.Context, extents []scstore.Extent, staged func(first scstore.BlockIndex, p []byte)) error {
	if len(extents) == 0 {
		return nil
	}
	m := x.Request
	m.Extents, x.v.staged = extents, staged
	defer func() { x.v.staged = nil }()
	return ask(ctx, x.source, m.AppendTo(nil), func(r io.Reader) error { return x.v.runs(x.id, r) })
}
