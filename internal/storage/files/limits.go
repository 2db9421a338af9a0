package files

import (
	"context"

	"scstore/fs/blockdev"
	"scstore/fs/file"
	"scstore/fs/fusefs"
)

// limits delays the requests of one handle. A request waits before it takes a lock or enters the gate, so that it
// delays nothing else. The zero value delays none.
type limits struct {
	throttle *blockdev.Throttle
	done     func()
}

func (fs *FS) limitsOf(id fusefs.ID) (l limits) {
	l.throttle, l.done = fs.o.Volumes.Throttle(id)
	return l
}

// await waits until the limits allow an operation with n bytes. Errors: ctx's cause.
func (l limits) await(ctx context.Context, n int64) error {
	if !l.throttle.Limited() {
		return nil
	}
	if err := l.throttle.Wait(n, ctx.Done(), nil); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// awaitRead is await for a read, of which only the part before the end of the file counts. f is nil without content.
func (l limits) awaitRead(ctx context.Context, f *file.File, n int, off int64) error {
	if !l.throttle.Limited() {
		return nil
	}
	if f == nil {
		return l.await(ctx, 0)
	}
	return l.await(ctx, max(0, min(int64(n), f.Trailer().Length-off)))
}

func (l limits) close() {
	if l.done != nil {
		l.done()
	}
}
