// Package authority identifies hosts: the cluster's own certificate authority, the identity
// in a host's certificate, the files in which a host keeps its keys, and the one-time token
// with which a new host joins. It does no network I/O. Package quicnet builds TLS and the
// join protocol on it.
//
// # Keys
//
// The authority's key is created with the cluster and stored in a file of mode 0600. Every
// voter may have it, so that any of them can admit a host or renew a certificate; other
// hosts never have it. It is transferred only over mutual TLS, at the request of a host
// that has already joined (quicnet.Net.FetchAuthority). A host's own key is created on that
// host and never leaves it. Certificates last 30 days unless the authority says otherwise.
// They are renewed at half of their life, usually with a fresh key. The old key then signs
// the new one, so that peers which know only the old one recognize the host (Lineage).
//
// An authority can be replaced: one host creates the Successor, and each host then renews its
// certificate under it (Renewal.CompleteUnder).
//
// # Invariants
//
//	I1 A certificate has exactly one identity: cluster, disk and host, in one URI. Nothing
//	   else in it is used.
//	I2 Verify accepts a certificate only if this cluster's authority signed it, it is valid
//	   now, it is not an authority itself, and it names this cluster.
//	I3 A file with a secret has mode 0600 from its first byte on, and is loaded only if
//	   nobody but its owner can read it.
//	I4 A crash leaves a complete folder, or one without a valid host certificate, with which
//	   Create or Install starts over. An interrupted join continues with the same key.
//	   A crash while the authority is replaced leaves the old one or the new one.
//	I5 Only Encode prints a token's secret. Its String, in a log by mistake, does not.
//
// Concurrency: Keys is safe for concurrent use. The other types are values, or immutable
// once created. The package starts no goroutine and reads no clock.
//
// Sources: RFC 5280 (certificates), RFC 2986 (requests), RFC 8446 (TLS 1.3). A one-time
// token that pins the authority's fingerprint is common practice among cluster managers.
package authority
