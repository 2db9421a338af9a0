package connection

import (
	"encoding/binary"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// go-fuse decodes requests and encodes their replies. This file has the few fields that are needed to route them, and
// the notifications, which the library sends only on a connection of its own. The layouts are those of linux/fuse.h.

// MaxTransfer is the largest read or write request, in bytes.
const MaxTransfer = 1 << 20

const (
	inHeaderBytes  = 40
	outHeaderBytes = 16
	// overheadBytes is more than any message has besides its data.
	overheadBytes = 512
	// MaxRequestBytes is the size of the buffer that Device.Read needs.
	MaxRequestBytes = MaxTransfer + overheadBytes

	resentBit = 1 << 63
)

const (
	opLookup      = 1
	opForget      = 2
	opRead        = 15
	opWrite       = 16
	opRelease     = 18
	opGetXattr    = 22
	opListXattr   = 23
	opFlush       = 25
	opReadDir     = 28
	opReleaseDir  = 29
	opInterrupt   = 36
	opIoctl       = 39
	opBatchForget = 42
	opReadDirPlus = 44
)

var native = binary.NativeEndian

// Request is a message from the kernel.
type Request []byte

// RequestID returns the id of a request from its header's field "unique". It stays the same if the request is sent again.
func RequestID(unique uint64) uint64 { return unique &^ resentBit }

func (r Request) opcode() uint32 { return native.Uint32(r[4:]) }
func (r Request) unique() uint64 { return native.Uint64(r[8:]) }

// ID returns the RequestID.
func (r Request) ID() uint64 { return RequestID(r.unique()) }

// Node returns the number of the inode that the request is about.
func (r Request) Node() uint64 { return native.Uint64(r[16:]) }

// Thread returns the id of the thread that has caused the request, or 0.
func (r Request) Thread() uint32 { return native.Uint32(r[32:]) }

// argument returns 32 bits at an offset after the header, or 0 if the request ends before.
func (r Request) argument(offset int) uint32 {
	if len(r) < inHeaderBytes+offset+4 {
		return 0
	}
	return native.Uint32(r[inHeaderBytes+offset:])
}

// IsInterrupt reports whether the request only says that the caller of another one has got a signal.
func (r Request) IsInterrupt() bool { return r.opcode() == opInterrupt }

// IsForget reports whether the request drops references to inodes. It has no reply, so the kernel never sends it again.
func (r Request) IsForget() bool { return r.opcode() == opForget || r.opcode() == opBatchForget }

// Closes returns the handle of a file, and whether the request is a close(2) of one of its descriptors.
func (r Request) Closes() (handle uint64, yes bool) {
	if r.opcode() != opFlush || len(r) < inHeaderBytes+8 {
		return 0, false
	}
	return native.Uint64(r[inHeaderBytes:]), true
}

// Reads reports whether the request reads a file. If so, data is the part of the reply for the bytes.
func (r Request) Reads(reply []byte) (handle uint64, offset int64, data []byte, yes bool) {
	size := r.argument(16)
	if r.opcode() != opRead || size == 0 || int64(size) > int64(len(reply)-outHeaderBytes) {
		return 0, 0, nil, false
	}
	return native.Uint64(r[inHeaderBytes:]), int64(native.Uint64(r[inHeaderBytes+8:])), reply[outHeaderBytes:][:size], true
}

// CompleteRead writes the header before n bytes of data, and returns the length of the reply.
func (r Request) CompleteRead(reply []byte, n int) int {
	return len(appendHeader(reply[:0], r.unique(), 0, n)) + n
}

// MayFail reports whether an error would concern nobody but the thread that has caused the request.
func (r Request) MayFail() bool {
	switch r.opcode() {
	case opForget, opBatchForget, opRelease, opReleaseDir, opInterrupt:
		return false
	}
	return !r.isWriteBack()
}

// HarmlessError returns an error for a request that MayFail. Linux takes most errors of a lookup to mean that the name is gone, and up to
// 6.12 at least it then detaches all mounts below that name. All versions keep the name after ENOMEM.
func (r Request) HarmlessError() syscall.Errno {
	if r.opcode() == opLookup {
		return syscall.ENOMEM
	}
	return syscall.ENOTCONN
}

func (r Request) transfers() bool { return r.opcode() == opRead || r.opcode() == opWrite }

func (r Request) isWriteBack() bool {
	return r.opcode() == opWrite && r.argument(20)&fuse.WRITE_CACHE != 0
}

// isBufferedWrite reports whether this is a write(2) without O_DIRECT. The kernel sends one at a time for each file.
func (r Request) isBufferedWrite() bool {
	return r.opcode() == opWrite && !r.isWriteBack() && r.argument(32)&syscall.O_DIRECT == 0
}

// replyBytes returns the most that the reply can take.
func (r Request) replyBytes() int {
	data := uint32(syscall.PathMax) // the target of a symbolic link
	switch r.opcode() {
	case opRead, opReadDir, opReadDirPlus:
		data = r.argument(16)
	case opGetXattr, opListXattr:
		data = r.argument(0)
	case opIoctl:
		data = r.argument(28)
	}
	return int(min(data, MaxTransfer)) + overheadBytes
}

// Offers reports whether the kernel has a capability. The request must be its first one, INIT.
func (r Request) Offers(capability uint64) bool {
	return (uint64(r.argument(16))<<32|uint64(r.argument(12)))&capability != 0
}

// Reply returns a reply that has only a status, which is 0 for success.
func (r Request) Reply(errno syscall.Errno) []byte { return message(r.unique(), -int32(errno), nil) }

func message(unique uint64, code int32, body []byte) []byte {
	return append(appendHeader(nil, unique, code, len(body)), body...)
}

func appendHeader(b []byte, unique uint64, code int32, bodyBytes int) []byte {
	b = native.AppendUint32(b, uint32(outHeaderBytes+bodyBytes))
	b = native.AppendUint32(b, uint32(code))
	return native.AppendUint64(b, unique)
}

// InvalidateAttributes returns the notification that makes the kernel forget the attributes of an inode. It never waits.
func InvalidateAttributes(node uint64) []byte { return InvalidateRange(node, -1, 0) }

// InvalidateContent is InvalidateAttributes for the pages too. The kernel waits for the requests that have locked one.
func InvalidateContent(node uint64) []byte { return InvalidateRange(node, 0, 0) }

// InvalidateRange is InvalidateContent for the pages with n bytes from an offset, or up to the end if n is 0.
func InvalidateRange(node uint64, from, n int64) []byte {
	body := native.AppendUint64(nil, node)
	body = native.AppendUint64(body, uint64(from))
	body = native.AppendUint64(body, uint64(n))
	return message(0, -fuse.NOTIFY_INVAL_INODE, body)
}

// InvalidateName returns the notification that makes the kernel forget a name. It waits for the requests in that folder.
func InvalidateName(folder uint64, name string) []byte {
	body := native.AppendUint64(nil, folder)
	body = native.AppendUint32(body, uint32(len(name)))
	body = native.AppendUint32(body, 0) // no flags
	return message(0, -fuse.NOTIFY_INVAL_ENTRY, append(body, name+"\x00"...))
}
