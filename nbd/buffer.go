package nbd

import (
	"math/bits"
	"sync"
)

// Payload that does not fit the buffers of a connection goes to pooled buffers. Their sizes
// are powers of two, plus room for the headers before the payload. The Go allocator aligns
// blocks of these sizes to pages.
const (
	minPooledShift = 17 // 128 KiB
	maxPooledShift = 25 // MaxPayload
	headerSlack    = 4096
)

var bufferPools [maxPooledShift - minPooledShift + 1]sync.Pool

// buffer is a pooled byte slice.
type buffer struct {
	b     []byte
	class int
	free  func() // returns its share of the server's memory; nil if it has none
}

// classOf returns the class of buffers with at least n bytes.
// Precondition: n <= MaxPayload + headerSlack.
func classOf(n int) int {
	return max(bits.Len(uint(max(n-headerSlack, 1)-1)), minPooledShift) - minPooledShift
}

// classBytes returns the payload that fits the buffers of a class.
func classBytes(class int) int64 { return 1 << (class + minPooledShift) }

// getBuffer returns a buffer of at least n bytes.
// Precondition: that of classOf.
func getBuffer(n int) *buffer {
	class := classOf(n)
	if b, ok := bufferPools[class].Get().(*buffer); ok {
		return b
	}
	return &buffer{b: make([]byte, classBytes(class)+headerSlack), class: class}
}

// reply returns the space for a header and n bytes of data, which begin at a page.
// Precondition: the buffer has headerSlack + n bytes.
func (b *buffer) reply(head, n int) []byte { return b.b[headerSlack-head : headerSlack+n] }

// release returns the buffer to its pool. The caller must not use it afterwards.
func (b *buffer) release() {
	free := b.free
	b.free = nil
	bufferPools[b.class].Put(b)
	if free != nil {
		free()
	}
}
