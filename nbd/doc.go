// Package nbd is the NBD server: a server that exports volumes to unmodified
// hypervisors and tools (qemu, libnbd, nbdkit's clients, fio, the kernel), and
// the small client that import, export and load generation use.
//
// In the write path it is W1 (read and check a request, pass it to Device.WriteAt) and W4
// (FLUSH and FUA). In the read path it is R1 and R6.
//
// # One connection
//
// One goroutine reads requests through a large buffer and executes them in place; replies
// collect in an output buffer. Only when the read buffer has no further complete request,
// or the output buffer is full, it publishes the writes (one Device.Publish for the whole
// batch) and sends the buffer with one system call. So all requests that the client keeps
// in flight share the cost of a system call and a publish, and at queue depth 1 nothing is
// added. While a local client sends one request right after the other, the loop polls for the
// next one instead of sleeping: see localConn.
//
// Everything that may wait for a device leaves that goroutine. Reads that ReadNowAt
// declines, BLOCK_STATUS and CACHE go to at most MaxWorkers workers. FLUSH and FUA go to
// one flusher at a time, which serves all waiting requests with one Device.Flush.
// These goroutines start on first use and share a locked socket with the
// loop. Only for a client that sends nothing while it waits for a flush, the loop flushes by
// itself: see lockstep.
//
// With extended headers, one request can cover a whole volume. The server trims and zeroes it
// in steps, and describes only as much of it as takes a short time, so that a pause does not
// wait for the request.
//
// # Invariants
//
//	I1 A reply to a write-class request (WRITE, TRIM, WRITE_ZEROES) is sent only after a
//	   successful Device.Publish that began after the request was applied. If the publish
//	   fails, every reply that depends on it carries the error.
//	I2 A reply to FLUSH, or to a request with FUA, is sent only after a successful
//	   Device.Flush that began after every request received before it on this connection
//	   was applied.
//	I3 The resources that one client can take are bounded: connections, request and
//	   option sizes, workers, queues and buffers have the named limits below. So is the
//	   memory for large replies to all clients together.
//	I4 No byte that a client sends can cause a panic. A refused request changes nothing.
//	   The exception is a WRITE longer than MaxWriteChunk: its chunks are applied as they
//	   arrive.
//	I5 Between the end of Gate.Pause and Gate.Resume no request is executed.
//	I6 Serve returns after its goroutines have ended, or after CloseTimeout with an error.
//	I7 Nobody waits for a socket inside the gate, or under a lock that anyone but this
//	   connection's senders takes; each send has a time limit. So a client that does not
//	   read its replies delays no pause, no stop and no other client.
//	I8 When its export is no longer served here (the server stops, the volume was moved,
//	   promoted elsewhere or removed), a connection ends without an error reply. Requests
//	   that were read are finished and answered. Those that fail stay unanswered, and the
//	   client repeats them on its next connection.
//	I9 Log lines that others can cause are limited in number, by throttle.
//	I10 A change that has waited, or that another client has overtaken, is dropped if its client
//	   has hung up. So are all requests behind it. Exports.Open gets a blockdev.Presence in its
//	   context, with which a device extends this to its own waits.
//
// Lock order: socket.sendMu, then socket.mu, which is a leaf. Server.mu is never held while
// using a device or waiting for a socket.
//
// Sources: the NBD protocol, doc/proto.md of the NetworkBlockDevice project, and its branch
// extension-ext-header; where it leaves a choice, the behaviour of qemu-nbd and nbdkit. The conformance tests run the same
// bytes against all three.
package nbd
