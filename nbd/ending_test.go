package nbd_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/fs/blockdev"
	"scstore/internal/testkit"
	"scstore/nbd"
	"scstore/nbd/nbdtest"
)

// failing is a device every operation of which fails once err is set.
type failing struct {
	blockdev.Device
	err atomic.Pointer[error]
}

func (f *failing) why() error {
	if err := f.err.Load(); err != nil {
		return *err
	}
	return nil
}

func (f *failing) ReadAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, error) {
	if err := f.why(); err != nil {
		return nil, err
	}
	return f.Device.ReadAt(p, off, holes)
}

func (f *failing) ReadNowAt(p []byte, off int64, holes []scstore.Range) ([]scstore.Range, bool, error) {
	if off >= mib {
		return nil, false, nil // by a worker
	}
	holes, err := f.ReadAt(p, off, holes)
	return holes, err == nil, err
}

func (f *failing) WriteAt(p []byte, off int64) error {
	return errors.Join(f.why(), f.Device.WriteAt(p, off))
}

func (f *failing) Zero(off, length int64, keep bool) error {
	return errors.Join(f.why(), f.Device.Zero(off, length, keep))
}

func (f *failing) Discard(off, length int64) error {
	return errors.Join(f.why(), f.Device.Discard(off, length))
}

func (f *failing) Publish() error { return errors.Join(f.why(), f.Device.Publish()) }

func (f *failing) Flush(ctx context.Context) error {
	return errors.Join(f.why(), f.Device.Flush(ctx))
}

func (f *failing) Status(off, length int64, dst []scstore.Range) ([]scstore.Range, error) {
	if err := f.why(); err != nil {
		return nil, err
	}
	return f.Device.Status(off, length, dst)
}

// operations are all that a client can ask for and be refused.
var operations = map[string]func(ctx context.Context, c *nbd.Client) error{
	"read":           func(ctx context.Context, c *nbd.Client) error { return c.ReadAt(ctx, make([]byte, 4096), 0) },
	"long read":      func(ctx context.Context, c *nbd.Client) error { return c.ReadAt(ctx, make([]byte, mib), 0) },
	"read by worker": func(ctx context.Context, c *nbd.Client) error { return c.ReadAt(ctx, make([]byte, 4096), mib) },
	"write":          func(ctx context.Context, c *nbd.Client) error { return c.WriteAt(ctx, make([]byte, 4096), 0, 0) },
	"long write":     func(ctx context.Context, c *nbd.Client) error { return c.WriteAt(ctx, make([]byte, mib), 0, 0) },
	"write with FUA": func(ctx context.Context, c *nbd.Client) error {
		return c.WriteAt(ctx, make([]byte, 4096), 0, nbd.CmdFlagFUA)
	},
	"zeroes":          func(ctx context.Context, c *nbd.Client) error { return c.Zero(ctx, 0, 4096, 0) },
	"trim":            func(ctx context.Context, c *nbd.Client) error { return c.Trim(ctx, 0, 4096, 0) },
	"flush":           func(ctx context.Context, c *nbd.Client) error { return c.Flush(ctx) },
	"block status":    func(ctx context.Context, c *nbd.Client) error { _, err := c.BlockStatus(ctx, 0, mib, nil); return err },
	"trim with FUA":   func(ctx context.Context, c *nbd.Client) error { return c.Trim(ctx, 0, 4096, nbd.CmdFlagFUA) },
	"zeroes with FUA": func(ctx context.Context, c *nbd.Client) error { return c.Zero(ctx, 0, 4096, nbd.CmdFlagFUA) },
}

// A server that lost the right to serve an export answers no request with an error. The
// client repeats it on its next connection.
func TestServer_ADeviceThatIsGoneEndsTheConnectionWithoutAnAnswer(t *testing.T) {
	for name, operation := range operations {
		for _, gone := range []error{scstore.ErrFenced, scstore.ErrClosed, context.Canceled} {
			t.Run(fmt.Sprint(name, "/", gone), func(t *testing.T) {
				d := &failing{Device: nbdtest.NewMemDevice(4*mib, false, nbdtest.Hooks{})}
				e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{})
				c, err := nbd.Dial(t.Context(), e.url("disk"), nbd.DialOptions{})
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				if err := operation(t.Context(), c); err != nil {
					t.Fatal(err)
				}
				err = fmt.Errorf("volume x: %w", gone)
				d.err.Store(&err)
				wantNoAnswer(t, operation(t.Context(), c))
			})
		}
	}
}

