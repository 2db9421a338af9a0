package propagate

import (
	"errors"
	"fmt"
	"io"

	"scstore"
	"scstore/propagate/codec"
	"scstore/propagate/wire"
)

// Stage stores the blocks of a jump where readers of the replica do not see them yet.
type Stage interface {
	WriteBlocks(first scstore.BlockIndex, p []byte) error
	ZeroBlocks(e scstore.Extent) error
}

// jump is the part of Jump that a Receiver calls, on a Jump of its own or a shared one.
type jump interface {
	Manifest(m wire.Manifest) error
	ZeroRuns(list []scstore.Extent) error
	Extents(list []scstore.Extent) error
	Spans(s wire.Spans) error
	ManifestEnd() error
	Run(id RequestID, m wire.Run) (keep bool, err error)
	Staged(id RequestID, m wire.Run)
	BadBase(m wire.Run)
	Absent(id RequestID, list []scstore.Extent)
	Close(id RequestID, answered bool)
}

// Receiver reads the answers to a jump's requests from streams, one at a time. It owns the
// buffers for that.
type Receiver struct {
	Jump  jump
	Stage Stage
	Base  Reader // the local replica at the jump's From; nil: none
	// Shortcut is used by Get; nil: none.
	Shortcut Shortcut
	Tally    *Tally // may be nil

	staged    func(first scstore.BlockIndex, p []byte) // see Exchange.Fetch
	buf       []byte
	run, base [codec.MaxRunBytes]byte
}

// Manifest reads the answer to the jump's manifest request. Errors: the refusal's,
// ErrCorrupt, ErrVersion, those of r.
func (v *Receiver) Manifest(r io.Reader) error {
	for {
		kind, body, err := wire.ReadFrame(r, v.buf)
		v.buf = body[:0]
		if err != nil {
			return unfinished(err)
		}
		done, err := v.manifestFrame(kind, body)
		if done || err != nil {
			return err
		}
	}
}

func (v *Receiver) manifestFrame(kind wire.Kind, body []byte) (done bool, err error) {
	switch kind {
	case wire.KindManifest:
		m, err := wire.ParseManifest(body)
		if err == nil {
			err = v.Jump.Manifest(m)
		}
		return false, err
	case wire.KindExtents:
		list, err := wire.ParseExtents(body)
		if err == nil {
			err = v.Jump.Extents(list)
		}
		return false, err
	case wire.KindZeros:
		list, err := wire.ParseExtents(body)
		if err == nil {
			err = v.Jump.ZeroRuns(list)
		}
		return false, err
	case wire.KindSpans:
		s, err := wire.ParseSpans(body)
		if err == nil {
			err = v.Jump.Spans(s)
		}
		return false, err
	case wire.KindEnd:
		if _, err := wire.ParseEnd(body); err != nil {
			return false, err
		}
		return true, v.Jump.ManifestEnd()
	case wire.KindRefusal:
		return false, refused(body)
	case wire.KindManifestRequest, wire.KindBlocksRequest, wire.KindRun, wire.KindAbsent, wire.KindSumsRequest, wire.KindSums:
	}
	return false, unexpected(kind)
}

// Blocks reads the answer to a request, stages the blocks and closes the request in any
// case. Errors: as for Manifest, and those of the stage.
func (v *Receiver) Blocks(id RequestID, r io.Reader) error {
	err := v.runs(id, r)
	v.Jump.Close(id, err == nil)
	return err
}

// runs reads one answer with blocks.
func (v *Receiver) runs(id RequestID, r io.Reader) error {
	for {
		kind, body, err := wire.ReadFrame(r, v.buf)
		v.buf = body[:0]
		if err != nil {
			return unfinished(err)
		}
		if done, err := v.blocksFrame(id, kind, body); done || err != nil {
			return err
		}
	}
}

func (v *Receiver) blocksFrame(id RequestID, kind wire.Kind, body []byte) (done bool, err error) {
	switch kind {
	case wire.KindRun:
		m, err := wire.ParseRun(body)
		if err == nil {
			err = v.stageRun(id, m)
		}
		return false, err
	case wire.KindAbsent:
		list, err := wire.ParseExtents(body)
		if err == nil {
			v.Jump.Absent(id, list)
		}
		return false, err
	case wire.KindEnd:
		_, err := wire.ParseEnd(body)
		return err == nil, err
	case wire.KindRefusal:
		return false, refused(body)
	case wire.KindManifestRequest, wire.KindManifest, wire.KindZeros, wire.KindExtents, wire.KindSpans, wire.KindBlocksRequest, wire.KindSumsRequest, wire.KindSums:
	}
	return false, unexpected(kind)
}

// stageRun decodes a run and stages it.
func (v *Receiver) stageRun(id RequestID, m wire.Run) error {
	keep, err := v.Jump.Run(id, m)
	if err != nil || !keep {
		return err
	}
	if m.Codec == codec.Hole && len(m.Payload) == 0 {
		return v.store(id, m, nil, savingsOf(m))
	}
	p := v.run[:m.Blocks*scstore.BlockSize]
	err = decode(m, p, v.Base, v.base[:])
	if errors.Is(err, errBadBase) {
		v.Jump.BadBase(m)
		return nil
	}
	if err != nil {
		return fmt.Errorf("decode blocks %d+%d: %w", m.First, m.Blocks, err)
	}
	if err = v.store(id, m, p, savingsOf(m)); err == nil && v.staged != nil {
		v.staged(m.First, p)
	}
	return err
}

// store stages the content of a run; nil stands for zeros.
func (v *Receiver) store(id RequestID, m wire.Run, p []byte, saved Savings) (err error) {
	if p == nil {
		err = v.Stage.ZeroBlocks(scstore.Extent{First: m.First, Count: uint64(m.Blocks)})
	} else {
		err = v.Stage.WriteBlocks(m.First, p)
	}
	if err != nil {
		return &stageError{m, err}
	}
	v.Jump.Staged(id, m)
	v.Tally.Add(saved)
	return nil
}

// stageError is an error of the stage, not of the sender.
type stageError struct {
	run wire.Run
	err error
}

func (e *stageError) Error() string {
	return fmt.Sprintf("stage blocks %d+%d: %v", e.run.First, e.run.Blocks, e.err)
}

func (e *stageError) Unwrap() error { return e.err }

func refused(body []byte) error {
	m, err := wire.ParseRefusal(body)
	if err != nil {
		return err
	}
	return m.Err()
}

func unexpected(kind wire.Kind) error {
	return fmt.Errorf("frame of kind %d in an answer: %w", kind, scstore.ErrCorrupt)
}

// unfinished converts an io.EOF within an answer, so that it cannot pass for a regular end.
func unfinished(err error) error {
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("the answer ends early: %w", io.ErrUnexpectedEOF)
	}
	return err
}
