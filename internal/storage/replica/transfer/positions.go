package transfer

import (
	"context"
	"errors"
	"io"
	"slices"

	"scstore"
	"scstore/fs/volume"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/wire"
)

// Jump fetches and verifies the difference between two positions, with propagate.Fetch. That asks all its sources at
// once, so their shares follow their speed and not their cost. Therefore the sources of this site get the first attempt
// alone. The others join only if it fails, and the second attempt keeps what the first has staged.
func Jump(ctx context.Context, o propagate.FetchOptions, sources []Source, class quicnet.Class) (err error) {
	o.Jump.Root, o.Hole = Root, volume.HoleSpanDigest()
	attempts := [][]Source{sources}
	local := slices.DeleteFunc(slices.Clone(sources), func(s Source) bool { d := s.Distance(); return d.Remote || d.Silent })
	if len(local) > 0 && len(local) < len(sources) {
		attempts = [][]Source{local, sources}
	}
	for _, list := range attempts {
		o.Sources = nil
		for _, s := range list[:min(len(list), propagate.MaxSources)] {
			o.Sources = append(o.Sources, Classed{s, class})
		}
		if _, err = propagate.Fetch(ctx, o); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// Manifests calls each with the manifests that list the changes between two positions within a window, in order.
func Manifests(ctx context.Context, from Source, class quicnet.Class, o propagate.JumpOptions, each func(*propagate.Jump) error) error {
	for o.Root = Root; o.Window.Count > 0; {
		delta, err := propagate.NewJump(o)
		if err == nil {
			err = ask(ctx, Classed{from, class}, delta.ManifestRequest().AppendTo(nil), (&propagate.Receiver{Jump: delta}).Manifest)
		}
		if err == nil {
			err = each(delta)
		}
		if err != nil {
			return err
		}
		o.Window = scstore.Extent{First: delta.Window().End(), Count: uint64(o.Window.End() - delta.Window().End())}
	}
	return nil
}

// Root returns the root over a manifest's digests.
func Root(sizeBytes int64, spans []propagate.SpanDigest) scstore.Digest {
	return volume.RootOf(sizeBytes, func(yield func(uint64, scstore.Digest) bool) {
		for _, s := range spans {
			if !yield(s.Number, s.Digest) {
				return
			}
		}
	})
}

// Block asks a source for one block of a position. Errors: ErrAbsent if it has only a map there; the source's.
func Block(ctx context.Context, from Source, class quicnet.Class, id scstore.VolumeID, at scstore.Position, index scstore.BlockIndex) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	got := NewBuffer(make([]byte, scstore.BlockSize), index.Offset())
	m := wire.BlocksRequest{Volume: id, Position: at, Extents: []scstore.Extent{{First: index, Count: 1}}}
	v := &propagate.Receiver{Jump: asked{m.Extents}, Stage: got}
	err := ask(ctx, Classed{from, class}, m.AppendTo(nil), func(r io.Reader) error { return v.Blocks(0, r) })
	if err == nil && len(got.lacks(m.Extents)) > 0 {
		err = scstore.ErrAbsent
	}
	return got.p, err
}

// ask sends a request, and calls read with the reply.
func ask(ctx context.Context, s propagate.Source, request []byte, read func(io.Reader) error) error {
	stream, err := s.Open(ctx)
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
