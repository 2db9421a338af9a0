// Package reuse keeps a host from fetching content that it has in any volume, at any offset: next
// month's build of an image, or the same upgrade in ten VMs.
//
// Before a request for blocks, a Getter asks the source for their sums (wire.Sum), and looks them up in
// the Index. That costs a round trip and 16 bytes for each block, so it stops asking while nothing is found.
// For the blocks that it still lacks, it asks the Host's neighbours, and the source last.
//
// The Index is only a hint. It is in memory, nothing updates it when blocks change, and it forgets
// entries when it is full. So writes of guests never touch it. Further places of the same content are
// twins of its entry, so the content is found as long as any of them has it.
//
// Invariants:
//
//	I1 A block is reused only after it was read and had the source's Sum.
//	I2 A block is read only from a volume that Host.MayReuse allows at that moment.
//	I3 The Index needs at most MaxEntries entries of 12 bytes, and MaxTwins runs.
//	I4 A request waits for another one only after it has released its own claims, so none wait in a circle.
//
// Source: A. Muthitacharoen et al.: A Low-bandwidth Network File System, SOSP 2001. Blocks have a fixed
// size here, because file systems align the files in a disk.
package reuse
