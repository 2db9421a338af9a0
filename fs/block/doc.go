// Package block is the local store: a segment log that holds every volume's blocks, and a
// map that says where each block is. It implements steps W3 and W4 of the write path
// (append, sync) and R2 to R4 of the read path (look up, read, verify).
//
// A write is appended to the log's active segment. A flush is one fdatasync of the log,
// shared by all who wait. The map consists of a memtable and immutable sorted runs below
// it. A checkpoint writes a root, which lists the runs and the place in the log where
// replay begins. Runs and roots are pages of segments too; badger (index.go) only says
// which root is in force. Store explains why, DESIGN.md explains each part.
//
// Invariants:
//
//	I1 A group's header is never rewritten after a sync has covered it.
//	I2 Recovery restores one prefix of the log. It follows the chain of header
//	   checksums, never guesses, and never continues in another incarnation.
//	I3 Recovery never cuts records that a sync has covered. The synced field of later
//	   headers proves which ones these are.
//	I4 Nothing durable refers to a block that is not durable. Runs and roots are written
//	   after a sync of the log that they describe, the index after a sync of the root.
//	I5 A segment's file is recycled only after a durable checkpoint that neither refers
//	   to it nor replays it, and only after each of its slots was checked in the map.
//	I6 A block leaves the store verified, or as an error. Its checksum depends on store,
//	   segment and slot, so the right bytes from the wrong place fail too.
//	I7 At the head, the newest source that knows a block is right. Versions that only a
//	   pin shows are flagged, and reads at the head skip them.
//	I8 Everything that a pinned generation shows stays in the map and on disk. A merge or
//	   the cleaner drops a version only if no pin, mark, clone or head needs it. They go by
//	   the state that the checkpoint captured and synced: a mark that was removed since
//	   may exist again after a crash.
//	I9 Moving a mark is one record, and so is a rollback: a crash leaves the state before
//	   it or after it. Generations are never reused, so a record that names one never
//	   changes its meaning.
//	I10 Fetched content replaces the remote entry for which it was fetched, in that
//	   entry's generation, or is dropped. No other view changes.
//	I11 Changed returns every block whose content differs between its two ends.
//	I12 Flattening changes the content of no view but one named mark, and the base is
//	   detached only after all copies in the log's order.
//	I13 A full disk has room for a checkpoint, a removal and a round of the cleaner,
//	   whatever the size of the map.
//
// Lock order: see Store.
//
// Sources: Rosenblum and Ousterhout, "The Design and Implementation of a Log-Structured
// File System" (1992), sections 3 and 4; O'Neil et al., "The Log-Structured Merge-Tree"
// (1996); Hajkazemi et al., "Beating the I/O bottleneck: a case for log-structured virtual
// disks" (EuroSys 2022).
package block
