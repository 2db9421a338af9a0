// Package wire is the format of package propagate's messages: which blocks changed between
// two positions, and their content. It is pure: bytes in, values out. Package quicnet
// handles streams, identity and encryption, package codec the encodings of runs.
//
// A stream carries one request and its answer, as frames:
//
//	Frame: 4 bytes and a body
//	   0  1  kind
//	   1  3  body's length, at most MaxBodyBytes
//
//	1 ManifestRequest  16 volume, position from, position to, 8 first block, 8 blocks,
//	                   4 maximum of digests
//	2 Manifest         16 volume, position from, position to, 8 first block, 8 blocks of the
//	                   window, 8 size, 8 extents, 8 blocks in them, 8 runs of zeros, 32 root
//	3 Extents          per extent: uvarint blocks between the end of the one before
//	                   and this one, uvarint length in blocks
//	4 Spans            8 first span, then 32 bytes a span
//	5 BlocksRequest    16 volume, position, position of the base (zero: none), then
//	                   extents as in 3
//	6 Run              8 first block, 1 blocks, 1 codec, 8 digest of the base (zero: none),
//	                   payload
//	7 Absent           extents as in 3, of blocks that the sender does not have
//	8 End              8 blocks sent, 8 bytes of their payloads
//	9 Refusal          1 code, text of at most MaxRefusalBytes
//	10 Zeros           extents as in 3, of whole spans with only zeros
//	11 SumsRequest     16 volume, position, 8 salt, then extents as in 3
//	12 Sums            for each requested block: 8 key, 8 check
//
// Integers are big-endian; uvarints are those of encoding/binary, in their shortest
// form; position = 8 fence, 8 epoch. Each value has exactly one encoding.
//
//	ManifestRequest → Manifest Zeros* Extents* Spans* End | Refusal
//	BlocksRequest   → (Run | Absent)* End | Refusal
//	SumsRequest     → Sums | Refusal
//
// The manifest comes before the data, so the requester knows what changed before it has any
// of it. A manifest has a digest for each span that its extents touch. Runs of spans with
// only zeros are an exception: each is one extent, however long. A manifest has at most
// MaxManifestSpans digests, or fewer if the request says so. If it needed more, it covers
// only the beginning of the window, so that no volume is too large for the memory of either
// side.
//
// Invariants:
//
//	I1 A parser never reads beyond its body, and needs at most a small multiple of the
//	   body's size in memory.
//	I2 Extents within one frame are in ascending order, do not touch, and fit a volume of
//	   the largest size.
package wire
