// Package keeper keeps a FUSE connection open while no host serves it. The keeper is a small process of its own. It has
// the descriptors of the connection, gives them to the next host, and ends the mount if none comes in time.
//
// A host and its keeper are joined by a socket, the link, whose end tells each that the other is gone. The next host finds
// the keeper at an abstract socket, which keeps no file system busy. Both check that the other runs as the same user.
//
// The keeper also sends the host's notifications. One of them can wait for a reply without being killable, so a host that
// sent it could never finish dying, and its successor could never start.
package keeper

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/ledger"
)

// A keeper starts with these descriptors. Later releases have to accept them, because a keeper executes their program.
const (
	deviceFD = 3 + iota
	ledgerFD
	listenerFD
	linkFD
)

const (
	// checkPeriod is how often a keeper without a host looks at the programs that wait.
	checkPeriod = 200 * time.Millisecond
	// maxNotificationBytes is more than a notification with the longest name takes.
	maxNotificationBytes = 4096
)

// Options configures Run.
type Options struct {
	Patience time.Duration
	// Forsaken reports whether it is known that no host will come. It is called about once a second.
	Forsaken func() bool
}

// Run is the keeper's process. It returns when the mount has ended, with the reason if the keeper has ended it. The end of
// ctx ends a mount that has no host.
func Run(ctx context.Context, o Options) error {
	if listens, err := unix.GetsockoptInt(listenerFD, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); err != nil || listens == 0 {
		return fmt.Errorf("only a host can start the keeper of its mount: %w", scstore.ErrInvalid)
	}
	_ = os.WriteFile("/proc/self/comm", []byte("mount-keeper"), 0) // so that pkill scstore hits only the host
	closeOnExec(true)
	device, file := connection.NewDevice(deviceFD), os.NewFile(ledgerFD, "ledger")
	defer file.Close()
	defer unix.Close(listenerFD) // before the link ends, after which the host may start another keeper
	for {
		if err := attend(ctx, device); err != nil || ctx.Err() != nil {
			return err
		}
		c, records, err := connection.Load(device, file)
		if errors.Is(err, scstore.ErrClosed) {
			return nil
		} else if err != nil {
			return err
		}
		unanswered, err := c.Resume(records)
		if err != nil {
			return end(c, err)
		}
		if err := handOver(ctx, o, c, records, unanswered); err != nil {
			return end(c, err)
		}
		debug.FreeOSMemory() // an idle process would keep the records and requests for long
	}
}

// attend sends the notifications of a host until that is gone, or ctx ends.
func attend(ctx context.Context, device *connection.Device) error {
	link, err := unix.FcntlInt(linkFD, unix.F_DUPFD_CLOEXEC, 0) // the relay may still wait when the next host comes
	if err != nil {
		return err
	}
	go relay(link, device)
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		for fds := []unix.PollFd{{Fd: linkFD, Events: unix.POLLRDHUP}}; fds[0].Revents == 0; {
			_, _ = unix.Poll(fds, -1) // a signal is no event
		}
	}()
	select {
	case <-gone:
	case <-ctx.Done():
	}
	return nil
}

func relay(link int, device *connection.Device) {
	defer unix.Close(link)
	for message := make([]byte, maxNotificationBytes); ; {
		n, err := unix.Read(link, message)
		if n > 0 {
			device.Notify(message[:n])
		} else if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// handOver waits for the next host, and gives it the connection.
func handOver(ctx context.Context, o Options, c *connection.Connection, records ledger.Records, unanswered []connection.Request) error {
	if records[ledger.Key{Kind: ledger.Suspended}] != nil { // the host has announced that it comes back
		defer c.Reserve()()
	}
	room := waitingRoom{device: c.Device, records: records, buffer: connection.NewBuffer(connection.MaxRequestBytes)}
	pid, err := awaitHost(ctx, o, &room)
	if err != nil {
		return err
	}
	if err := c.Suspend(append(unanswered, room.requests...)); err != nil {
		return err
	}
	// If the host has died meanwhile, the link says so next.
	if unix.Sendmsg(linkFD, []byte{0}, unix.UnixRights(deviceFD, ledgerFD), nil, unix.MSG_NOSIGNAL) == nil {
		upgrade(pid)
	}
	return nil
}

// awaitHost returns the process id of the next host, whose socket is linkFD then.
func awaitHost(ctx context.Context, o Options, room *waitingRoom) (int32, error) {
	began := time.Now()
	for asked := began; ; {
		if pid, came := accept(); came {
			return pid, nil
		}
		switch {
		case !room.device.Alive():
			return 0, scstore.ErrClosed
		case ctx.Err() != nil:
			return 0, fmt.Errorf("its keeper was stopped: %w", context.Cause(ctx))
		case time.Since(began) > o.Patience:
			return 0, fmt.Errorf("its host has not come back within %.0f s: %w", o.Patience.Seconds(), scstore.ErrUnreachable)
		}
		room.attend()
		if time.Since(asked) > time.Second {
			if o.Forsaken() {
				return 0, fmt.Errorf("its service has stopped: %w", scstore.ErrUnreachable)
			}
			asked = time.Now()
		}
	}
}

// accept accepts a host, if one is waiting.
func accept() (pid int32, came bool) {
	link, _, err := unix.Accept4(listenerFD, unix.SOCK_CLOEXEC)
	if err != nil {
		return 0, false
	}
	defer unix.Close(link)
	pid, err = peer(link)
	return pid, err == nil && unix.Dup3(link, linkFD, unix.O_CLOEXEC) == nil
}

// peer returns the process id at the other end of a socket. Errors: ErrDenied if it belongs to another user.
func peer(socket int) (int32, error) {
	who, err := unix.GetsockoptUcred(socket, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return 0, err
	}
	if int(who.Uid) != os.Geteuid() {
		return 0, fmt.Errorf("process %d of user %d has the socket of the mount's keeper: %w", who.Pid, who.Uid, scstore.ErrDenied)
	}
	return who.Pid, nil
}

// upgrade executes the program of a host, if that is another one. So there is always exactly one keeper, and no process of an
// earlier release stays. If it fails, this program goes on.
func upgrade(pid int32) {
	program := fmt.Sprintf("/proc/%d/exe", pid)
	theirs, err := os.Stat(program)
	ours, missing := os.Stat("/proc/self/exe")
	if err != nil || missing != nil || os.SameFile(ours, theirs) {
		return
	}
	closeOnExec(false)
	_ = unix.Exec(program, os.Args, os.Environ())
	closeOnExec(true)
}

func closeOnExec(closes bool) {
	flags := 0
	if closes {
		flags = unix.FD_CLOEXEC
	}
	for fd := uintptr(deviceFD); fd <= linkFD; fd++ {
		_, _ = unix.FcntlInt(fd, unix.F_SETFD, flags) // it fails only for a descriptor that is not open
	}
}

// end ends a mount for a reason, unless somebody else has done so. The mount stays on its folder until the next host replaces it or a
// person unmounts it. Programs would otherwise write to the disk beneath it, and take that for the store.
func end(c *connection.Connection, why error) error {
	if !c.Device.Alive() {
		return nil
	}
	c.Abort()
	c.Device.Close()
	return fmt.Errorf("the mount at %s has failed, because %w", c.Dir, why)
}
