// Package bench compares scstore with other NBD servers, and checks its durability while it
// is being killed.
//
// Load drives one NBD export with a given queue depth, number of connections, block size,
// mix and flushes, and measures latencies. Run starts scstore and its peers on the same
// file system, applies the same loads to all in turns, and returns medians, ratios and a
// table of the performance goals. Verify compares an export with the Journal of an earlier
// Load. Run also applies the loads through QEMU's client (qemu_linux.go), and with it to local
// files. Aged measures the same servers on a disk that is full, overwritten and shared.
//
// On a small machine the load must need less CPU time than the server that it measures. A
// load of only reads or only writes is one goroutine for each connection (inline). Mixed
// and verified loads submit batches to an nbd.Client (pipeline).
//
// Invariants:
//
//	I1 a load's time runs from the first request to the reply of the final flush;
//	I2 every flush counted is one FLUSH request that the server answered;
//	I3 a FLUSH covers exactly the writes whose replies came before it was sent;
//	I4 in a verified load no two writes to one block are in flight at the same time, so the
//	   newest content of each block is known.
//
// Lock order: Journal.mu is a leaf.
//
// Sources: the NBD protocol, doc/proto.md of the NetworkBlockDevice project. fio's nbd
// engine sends one flush for each write with fsync=32 at depth 32, and none with
// fdatasync=32 (measured). So the figures with flushes come only from Load.
package bench
