package replica

import (
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/trace"
	"scstore/propagate/quicnet"
)

// A request of KindTrace has one of these bytes and a volume's id. The answer is a trace, which may be empty.
const (
	getBoot   = 1
	putBoot   = 2 // A trace follows.
	getRecent = 3 // The caller is the owner after the one that answers.
)

func traceRequest(op byte, id scstore.VolumeID) []byte { return append([]byte{op}, id[:]...) }

// traceStore implements device.Traces with this host's folder of traces, and with those of the other hosts that have a volume.
type traceStore struct{ s *Set }

func (k traceStore) Boot(ctx context.Context, id scstore.VolumeID) trace.Trace {
	if t := k.s.traces.Get(id); t != nil {
		return t
	}
	t := k.ask(ctx, getBoot, id)
	if t != nil {
		keepTrace(k.s, id, t)
	}
	return t
}

func (k traceStore) SaveBoot(ctx context.Context, id scstore.VolumeID, t trace.Trace) {
	keepTrace(k.s, id, t)
	k.s.askHolders(ctx, id, quicnet.KindTrace, append(traceRequest(putBoot, id), t.Encode()...))
}

func (k traceStore) Recent(ctx context.Context, id scstore.VolumeID) trace.Trace {
	return k.ask(ctx, getRecent, id)
}

// ask returns the longest trace of the other holders.
func (k traceStore) ask(ctx context.Context, op byte, id scstore.VolumeID) (longest trace.Trace) {
	for _, b := range k.s.askHolders(ctx, id, quicnet.KindTrace, traceRequest(op, id)) {
		if t, err := trace.Parse(b); err == nil && len(t) > len(longest) {
			longest = t
		}
	}
	return longest
}

// keepTrace stores the boot trace of a volume that is here.
func keepTrace(s *Set, id scstore.VolumeID, t trace.Trace) {
	r, ok := s.lookup(id)
	if !ok {
		return
	}
	r.mu.Lock() // so that none is left of a volume that is being removed
	defer r.mu.Unlock()
	if r.table == nil {
		return
	}
	if err := s.traces.Put(id, t); err != nil {
		s.log.Debug("the order of a boot is not kept", "volume", id, "err", err)
	}
}

// answerTrace answers KindTrace.
func (sv *server) answerTrace(_ context.Context, _ meta.DiskID, request []byte) ([]byte, error) {
	s := sv.s
	const head = 1 + len(scstore.VolumeID{})
	if len(request) < head || !slices.Contains([]byte{getBoot, putBoot, getRecent}, request[0]) {
		return nil, fmt.Errorf("request for a trace: %w", scstore.ErrInvalid)
	}
	id := scstore.VolumeID(request[1:])
	var answer trace.Trace
	switch r, ok := s.lookup(id); {
	case !ok:
	case request[0] == getBoot:
		answer = s.traces.Get(id)
	case request[0] == getRecent:
		answer = r.devices.TakeRecent()
	default:
		t, err := trace.Parse(request[head:])
		if err != nil {
			return nil, err
		}
		keepTrace(s, id, t)
	}
	return answer.Encode(), nil
}
