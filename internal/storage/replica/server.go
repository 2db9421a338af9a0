package replica

import (
	"context"
	"fmt"
	"sync"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/wire"
)

// server answers the requests of other hosts.
type server struct {
	s      *Set
	served token // can be held by MaxServed requests for blocks and manifests
	offers token // can be held by MaxOffers of these, which read the blocks that they describe

	mu    sync.Mutex
	links map[meta.DiskID]*propagate.Link // to hosts that asked for something
}

// register makes the network bring requests to the server.
func (sv *server) register(net Net) {
	net.Handle(quicnet.KindVolumes, sv.serve)
	net.Handle(quicnet.KindAppend, sv.serveLane)
	net.Handle(quicnet.KindContent, sv.s.stock.Serve)
	net.Answer(quicnet.KindHolds, sv.answerHolds)
	net.Answer(quicnet.KindAlive, sv.answerAlive)
	net.Answer(quicnet.KindNewest, sv.answerNewest)
	net.Answer(quicnet.KindKeep, sv.answerKeep)
	net.Answer(quicnet.KindPush, sv.answerPush)
	net.Answer(quicnet.KindDigest, sv.answerDigest)
	net.Answer(quicnet.KindTrace, sv.answerTrace)
	net.Answer(quicnet.KindReceived, sv.answerReceived)
	net.Answer(quicnet.KindNotice, Announcer{sv.s}.answer)
	net.Answer(quicnet.KindForwardIO, sv.answerForward)
}

// serve handles one request of another host.
func (sv *server) serve(ctx context.Context, from meta.DiskID, class quicnet.Class, stream propagate.Stream) error {
	s := sv.s
	if !sv.served.tryLock() {
		return fmt.Errorf("host %s asks for more than %d things at once: %w", s.o.HostName(from), MaxServed, scstore.ErrBusy)
	}
	defer sv.served.unlock()
	if s.ctx.Err() != nil {
		return errClosing
	}
	counted := transfer.Counted{Stream: stream, Sent: s.metrics.served}
	maps := class == quicnet.ClassManifest // in all releases; copies use ClassAsync
	return propagate.Serve(ctx, counted, library{s, maps}, sv.link(from))
}

// link returns the measurements of the connection to a host.
func (sv *server) link(to meta.DiskID) *propagate.Link {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	l := sv.links[to]
	if l == nil {
		l = new(propagate.Link)
		sv.links[to] = l
	}
	return l
}

var _ propagate.Library = library{}

// library serves this host's copies to other hosts.
type library struct {
	s *Set
	// maps says that the other host asks only which blocks changed, and verifies nothing. Then
	// nothing is hashed, and all digests are zero.
	maps bool
}

// Offer returns the manifest of a jump: the difference between two positions, within a window. If
// this host does not have the first position, it uses an older one. Without that, it lists every
// block.
func (l library) Offer(ctx context.Context, m wire.ManifestRequest) (propagate.Offer, func(), error) {
	s := l.s
	if s.server.offers.lock(ctx) != nil {
		return propagate.Offer{}, nil, fmt.Errorf("offer volume %s: %w", m.Volume, scstore.ErrBusy)
	}
	o, release, err := s.server.offer(ctx, m, l.maps)
	if err != nil {
		s.server.offers.unlock()
		return o, nil, fmt.Errorf("offer volume %s at %s: %w", m.Volume, m.To, err)
	}
	if l.maps {
		o.Digest = func(uint64) (scstore.Digest, error) { return scstore.Digest{}, nil }
	}
	return o, func() {
		release()
		s.server.offers.unlock()
	}, nil
}

