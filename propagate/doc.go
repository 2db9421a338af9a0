// Package propagate moves the data of volumes between sites, after consensus has agreed on
// what is newest. It takes a sealed epoch to another site's replica. Package wire has the
// frames, package codec the encodings of blocks, package quicnet the streams.
//
// Jump is the receiver's core: it takes one window of a volume from one position to
// another. It has no clock, goroutine, disk or network of its own: the caller reports what
// arrived, and Jump says what to request, store and verify. Fetch is the shell around it.
// It requests from several hosts at a time and goes through a volume window by window.
// Offer and Answerer are the sender's side, and Serve is the shell around them. A
// Shortcut (package reuse) may find blocks at the receiver instead.
//
// Invariants:
//
//	I1 A jump is done only when every span that its manifest touches was read back and has
//	   the digest in the manifest, and the manifest's root covers all these digests.
//	I2 A block is stored only if it was requested and is still missing, so a block that
//	   arrives twice is stored once.
//	I3 A span that fails to verify is fetched again without a base, then as a whole. If it
//	   fails again, the jump fails: nothing is retried for ever.
//	I4 The requested blocks of a window that have not arrived never exceed
//	   MaxInFlightBlocks, over all requests.
//	I5 The manifest bounds the memory: about 150 bytes for each touched span (1 MiB)
//	   outside the runs of zeros, at most wire.MaxManifestSpans of them. A fetch has two
//	   windows at a time.
//	I6 A fetch is done only when all its windows are.
package propagate
