package quicnet

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/internal/base/wallclock"
	"scstore/propagate/quicnet/authority"
)

// Limits and times, each for one host.
const (
	DefaultBulk       = 8    // connections of a pool; a single one starves on a long path with loss
	MaxBulk           = 32   // maximum of a pool's connections, for lossy paths; the last one tests the path
	MaxPeers          = 1024 // hosts that this one has connected with: those of a full cluster, and those that they replaced
	MaxHandshakes     = 64   // connections before their hello
	MaxJoins          = 8    // joins in progress
	MaxStreamsPerConn = 256  // open streams of a peer on one connection
	MaxStreamsPerPeer = 512  // open streams of a peer on all its connections

	// MaxRequestBytesPerPeer bounds the memory for requests of one peer.
	MaxRequestBytesPerPeer = 64 << 20
	// MaxStreamWindowBytes allows one stream 1 Gbit/s at 300 ms.
	MaxStreamWindowBytes = 40 << 20
	// MaxConnWindowBytes is larger, so that a stalled stream does not stop the others.
	MaxConnWindowBytes = 64 << 20
	// MaxWindowBytes bounds the data that all peers together may have in flight to this
	// host beyond the first windows of their connections.
	MaxWindowBytes = 512 << 20

	initialStreamWindowBytes = 2 << 20
	initialConnWindowBytes   = 4 << 20

	HandshakeTimeout = 5 * time.Second  // of the TLS handshake with one address
	HelloTimeout     = 10 * time.Second // from the handshake to the end of the hello
	HeaderTimeout    = 10 * time.Second // from a stream's first byte to the end of its header
	PayloadTimeout   = 2 * time.Minute  // for the payload of a request to arrive
	JoinTimeout      = 30 * time.Second // from the handshake to the answer to a join
	KeepAlive        = 5 * time.Second  // between keep-alive packets on a quiet connection
	IdleTimeout      = 20 * time.Second // without any packet, a connection is lost
	BulkIdle         = time.Minute      // until a pool connection without streams is closed
	CloseTimeout     = 10 * time.Second // within which Close returns
	minBackoff       = 100 * time.Millisecond
	maxBackoff       = 5 * time.Second
	sweepPeriod      = 5 * time.Second // between checks for idle connections
)

// Peer is the host at the other end of a connection, as proved by its certificate and
// hello.
type Peer struct {
	Disk    scstore.StoreID
	Host    string
	Boot    uint64 // number of the peer's start; reveals a host that was started from an older copy
	Version uint16 // wire version that both support
	Addr    string // its current address
}

// Standing is what the cluster's list of hosts says about the key that a peer shows.
type Standing uint8

// The standings.
const (
	// KeyUnlisted refuses the peer, whoever has signed its certificate.
	KeyUnlisted Standing = iota
	// KeyListed proves the peer's identity. The issuer and the times of its certificate do not matter.
	KeyListed
	// KeyUntracked says that the list cannot tell. The peer needs a valid certificate of this host's authority.
	KeyUntracked
)

// JoinRequest is the request of a new host. The token was not checked yet.
type JoinRequest struct {
	Token   authority.TokenID
	Key     [32]byte // digest of the host's key; the same when the host repeats the request
	Disk    scstore.StoreID
	Host    string
	Payload []byte // sent by the host to the cluster: its site, its addresses
	Addr    string // the host's address
}

// JoinReply admits a new host.
type JoinReply struct {
	Membership []byte // the cluster's state for the host, at most MaxMembershipBytes
}

// Joiner decides which hosts may join. It is called concurrently.
type Joiner interface {
	// Join marks the token as used by this key and disk, and adds the host as a member, in
	// one replicated step. The same key and disk may repeat the request. Errors: ErrInvalid
	// for a token that is unknown, expired or used by another host; ErrExists for a name or
	// disk that is in use; ErrFenced for a disk that was removed; ErrBusy: the host tries
	// another address.
	Join(ctx context.Context, request JoinRequest) (JoinReply, error)
}

