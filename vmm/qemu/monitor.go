package qemu

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"scstore"
)

const (
	commandTimeout = 5 * time.Second      // for one command of the monitor
	dialPause      = 5 * time.Millisecond // between two attempts to connect
)

// dial connects to a socket of the VM. QEMU lets only two connections wait to be accepted, and the kernel
// refuses a further one with EAGAIN: that one is tried again, for commandTimeout.
func (m *machine) dial(name string) (conn *net.UnixConn, err error) {
	err = m.dir.Dial(name, func(path string) error {
		for until := time.Now().Add(commandTimeout); ; time.Sleep(dialPause) {
			conn, err = net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: path})
			if !errors.Is(err, syscall.EAGAIN) || time.Now().After(until) {
				return err
			}
		}
	})
	return conn, err
}

// command runs one command of the monitor and decodes its result, unless that is nil.
//
// Each command has a connection of its own. One that QEMU does not answer keeps the VM's
// turn, so that no later one overtakes it. Errors: ErrUnreachable, ErrInvalid if QEMU refuses.
func (m *machine) command(ctx context.Context, name string, args, result any) error {
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, fmt.Errorf("no answer to %s within %v: %w", name, commandTimeout, scstore.ErrUnreachable))
	defer cancel()
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	type answer struct {
		text []byte
		err  error
	}
	answered := make(chan answer, 1)
	go func() {
		defer func() { <-m.turn }()
		text, err := m.ask(name, args)
		answered <- answer{text, err}
	}()
	select {
	case a := <-answered:
		if a.err != nil || result == nil {
			return a.err
		}
		if err := json.Unmarshal(a.text, result); err != nil {
			return fmt.Errorf("read the answer to %s: %v: %w", name, err, scstore.ErrInvalid)
		}
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// ask sends a command and returns its result.
func (m *machine) ask(name string, args any) (result json.RawMessage, err error) {
	conn, err := m.dial(monitorName)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, scstore.ErrUnreachable)
	}
	defer conn.Close()
	s := newSession(conn)
	if _, err = s.in.Peek(1); err == nil { // the greeting
		err = s.call("qmp_capabilities", nil, nil)
	}
	if err != nil {
		return nil, fmt.Errorf("connect to the monitor: %v: %w", err, scstore.ErrUnreachable)
	}
	if err := s.call(name, args, &result); err != nil {
		return nil, fmt.Errorf("QEMU: %v: %w", err, scstore.ErrInvalid)
	}
	return result, nil
}
