package connection

import (
	"math/bits"
	"sync"
)

// Buffers have overheadBytes more than 4 KiB, 8 KiB and so on, up to MaxTransfer.
const (
	pageBytes   = 4096
	sizeClasses = 9
)

var buffers [sizeClasses]sync.Pool

func sizeClass(n int) int { return bits.Len(uint(max(n-overheadBytes-1, 0) / pageBytes)) }

// NewBuffer returns n bytes whose pages are present. The kernel takes no page fault for a process that is being killed.
// It would fail the request that it is copying, instead of keeping it for the next process.
func NewBuffer(n int) []byte {
	buffer := make([]byte, n)
	for i := 0; i < n; i += pageBytes {
		buffer[i] = 1
	}
	buffer[n-1] = 1
	return buffer
}

// takeBuffer returns a buffer of at least n bytes, with any content.
func takeBuffer(n int) *[]byte {
	class := sizeClass(n)
	if buffer, ok := buffers[class].Get().(*[]byte); ok {
		return buffer
	}
	return new(NewBuffer(pageBytes<<class + overheadBytes))
}

func returnBuffer(buffer *[]byte) { buffers[sizeClass(len(*buffer))].Put(buffer) }