// The same for errors of any kind that come because the export was revoked.
func TestServer_ARevokedExportAnswersNoError(t *testing.T) {
	for name, operation := range operations {
		t.Run(name, func(t *testing.T) {
			ctx, revoke := context.WithCancel(t.Context())
			d := &failing{Device: nbdtest.NewMemDevice(4*mib, false, nbdtest.Hooks{})}
			e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{})
			e.exports.revoked = ctx
			c, err := nbd.Dial(t.Context(), e.url("disk"), nbd.DialOptions{})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			revoke()
			why := fmt.Errorf("volume x was removed: %w", scstore.ErrNotFound)
			d.err.Store(&why)
			wantNoAnswer(t, operation(t.Context(), c))
		})
	}
}

// Errors that do not end the connection are answered, with a text where the protocol allows
// it.
func TestServer_ErrorsCarryTheirText(t *testing.T) {
	for name, operation := range operations {
		t.Run(name, func(t *testing.T) {
			d := &failing{Device: nbdtest.NewMemDevice(4*mib, false, nbdtest.Hooks{})}
			e := serve(t, map[string]blockdev.Device{"disk": d}, nbd.Options{})
			c := e.dial(t, "disk", nbd.DialOptions{})
			why := fmt.Errorf("block 7 of größe 3: %w", scstore.ErrCorrupt)
			d.err.Store(&why)
			err := operation(t.Context(), c)
			wantIs(t, err, nbd.EIO)
			if want := fmt.Sprintf("%q", why.Error()); err == nil || !contains(err.Error(), want) {
				t.Errorf("got %v, want the text %s", err, want)
			}
			d.err.Store(nil)
			if err := operation(t.Context(), c); err != nil {
				t.Errorf("after the error: %v", err)
			}
		})
	}
}

// A batch of writes and reads whose publish fails: the reads are answered, the writes
// get the error, each with its text, in their places.
func TestServer_AFailedPublishKeepsTheOtherReplies(t *testing.T) {
	var fail atomic.Bool
	e, _ := memory(t, mib, nbdtest.Hooks{Publish: func() error {
		if fail.Load() {
			return fmt.Errorf("publish: %w", scstore.ErrCorrupt)
		}
		return nil
	}})
	nc, err := net.Dial("unix", e.socket)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	r := (&raw{nc: nc}).begin(true, false)
	fail.Store(true)
	var batch []byte
	for h := uint64(1); h <= 9; h += 3 {
		batch = append(batch, requestBytes(0, tRead, h, 0, 512)...)
		batch = append(append(batch, requestBytes(0, tWrite, h+1, 0, 512)...), make([]byte, 512)...)
		batch = append(batch, requestBytes(0, tRead, h+2, 512, 512)...)
	}
	r.send(batch)
	for h := uint64(1); h <= 9; h += 3 {
		for i, want := range []string{"data 0/512", "error 5", "data 0/512"} {
			length := 512
			if i == 1 {
				length = 0
			}
			if got := r.answer(h+uint64(i), length); got != want {
				t.Errorf("request %d: %q, want %q", h+uint64(i), got, want)
			}
		}
	}
	fail.Store(false)
	if got := r.out; len(got) > 0 {
		t.Error(got)
	}
}

// A server that is closed under load completes all requests that it has read and sends no
// errors.
func TestServer_AnEndUnderLoadAnswersNoError(t *testing.T) {
	for _, how := range []string{"close", "revoke"} {
		t.Run(how, func(t *testing.T) {
			ctx, revoke := context.WithCancel(t.Context())
			defer revoke()
			e, _ := memory(t, 8*mib, nbdtest.Hooks{})
			e.exports.revoked = ctx
			var clients sync.WaitGroup
			var done atomic.Int64
			for range 4 {
				c, err := nbd.Dial(t.Context(), e.url("disk"), nbd.DialOptions{})
				if err != nil {
					t.Fatal(err)
				}
				for _, operation := range operations {
					clients.Go(func() {
						for {
							if err := operation(context.Background(), c); err != nil {
								wantNoAnswer(t, err)
								return
							}
							done.Add(1)
						}
					})
				}
				defer c.Close()
			}
			testkit.Eventually(t, "the clients are at work", func() bool { return done.Load() > 1000 })
			began := time.Now()
			if how == "revoke" {
				revoke()
			} else {
				e.stop(t)
			}
			clients.Wait()
			if took := time.Since(began); took > 30*time.Second {
				t.Errorf("the end took %s", took)
			}
		})
	}
}
