package replica

import (
	"errors"

	"scstore"
	"scstore/fs/volume"
)

// A reader usually gets a map of its position, or at an owner the whole snapshot. If neither fits on this host, it reads
// through: every block counts as missing, and goes from another host into the buffer of the read. Nothing is stored or cached.

// remoteView is a view of which no block is here.
type remoteView struct{ sizeBytes int64 }

func (n remoteView) SizeBytes() int64 { return n.sizeBytes }

func (remoteView) Release() {}

func (remoteView) Status(e scstore.Extent, dst []scstore.Piece) ([]scstore.Piece, error) {
	return append(dst, scstore.Piece{Extent: e, State: scstore.PieceRemote}), nil
}

func (n remoteView) ReadBlocks(first scstore.BlockIndex, p []byte, gaps []scstore.Piece, _ bool) ([]scstore.Piece, bool, error) {
	gaps, err := n.Status(scstore.Extent{First: first, Count: uint64(len(p)) / scstore.BlockSize}, gaps)
	return gaps, true, err
}

// viewOf opens a position in the table, or else one that is read through. Replica.mu is held.
func (vs views) viewOf(at scstore.Position, through bool) (v *volume.Volume, release func(), err error) {
	r := vs.r
	if !through {
		return r.table.Open(at)
	}
	state, err := r.view()
	if err != nil {
		return nil, nil, err
	}
	v, err = volume.Open(volume.Options{ID: r.id, View: remoteView{state.Record.SizeBytes}})
	return v, func() {}, err
}

// orThrough follows a failure to bring a position here. If only space is lacking, it opens the position to be read through.
func (vs views) orThrough(at scstore.Position, open opener, failure error) (Device, error) {
	if !errors.Is(failure, scstore.ErrNoSpace) {
		return nil, failure
	}
	r := vs.r
	r.mu.Lock()
	defer r.mu.Unlock()
	r.markActive() // its reviews renew the pins and the loans
	return open(at, !r.table.Shows(at))
}
