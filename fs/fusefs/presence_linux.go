package fusefs

import (
	"fmt"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"scstore"
)

var errAborted = fmt.Errorf("the mount was aborted while a change waited: %w", scstore.ErrClosed)

// presence knows whether the kernel still waits for the changes that it has sent. It does so even for a program that
// is killed. Only an abort of the whole mount, as by umount -f, lets programs go on without an answer.
type presence struct {
	device   int          // the descriptor of the mount's connection; -1 if it is unknown
	closed   atomic.Bool  // that descriptor is no longer ours
	changing atomic.Int32 // requests in progress that change the content of a file
}

// check is a blockdev.Presence. It allows what files still store after an orderly unmount, which ends no request.
func (p *presence) check(bool) error {
	if p.changing.Load() == 0 {
		return nil
	}
	fds := [1]unix.PollFd{{Fd: int32(p.device)}}
	_, _ = unix.Poll(fds[:], 0) // a signal makes it fail only if it has nothing to report
	if fds[0].Revents != 0 || p.closed.Load() {
		return errAborted
	}
	return nil
}

func (p *presence) begin() { p.changing.Add(1) }
func (p *presence) end()   { p.changing.Add(-1) }
