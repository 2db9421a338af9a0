package logging

import (
	"bytes"
	"io"
	"sync"
	"time"
)

const (
	// MaxQueuedBytes limits the lines that wait for an output that takes none. Further lines are dropped.
	MaxQueuedBytes = 1 << 20
	// outputPatience is how long a line may hold up its caller.
	outputPatience = 250 * time.Millisecond
)

// Output protects a host from a log that nobody reads, such as a full pipe. Lines are logged under locks, so a blocked write
// would stop guests. As long as the output works, Write returns only when the line is written, so that a crash loses none.
// Safe for concurrent use.
type Output struct {
	To io.Writer
	// Dropped is called when the output works again after lines were dropped. It may write.
	Dropped func(lines int)

	mu      sync.Mutex
	queue   []queued // a goroutine writes the first one
	bytes   int
	stalled bool // nobody waits until the queue is empty again
	dropped int
}

type queued struct {
	text    []byte
	written chan struct{}
}

// Write never fails, because its caller could only report that to the same output.
func (o *Output) Write(p []byte) (int, error) {
	written := o.enqueue(p)
	if written == nil {
		return len(p), nil
	}
	select {
	case <-written:
	case <-time.After(outputPatience):
		o.mu.Lock()
		o.stalled = len(o.queue) > 0
		o.mu.Unlock()
	}
	return len(p), nil
}

// enqueue returns what to wait for, or nil.
func (o *Output) enqueue(p []byte) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.bytes >= MaxQueuedBytes {
		o.dropped++
		return nil
	}
	next := queued{bytes.Clone(p), make(chan struct{})}
	o.queue = append(o.queue, next)
	o.bytes += len(p)
	if len(o.queue) == 1 {
		go o.drain()
	}
	if o.stalled {
		return nil
	}
	return next.written
}

// drain writes until the queue is empty.
func (o *Output) drain() {
	o.mu.Lock()
	for len(o.queue) > 0 {
		next := o.queue[0]
		o.mu.Unlock()
		_, _ = o.To.Write(next.text) // see Write
		close(next.written)
		o.mu.Lock()
		o.queue = o.queue[1:]
		o.bytes -= len(next.text)
	}
	dropped := o.dropped
	o.queue, o.stalled, o.dropped = nil, false, 0
	o.mu.Unlock()
	if dropped > 0 {
		o.Dropped(dropped)
	}
}
