// Package qemuimg runs qemu-img on files that nobody trusts, with a limit of memory and without core dumps.
//
// Concurrency: calls share nothing.
package qemuimg

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"time"

	"scstore"
	"scstore/internal/base/confine"
)

const (
	memoryBytes       = 4 << 30         // address space
	maxComplaintBytes = 4 << 10         // of its error messages that are kept
	stopDelay         = 2 * time.Second // after a kill, to collect its output
)

// Run runs qemu-img, which inherits the open files in extra as descriptors from 3 on. Errors: an Error; ErrNotFound if
// it is not installed; ErrInvalid after the deadline of ctx.
func Run(ctx context.Context, out io.Writer, extra []*os.File, args ...string) error {
	return run(ctx, nil, out, extra, args)
}

// RunConfined is Run for the files of strangers: qemu-img can open no other files than extra, as /proc/self/fd/N, and
// no sockets. As root, those files go to a user of their own.
func RunConfined(ctx context.Context, out io.Writer, extra []*os.File, args ...string) error {
	policy := confine.Policy{User: confine.FirstUser + rand.Uint32N(confine.Users), NoSockets: true} //nolint:forbidigo // no test depends on which user it is
	for _, f := range extra {
		policy.Write = append(policy.Write, fmt.Sprint("/proc/self/fd/", f.Fd()))
		if confine.Supported().Users {
			if err := f.Chown(int(policy.User), -1); err != nil {
				return fmt.Errorf("give a file to qemu-img: %w", err)
			}
		}
	}
	return run(ctx, &policy, out, extra, args)
}

func run(ctx context.Context, policy *confine.Policy, out io.Writer, extra []*os.File, args []string) error {
	cmd := exec.CommandContext(ctx, "qemu-img", args...)
	var complaint bytes.Buffer
	cmd.Stdout, cmd.Stderr = out, Limit(&complaint, maxComplaintBytes)
	cmd.ExtraFiles = extra
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.WaitDelay = stopDelay
	limit := func() error { return limitProcess(cmd.Process.Pid, memoryBytes) }
	if unconfined := limit; policy != nil {
		limit = func() error { return policy.AsUser(unconfined) }
	}
	err := confine.StartHelper(cmd, policy)
	if errors.Is(err, exec.ErrNotFound) {
		return scstore.Hint(fmt.Errorf("qemu-img is not installed: %w", scstore.ErrNotFound),
			"install qemu-img (Debian: apt install qemu-utils), or use scstore image import FILE NAME --format raw if the file is a plain disk")
	}
	if err != nil {
		return fmt.Errorf("start qemu-img: %w", err)
	}
	limitErr := limit()
	if limitErr != nil {
		_ = cmd.Process.Kill() // Wait returns the outcome
	}
	err = cmd.Wait()
	switch {
	case err == nil:
		return nil
	case limitErr != nil:
		return fmt.Errorf("limit qemu-img: %w", limitErr)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("qemu-img %s took too long: %w", args[0], scstore.ErrInvalid)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return &Error{complaint.String(), err}
}

// Error is what qemu-img has said about a file. It is an ErrInvalid.
type Error struct {
	Complaint string
	exit      error
}

// Error returns the first message.
func (e *Error) Error() string {
	line := e.exit.Error()
	for l := range strings.Lines(e.Complaint) {
		if rest, ok := strings.CutPrefix(l, "qemu-img: "); ok {
			line = strings.TrimSpace(rest)
			break
		}
	}
	return "qemu-img: " + line + ": " + scstore.ErrInvalid.Error()
}

// Unwrap returns the exit status and the sentinel.
func (e *Error) Unwrap() []error { return []error{e.exit, scstore.ErrInvalid} }

// Limit returns a writer that passes on the first n bytes, and drops the rest.
func Limit(w io.Writer, n int) io.Writer { return &limitedWriter{w, n} }

type limitedWriter struct {
	w    io.Writer
	left int
}

// Write reports success for dropped bytes, so that the process that writes can continue.
func (l *limitedWriter) Write(p []byte) (int, error) {
	keep := p[:min(len(p), l.left)]
	l.left -= len(keep)
	if _, err := l.w.Write(keep); err != nil {
		return 0, err
	}
	return len(p), nil
}
