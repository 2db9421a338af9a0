package transfer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"scstore"
	"scstore/internal/storage/replica/table"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/wire"
)

const fetchTimeout = 10 * time.Second // for blocks from one host

// Net opens streams to other hosts.
type Net interface {
	OpenStream(ctx context.Context, to scstore.DiskID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error)
	Version(to scstore.DiskID) uint16
}

// Intake has the fields of a propagate.Receiver that belong to a volume.
type Intake struct {
	Shortcut propagate.Shortcut
	Tally    *propagate.Tally
}

// Peer is another host from which blocks can be fetched.
type Peer struct {
	Net      Net
	Disk     scstore.DiskID
	Class    quicnet.Class
	Received Counter // of bytes
	Intake   Intake  // of Blocks
}

// HasSums is that of propagate.SumSource.
func (p Peer) HasSums() bool { return p.Net.Version(p.Disk) >= quicnet.WireSums }

// Open opens a stream to the host.
func (p Peer) Open(ctx context.Context) (propagate.Stream, error) {
	stream, err := p.Net.OpenStream(ctx, p.Disk, p.Class, quicnet.KindVolumes)
	if err != nil {
		return nil, err
	}
	return Counted{Stream: stream, Received: p.Received}, nil
}

// Manifest asks the host for the manifest of a jump.
func (p Peer) Manifest(ctx context.Context, delta *propagate.Jump) error {
	return p.ask(ctx, delta.ManifestRequest().AppendTo(nil), (&propagate.Receiver{Jump: delta}).Manifest)
}

// blocks asks the host for blocks of a position and stores them.
func (p Peer) blocks(ctx context.Context, t *table.Table, at scstore.Position, missing []scstore.Extent) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	m := wire.BlocksRequest{Volume: t.ID(), Position: at, Extents: missing}
	v := &propagate.Receiver{Jump: asked{missing}, Stage: filling{t, table.Tag(at)}, Shortcut: p.Intake.Shortcut, Tally: p.Intake.Tally}
	err := v.Get(ctx, p, 0, m)
	if err != nil && ctx.Err() != nil { // this side ended the stream, whose error is only "closed"
		return fmt.Errorf("no answer: %w: %w", context.Cause(ctx), scstore.ErrUnreachable)
	}
	return err
}

// ask sends a request, and calls read with the reply.
func (p Peer) ask(ctx context.Context, request []byte, read func(io.Reader) error) error {
	stream, err := p.Open(ctx)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = stream.Close() })()
	_, err = stream.Write(request)
	if err == nil {
		err = stream.CloseWrite()
	}
	if err == nil {
		err = read(stream)
	}
	return errors.Join(err, stream.Close())
}

// Blocks fetches those of the wanted blocks that are missing here at a position. It asks one host
// after the other until none is missing. Errors: ErrUnreachable if no host has them; those of the
// table.
func Blocks(ctx context.Context, t *table.Table, at scstore.Position, wanted []scstore.Extent, from []Peer, name func(scstore.DiskID) string) error {
	missing, err := t.Lacks(at, wanted...)
	if err != nil || len(missing) == 0 {
		return err
	}
	var errs []error
	for _, p := range from {
		if err := p.blocks(ctx, t, at, missing); err != nil {
			errs = append(errs, fmt.Errorf("host %s: %w", name(p.Disk), err))
			if ctx.Err() != nil {
				break
			}
		}
		if missing, err = t.Lacks(at, wanted...); err != nil || len(missing) == 0 {
			return err
		}
	}
	err = fmt.Errorf("fetch blocks %d+%d of volume %s at %s: none of %d holders has them: %w",
		missing[0].First, missing[0].Count, t.ID(), at, len(from), scstore.ErrUnreachable)
	if len(errs) > 0 {
		err = fmt.Errorf("%w: %w", err, errors.Join(errs...))
	}
	return err
}

// Block asks the host for one block of a position. Errors: ErrAbsent if it has only a map there; the host's.
func (p Peer) Block(ctx context.Context, id scstore.VolumeID, at scstore.Position, index scstore.BlockIndex) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	var got caught
	m := wire.BlocksRequest{Volume: id, Position: at, Extents: []scstore.Extent{{First: index, Count: 1}}}
	v := &propagate.Receiver{Jump: asked{m.Extents}, Stage: &got}
	err := p.ask(ctx, m.AppendTo(nil), func(r io.Reader) error { return v.Blocks(0, r) })
	if err == nil && got == nil {
		err = scstore.ErrAbsent
	}
	return got, err
}

// caught is the block of such a reply.
type caught []byte

// WriteBlocks keeps the block.
func (c *caught) WriteBlocks(_ scstore.BlockIndex, p []byte) error {
	*c = slices.Clone(p)
	return nil
}

// ZeroBlocks keeps zeros.
func (c *caught) ZeroBlocks(scstore.Extent) error {
	*c = make([]byte, scstore.BlockSize)
	return nil
}
