package fusefs

import (
	"fmt"
	"sync/atomic"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
)

var errAborted = fmt.Errorf("the mount was aborted while a change waited: %w", scstore.ErrClosed)

// presence knows whether the kernel still waits for the changes that it has sent. It does so even for a program that
// is killed. Only an abort of the whole mount, as by umount -f, lets programs go on without an answer.
type presence struct {
	device   *connection.Device
	ended    atomic.Bool  // this process has seen the end of the connection, or has handed it over
	changing atomic.Int32 // requests in progress that change the content of a file
}

// check is a blockdev.Presence. It allows what files still store after an orderly unmount, which ends no request.
func (p *presence) check(overtaken bool) error {
	if p.changing.Load() == 0 {
		return nil
	}
	if p.ended.Load() || overtaken && !p.device.Alive() {
		return errAborted
	}
	return nil
}

func (p *presence) begin() { p.changing.Add(1) }
func (p *presence) end()   { p.changing.Add(-1) }