func (sv *server) offer(ctx context.Context, m wire.ManifestRequest, mapOnly bool) (propagate.Offer, func(), error) {
	r, ok := sv.s.lookup(m.Volume)
	if !ok {
		return propagate.Offer{}, nil, scstore.ErrNotFound
	}
	from, known := sv.between(r, m.From, m.To)
	r.mu.Lock()
	t, owner := r.table, r.writer.volume
	whole := t != nil && (r.has(m.To) || mapOnly && t.Marked(m.To) && r.relays())
	if t.InBackfill(m.To) {
		owner = nil // its seals have hashed other positions
	}
	r.mu.Unlock()
	if !whole && t != nil && t.Marked(m.To) {
		return propagate.Offer{}, nil, fmt.Errorf("not all of it, or of its base, has been fetched yet: %w", scstore.ErrBusy)
	}
	if !whole {
		return propagate.Offer{}, nil, fmt.Errorf("some of the data have not reached this host yet: %w", scstore.ErrNotFound)
	}
	v, release, err := t.Open(m.To)
	if err != nil {
		return propagate.Offer{}, nil, err
	}
	o := propagate.Offer{Request: m, SizeBytes: t.SizeBytes(), Digest: digests(owner, v, m.To), Root: transfer.Root}
	changed := func(window scstore.Extent) ([]scstore.Extent, error) {
		if !known {
			return []scstore.Extent{window}, nil
		}
		return t.Between(ctx, from, m.To, window)
	}
	if err := transfer.ListOffer(&o, v, m.Window.Clamp(t.Blocks()), changed); err != nil {
		release()
		return o, nil, err
	}
	return o, release, nil
}

// digests returns a function that computes the digests of a view's spans. It uses the owner's
// cached digests of the last seals. A wrong digest could do no harm: the copy verifies its blocks
// with it, and would fail.
func digests(owner, view *volume.Volume, at scstore.Position) func(number uint64) (scstore.Digest, error) {
	return func(number uint64) (scstore.Digest, error) {
		if owner != nil {
			if d, ok := owner.SealedDigest(number, at); ok {
				return d, nil
			}
		}
		return view.DigestSpan(number)
	}
}

// between returns a marked position that can replace from in a comparison with to: every block that
// differs between from and to has also changed between that position and to. This holds for from
// itself and, unless the volume was flattened, for the zero position. If from is an ancestor of to,
// it also holds for the ancestors of from.
func (sv *server) between(r *Replica, from, to scstore.Position) (at scstore.Position, known bool) {
	r.mu.Lock()
	marks, shown, g := r.table.Marks(), r.table.Shows(from), r.groupID()
	rebased := r.rebased() || from == (scstore.Position{}) && r.flattening.everFlattened()
	r.mu.Unlock()
	if rebased {
		return at, false
	}
	if shown || from == (scstore.Position{}) {
		return from, true
	}
	if err := sv.s.o.Log.View(g, func(st *meta.State) {
		if yes, sure := st.IsAncestor(r.id, from, to); !yes || !sure {
			return
		}
		for _, p := range marks {
			if p == (scstore.Position{}) {
				continue
			}
			if yes, sure := st.IsAncestor(r.id, p, from); yes && sure {
				at, known = p, true
			}
		}
	}); err != nil {
		return at, false
	}
	return at, known
}

// rebased reports whether this is the table of a branch that began without the position of its fork. Other
// hosts base their copies on that position, so the table's own changes may not be all that they need. mu is held.
func (r *Replica) rebased() bool {
	v, err := r.view()
	return err == nil && v.Record.Kind == meta.KindBranch && v.Record.BasePosition != (scstore.Position{}) && r.facts.Base != v.Record.Base
}

// Open opens a volume at a position that this host has in whole or in part.
func (l library) Open(ctx context.Context, id scstore.VolumeID, at scstore.Position) (propagate.Reader, func(), error) {
	r, ok := l.s.lookup(id)
	if !ok {
		return nil, nil, fmt.Errorf("volume %s: %w", id, scstore.ErrNotFound)
	}
	t, err := r.currentTable()
	if err != nil {
		return nil, nil, err
	}
	if at == core.TailName {
		return r.openTail()
	}
	v, release, err := t.Open(at)
	if err != nil {
		return nil, nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if at == r.facts.Head && r.relays() {
		return relay{ctx, r, v, at}, release, nil
	}
	return v, release, nil
}
