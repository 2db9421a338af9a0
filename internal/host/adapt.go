package host

import (
	"context"
	"time"

	"scstore/consensus/meta"
	"scstore/internal/cluster"
	"scstore/internal/storage/replica"
	"scstore/propagate"
	"scstore/propagate/quicnet"
)

// replicaLog adapts the cluster's log to package replica.
type replicaLog struct{ *cluster.Cluster }

var _ replica.Consensus = replicaLog{}

// Watch starts to deliver a group's events.
func (l replicaLog) Watch(g meta.GroupID) (replica.Watcher, error) {
	w, err := l.Cluster.Watch(g)
	if err != nil {
		return nil, err
	}
	return w, nil
}

// replicaNet adapts the network to package replica, which identifies hosts by the disk ids
// in the records.
type replicaNet struct{ net *quicnet.Net }

var _ replica.Net = replicaNet{}

// Request sends a request to a host.
func (n replicaNet) Request(ctx context.Context, to meta.HostID, class quicnet.Class, kind quicnet.Kind, payload []byte) ([]byte, error) {
	id, err := to.Store()
	if err != nil {
		return nil, err
	}
	return n.net.Request(ctx, id, class, kind, payload)
}

// OpenStream opens a stream to a host.
func (n replicaNet) OpenStream(ctx context.Context, to meta.HostID, class quicnet.Class, kind quicnet.Kind) (propagate.Stream, error) {
	id, err := to.Store()
	if err != nil {
		return nil, err
	}
	s, err := n.net.OpenStream(ctx, id, class, kind)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// RTT returns the round trip to a host, 0 if it is unknown.
func (n replicaNet) RTT(to meta.HostID) time.Duration {
	id, err := to.Store()
	if err != nil {
		return 0
	}
	return n.net.RTT(id)
}

// Version returns the wire version of a host, 0 if it is unknown.
func (n replicaNet) Version(to meta.HostID) uint16 {
	id, err := to.Store()
	if err != nil {
		return 0
	}
	return n.net.Version(id)
}

// Answer registers the function that answers requests of a kind.
func (n replicaNet) Answer(kind quicnet.Kind, f func(ctx context.Context, from meta.HostID, request []byte) ([]byte, error)) {
	n.net.Answer(kind, func(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
		return f(ctx, from.Disk.Disk(), request)
	})
}

// Handle registers the function that serves streams of a kind.
func (n replicaNet) Handle(kind quicnet.Kind, f func(ctx context.Context, from meta.HostID, class quicnet.Class, s propagate.Stream) error) {
	n.net.Handle(kind, func(ctx context.Context, from quicnet.Peer, s *quicnet.Stream) error {
		return f(ctx, from.Disk.Disk(), s.Class(), s)
	})
}
