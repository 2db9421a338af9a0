package transfer

import (
	"scstore/propagate"
)

// Counter counts, as those of Prometheus do.
type Counter interface{ Add(n float64) }

// Counted counts the payload bytes of a stream.
type Counted struct {
	propagate.Stream
	Received, Sent Counter // nil: not counted
}

func (c Counted) Read(p []byte) (int, error) {
	n, err := c.Stream.Read(p)
	if c.Received != nil {
		c.Received.Add(float64(n))
	}
	return n, err
}

func (c Counted) Write(p []byte) (int, error) {
	n, err := c.Stream.Write(p)
	if c.Sent != nil {
		c.Sent.Add(float64(n))
	}
	return n, err
}
