package quicnet

import (
	"strconv"
)

// Kind is the purpose of a request or a stream between hosts. All kinds are registered
// here, so that no two packages use the same number. Numbers from 0xff00 on belong to this
// package. A kind without a handler is refused with ErrNotFound.
type Kind uint16

// The kinds. Numbers are never reused.
const (
	KindRaftMessages  Kind = 1 // stream: batches of Raft messages
	KindRaftSnapshots Kind = 2 // stream: chunks of a group's snapshot

	KindLead    Kind = 8  // request: a voter makes a disk lead a group
	KindHello   Kind = 9  // request: checks that the host answers; the answer is the meta.Level that it knows
	KindPast    Kind = 10 // request: compares the history of a group on two hosts; the answer is a verdict
	KindEntries Kind = 11 // request: compares the entries of a group's log, if KindPast finds a difference
	KindWhere   Kind = 12 // request: the addresses of a third host

	KindTrust     Kind = 13 // request: which hosts and which authority a host trusts (internal/cluster/trust)
	KindAuthority Kind = 14 // request: a host creates the cluster's next authority

	KindVolumes   Kind = 16 // stream: manifests and blocks (propagate.Serve)
	KindPrepare   Kind = 17 // request: a hand-off's PREPARE; the answer is READY
	KindRelease   Kind = 18 // request: a hand-off's RELEASE
	KindHolds     Kind = 19 // request: the state of a host's copy, after a promote's revoke was applied
	KindAlive     Kind = 20 // request: checks that the owner answers, and returns what only it has
	KindNewest    Kind = 21 // request: the owner commits what was written, for a host that reads the volume
	KindPush      Kind = 22 // request: an epoch for a copy in mode sync; the answer is what it has
	KindDigest    Kind = 23 // request: a host reads a part of a volume; the answer is its digest
	KindTrace     Kind = 24 // request: asks for the order in which a guest reads a volume, or tells it
	KindReceived  Kind = 25 // request: the bytes that a host has fetched and saved for a volume
	KindContent   Kind = 26 // stream: blocks of any volume by their sums, for a host of the same site
	KindNotice    Kind = 27 // request: an owner tells the destination of an announced move
	KindReady     Kind = 28 // request: that destination asks for the hand-off
	KindForwardIO Kind = 29 // request: it passes a client's read or flush to the owner
	KindKeep      Kind = 30 // request: a host still reads a position that another one has lent to it
	KindAppend    Kind = 31 // stream: an owner's writes for its copies in mode sync, and their answers

	KindForward Kind = 32 // stream: a call that the owner of a volume executes (internal/cluster/peers)
	KindConsole Kind = 33 // stream: the console of a virtual machine (internal/cluster/peers)
	KindMemory  Kind = 34 // stream: the memory of a virtual machine that migrates (internal/compute/lifecycle)
	KindAPI     Kind = 35 // stream: a request of the API (internal/cluster/peers), from wire version WireAPI on

	KindFrame       Kind = 40 // datagram: a frame of a tenant's network, as VXLAN (net/overlay)
	KindStraggler   Kind = 41 // datagram: a frame for a port that has moved, forwarded by its old host
	KindConnections Kind = 42 // request: the connections of such a port (internal/network)

	kindRenew        Kind = 0xff01 // request: a certificate request; the answer is the certificate
	kindAuthorityKey Kind = 0xff02 // request: the authority's key
	kindClock        Kind = 0xff03 // request: the wall clock
	kindCertify      Kind = 0xff04 // request: a certificate request for clients or servers (authority.Certify); the answer is the certificate
)

var kindNames = map[Kind]string{
	KindRaftMessages: "raft messages", KindRaftSnapshots: "raft snapshots", KindLead: "lead", KindHello: "hello", KindPast: "past", KindEntries: "entries",
	KindVolumes: "volumes", KindPrepare: "prepare", KindRelease: "release", KindHolds: "holds", KindAlive: "alive", KindNewest: "newest", KindPush: "push", KindDigest: "digest",
	KindTrace: "trace", KindReceived: "received", KindContent: "content", KindNotice: "notice", KindReady: "ready", KindForwardIO: "forwarded I/O",
	KindTrust: "trust", KindAuthority: "authority", KindKeep: "keep", KindAppend: "append",
	KindForward: "forward", KindConsole: "console", KindMemory: "memory", KindAPI: "api", KindFrame: "frame", KindStraggler: "straggler", KindConnections: "connections",
	kindRenew: "renew", kindAuthorityKey: "authority key", kindClock: "clock", kindCertify: "certify",
}

// String returns the name of a kind, or its number if it is unknown here.
func (k Kind) String() string {
	if name, ok := kindNames[k]; ok {
		return name
	}
	return strconv.Itoa(int(k))
}
