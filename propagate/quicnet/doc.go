// Package quicnet is the network between hosts: QUIC with mutual TLS 1.3 on one UDP port,
// the handshake in which hosts prove their identity, the protocol with which a new one
// joins, requests, and streams in classes of urgency. Raft (package raftnet) and the
// transfer of volumes use it. It knows nothing about volumes.
//
// # A connection
//
// The dialing host knows the disk id of its peer. TLS proves that both ends have the keys
// in their certificates (package authority), with a full handshake each time, and
// Options.Standing says whether those are the keys of their identities. Then each
// end sends a hello on the control stream: cluster, incarnation, wire versions, disk, name,
// boot number, clock. A mismatch is refused with a code and a sentence, counted by reason,
// and logged at a limited rate. So are aborted handshakes, invalid streams, and packets
// that belong to no connection. Everything received later is attributed to the identity in
// the certificate.
//
// For each peer there is one connection for Raft and control (slot 0), and a pool for the
// rest (slots 1 to N). A single connection would starve on a long path with loss, because
// of its congestion control. While packets are lost without any sign of a queue, the pool
// grows. Connections are dialed when needed, from either side, and either side opens
// streams on them. If both ends dial the same slot at once, both keep the same one of the
// two connections, and streams on the other one finish.
//
// A request that finds no idle connection in the pool uses the least busy one, while
// another is dialed. A request that nobody waits for prefers to wait for the new one,
// unless few streams are open. Idle connections of the pool are closed. If a stream was on
// its way at that moment, the code tells the sender that it was not processed, and the
// sender repeats it. If a path begins to carry less than the packets of its connections, these
// are closed, and the next ones find the size again.
//
// If a peer does not answer by UDP, its packets go through TCP on the same port number, until UDP
// works again (tunnel.go, fallback.go). A tunnel belongs to a host, not to an address (routes.go).
//
// # Invariants
//
//	I1 No stream is served, and no request executed, before both ends of its connection have
//	   passed the hello. A connection for joining gets one stream and one answer.
//	I2 Peer is the identity in the certificate. A contradicting hello is refused, and so is
//	   a key that is KeyUnlisted, for connections and for tunnels.
//	I3 A joining host sends the token's secret only to a host that has proved that it
//	   belongs to the authority in the token.
//	I4 The limits in options.go and wire.go bound the memory that a peer can use on this
//	   host. No bytes from a peer cause a panic.
//	I5 Once Allowed refuses a host and Disconnect was called, no connection with it is open,
//	   and none opens.
//	I6 A request that failed with ErrUnreachable or ErrBusy was not executed. One that may
//	   have been executed fails with ErrIndeterminate.
//	I7 After Close no handler runs, unless Close returned an error.
//
// Lock order: peer.mu, then Net.mu; windows.mu is a leaf. Nothing waits under them.
// Net.renewing comes before all of them.
//
// Concurrency: one goroutine accepts connections, one for each connection accepts streams,
// and one for each stream serves it. One closes idle connections, one widens the pools and
// has paths tested, one renews the certificate, and one counts packets that are not QUIC. One
// accepts TCP, and each tunnel has three. Close waits for all of them.
//
// Sources: RFC 9000 (QUIC), RFC 9001 (with TLS), RFC 9218 (urgency), RFC 8446 (TLS).
package quicnet
