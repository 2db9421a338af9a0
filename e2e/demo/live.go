package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"scstore/internal/api"
)

const (
	vm          = "web1"
	exposedPort = 8080
	linesBefore = 20                    // that the client sends before the move, and after it
	lineEvery   = 50 * time.Millisecond // between two lines
)

// runningMachine is the third act, in the cluster of the second: a VM moves while it runs,
// and a client at the third site keeps its connection.
func (t *tour) runningMachine(ctx context.Context) (err error) {
	t.act("A running VM, with a client at the third site")
	m, err := t.startVM(ctx)
	if err != nil {
		return err
	}
	c, err := t.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.conn.Close() }()
	if err := c.talk(linesBefore); err != nil {
		return err
	}
	if err := t.migrate(ctx, c); err != nil {
		return err
	}
	for range m.events { // to the end of the console at a
	}
	return t.stopVM(ctx, m.acked)
}

// startVM creates and starts a VM at site a.
func (t *tour) startVM(ctx context.Context) (*machine, error) {
	for _, args := range [][]string{
		{"net", "create", "blue", "--subnet", "10.20.0.0/24"},
		{
			"vm", "create", vm, "--image", image, "--memory", "256M", "--net", "blue",
			"--kernel", t.guest.kernel, "--initrd", t.guest.initramfs, "--append", "console=ttyS0 quiet panic=-1 demo=write",
		},
		{"net", "expose", vm + ":" + echoPort, "--port", strconv.Itoa(exposedPort)},
		{"vm", "start", vm},
	} {
		if _, err := t.sites.Run(ctx, "a", args...); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	m, err := t.console(ctx, "a")
	if err == nil {
		_, err = m.wait(ctx, word("found"))
	}
	if err != nil {
		return nil, fmt.Errorf("boot %s: %w", vm, err)
	}
	t.say("scstore vm create, vm start: %s booted at a in %.1f s, and writes records", vm, time.Since(began).Seconds())
	_, err = m.writeMore(ctx)
	return m, err
}

// console attaches to the VM's console.
func (t *tour) console(ctx context.Context, site string) (*machine, error) {
	conn, err := t.sites.Client(site).Console(ctx, vm)
	if err != nil {
		return nil, err
	}
	return attach(conn, t.log), nil
}

// client sends lines to the VM and wants them back.
type client struct {
	conn    net.Conn
	back    *bufio.Reader
	lines   int
	longest time.Duration // between a line and its return
}

// connect connects a client at site c to the VM.
func (t *tour) connect(ctx context.Context) (*client, error) {
	ctx, cancel := context.WithTimeout(ctx, siteTimeout)
	defer cancel()
	for {
		conn, err := t.sites.Dial(ctx, "c", "tcp", t.sites.Addr("c", exposedPort))
		if err == nil {
			t.say("scstore net expose: a client at c is connected to %s", vm)
			return &client{conn: conn, back: bufio.NewReader(conn)}, nil
		}
		if ctx.Err() != nil {
			return nil, fmt.Errorf("connect to %s: %w", vm, err)
		}
		time.Sleep(lineEvery) // the host at c does not listen yet
	}
}

// talk sends some lines.
func (c *client) talk(lines int) error {
	for range lines {
		c.lines++
		want := fmt.Sprintf("line %d\n", c.lines)
		began := time.Now()
		if err := c.conn.SetDeadline(began.Add(stepTimeout)); err != nil {
			return err
		}
		if _, err := c.conn.Write([]byte(want)); err != nil {
			return fmt.Errorf("the client's connection: %w", err)
		}
		got, err := c.back.ReadString('\n')
		if err != nil {
			return fmt.Errorf("the client's connection: %w", err)
		}
		if got != want {
			return fmt.Errorf("the client sent %q and got %q back", want, got)
		}
		c.longest = max(c.longest, time.Since(began))
		time.Sleep(lineEvery)
	}
	return nil
}

// migrate moves the VM to site b while the client talks to it.
func (t *tour) migrate(ctx context.Context, c *client) error {
	type result struct {
		text string
		err  error
	}
	usual := c.longest
	c.longest = 0
	moved := make(chan result, 1)
	go func() {
		text, err := t.sites.Run(ctx, "c", "--json", "vm", "migrate", vm, "--to", "b")
		moved <- result{text, err}
	}()
	for {
		if err := c.talk(1); err != nil {
			return err
		}
		select {
		case r := <-moved:
			var m api.Migration
			if err := errors.Join(r.err, json.Unmarshal([]byte(r.text), &m)); err != nil {
				return err
			}
			t.say("scstore vm migrate --to b: %.1f s in total, and %.0f ms of pause; %.1f MiB of its disk follow when they are read",
				m.TotalMs/1000, m.PauseMs, mib(uint64(m.MissingBytes)))
			if err := c.talk(linesBefore); err != nil {
				return err
			}
			t.say("the client's connection lives: all %d lines came back, after at most %d ms, before the move %d ms", c.lines, c.longest.Milliseconds(), usual.Milliseconds())
			return nil
		default:
		}
	}
}

// stopVM has the VM count its records, which were acked at least, and removes it.
func (t *tour) stopVM(ctx context.Context, acked int) error {
	m, err := t.console(ctx, "b")
	if err != nil {
		return err
	}
	m.acked = unknown // a line may have been cut by the move
	found, err := m.finish(ctx)
	if err != nil {
		return err
	}
	if found < max(acked, m.acked) {
		return fmt.Errorf("LOST: %s acknowledged %d records and has %d", vm, max(acked, m.acked), found)
	}
	t.say("%s has all %d records, written at a and at b", vm, found)
	if _, err := t.sites.Run(ctx, "b", "net", "unexpose", strconv.Itoa(exposedPort)); err != nil {
		return err
	}
	_, err = t.sites.Run(ctx, "b", "vm", "rm", vm)
	return err
}
