package connection

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/fusefs/internal/ledger"
	"scstore/internal/base/failpoint"
)

// A process that stops in order leaves its unanswered requests in the ledger. After a crash only the kernel has them, and the next
// process asks it to send all of them again. That is the last resort, because some kernels can use freed memory if a program that
// waits gets a signal at that moment (CVE-2026-64265). A request must never come both ways.

// The values of the record ledger.Suspended.
const (
	resendIfPossible = 1 // the ledger has all unanswered requests only if the kernel cannot resend; release 0.5 knows no other value
	allSaved         = 2
)

// maxSavedBytes limits the requests that are copied into the ledger although the kernel could resend them.
const maxSavedBytes = 128 << 20

var suspendedKey = ledger.Key{Kind: ledger.Suspended}

// ErrRequestsLost means that programs may wait for replies that nobody can give. Only Abort frees them.
var ErrRequestsLost = errors.New("the host has crashed, and a kernel before Linux 6.9 cannot repeat the requests that it had read")

// CanResend reports whether the kernel can send the requests again that a dead process had read. Linux 6.9 and later can.
func (s Setup) CanResend() bool {
	return s.Init.Offers(fuse.CAP_HAS_RESEND) && !failpoint.Planted("kernel-cannot-resend")
}

// Resume makes this process the reader. It returns the unanswered requests that it will not get from the kernel after
// Resend. A crash on the way counts as one of the reader. Errors: ErrRequestsLost.
func (c *Connection) Resume(records ledger.Records) (unanswered []Request, err error) {
	if records[suspendedKey] == nil && !c.CanResend() {
		return nil, ErrRequestsLost
	}
	c.incomplete = c.CanResend() && !bytes.Equal(records[suspendedKey], []byte{allSaved})
	if err := c.Ledger.Put(suspendedKey, nil); err != nil {
		return nil, err
	}
	for key, request := range records {
		if key.Kind != ledger.Request && key.Kind != ledger.Resendable || len(request) < inHeaderBytes {
			continue
		}
		if err := c.Ledger.Put(key, nil); err != nil {
			return nil, err
		}
		if key.Kind == ledger.Request || !c.incomplete {
			unanswered = append(unanswered, bytes.Clone(request))
		}
	}
	return unanswered, nil
}

// Resend has the kernel send all unanswered requests again, if Resume has not returned all of them.
func (c *Connection) Resend() error {
	if !c.incomplete {
		return nil
	}
	if err := c.Device.Write(message(0, -fuse.NOTIFY_RESEND, nil)); err != nil {
		return fmt.Errorf("ask the kernel for the unanswered requests: %w", err)
	}
	c.incomplete = false
	return nil
}

// Suspend leaves requests that this process has read to the next one, and closes the ledger. An error is like a crash.
func (c *Connection) Suspend(unanswered []Request) error {
	defer c.Ledger.Close()
	state := byte(allSaved)
	if c.incomplete || c.CanResend() && totalBytes(unanswered) > maxSavedBytes {
		state = resendIfPossible
	}
	for _, request := range unanswered {
		key := ledger.Key{Kind: ledger.Request, Number: request.ID()}
		if c.CanResend() && !request.IsForget() {
			key.Kind = ledger.Resendable
		}
		if request.IsInterrupt() || key.Kind == ledger.Resendable && state != allSaved {
			continue
		}
		if err := c.Ledger.Put(key, request); err != nil {
			return err
		}
	}
	return c.Ledger.Put(suspendedKey, []byte{state})
}

func totalBytes(requests []Request) (n int) {
	for _, request := range requests {
		n += len(request)
	}
	return n
}