// Options are the options of Open.
type Options struct {
	Keys        *authority.Keys
	Conn        net.PacketConn // socket to use; nil: a UDP socket on Listen
	Listen      string         // host:port
	Incarnation uint64         // of the cluster; raised by a recovery from a lost majority
	Boot        uint64         // number of this start

	// Resolve returns the addresses of a host, as host:port, the likeliest first. It must not
	// wait. Errors: ErrNotFound for a disk that is no member; ErrRemoved for a former one.
	Resolve func(ctx context.Context, disk scstore.StoreID) ([]string, error)
	// Allowed returns an error for a host that may not connect. The peer gets the error.
	// nil: every host of the cluster may.
	Allowed func(Peer) error
	// Standing looks up the key of a peer that claims an identity of this cluster. keys is its
	// authority.Lineage. It must not wait. nil: every key is KeyUntracked.
	Standing func(id authority.Identity, keys []authority.KeyID) Standing
	// KeepHostKey reports whether a renewal must keep the host's key, because a peer that is
	// away might not recognize a fresh one; nil: never.
	KeepHostKey func() bool
	// Joiner admits new hosts; nil: none can join through this host.
	Joiner Joiner
	// MayHoldKey reports whether a host may have the authority's key; nil: none may.
	MayHoldKey func(Peer) bool
	// KeyHolders returns the hosts that can renew a certificate; nil: none.
	KeyHolders func() []scstore.StoreID
	// Expected returns the name and site of a member. If a host of another cluster answers
	// in its place, it is sent these in a notice; nil: no notice is sent.
	Expected func(disk scstore.StoreID) (host, site string, ok bool)
	// Noticed is called when another cluster searches for one of its members here; nil: it
	// is only logged.
	Noticed func(Notice)
	// Clock is the wall clock; nil: wallclock.Now.
	Clock func() time.Time

	Bulk           int           // connections in the pool of each peer; 0 means DefaultBulk
	BandwidthBytes int64         // cap of the bulk classes to each peer, bytes per second; 0: none
	Lifetime       time.Duration // of certificates issued here; 0 means authority.DefaultLifetime
	Logger         *slog.Logger  // nil discards
	Registerer     prometheus.Registerer
}

func (o Options) withDefaults() Options {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Bulk == 0 {
		o.Bulk = DefaultBulk
	}
	if o.Lifetime == 0 {
		o.Lifetime = authority.DefaultLifetime
	}
	if o.Allowed == nil {
		o.Allowed = func(Peer) error { return nil }
	}
	if o.Standing == nil {
		o.Standing = func(authority.Identity, []authority.KeyID) Standing { return KeyUntracked }
	}
	if o.KeepHostKey == nil {
		o.KeepHostKey = func() bool { return false }
	}
	if o.MayHoldKey == nil {
		o.MayHoldKey = func(Peer) bool { return false }
	}
	if o.KeyHolders == nil {
		o.KeyHolders = func() []scstore.StoreID { return nil }
	}
	if o.Clock == nil {
		o.Clock = wallclock.Now
	}
	return o
}

// Validate checks the options. Errors: ErrInvalid.
func (o Options) Validate() error {
	switch {
	case o.Keys == nil:
		return fmt.Errorf("no keys: %w", scstore.ErrInvalid)
	case o.Resolve == nil:
		return fmt.Errorf("no way to find peers: %w", scstore.ErrInvalid)
	case o.Conn == nil && o.Listen == "":
		return fmt.Errorf("no address to listen on: %w", scstore.ErrInvalid)
	case o.Bulk < 1 || o.Bulk >= slotTest:
		return fmt.Errorf("%d connections to a peer, want 1 to %d: %w", o.Bulk, slotTest-1, scstore.ErrInvalid)
	case o.BandwidthBytes < 0 || o.BandwidthBytes > 0 && o.BandwidthBytes < minBandwidthBytes:
		return fmt.Errorf("bandwidth of %d bytes a second, want 0 or at least %d: %w", o.BandwidthBytes, minBandwidthBytes, scstore.ErrInvalid)
	case o.Lifetime < authority.MinLifetime || o.Lifetime > authority.MaxLifetime:
		return fmt.Errorf("lifetime of certificates %v, want %v to %v: %w", o.Lifetime, authority.MinLifetime, authority.MaxLifetime, scstore.ErrInvalid)
	}
	return nil
}
