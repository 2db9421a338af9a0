package scstore

import "bytes"

var zeroBlock [BlockSize]byte

// LeadingBlocks divides whole blocks into runs of zeros and runs of data. It returns the length
// of the first run of p, in blocks, and whether it is one of zeros.
func LeadingBlocks(p []byte) (n int, zeros bool) {
	for ; len(p) >= BlockSize; n, p = n+1, p[BlockSize:] {
		zero := bytes.Equal(p[:BlockSize], zeroBlock[:])
		if n > 0 && zero != zeros {
			break
		}
		zeros = zero
	}
	return n, zeros
}
