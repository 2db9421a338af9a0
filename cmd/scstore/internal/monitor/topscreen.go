package monitor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"golang.org/x/term"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

const (
	// enterScreen and leaveScreen switch to a terminal's second screen, without a cursor and without wrapping, and back.
	enterScreen, leaveScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l", "\x1b[?7h\x1b[?25h\x1b[?1049l"
	// topFrame is the number of lines that are no VM and no volume.
	topFrame = 7
	// quitKeys are q, Ctrl-C and Ctrl-D.
	quitKeys = "qQ\x03\x04"
)

// picture is a measurement, or why there is none.
type picture struct {
	use
	err error
}

// runTopScreen shows top on a terminal, until a key or ctx ends it. It goes on while the host does not answer.
func runTopScreen(ctx context.Context, e *cli.Env, c *api.Client, fd int, order string) (err error) {
	var shown picture
	shown.use, err = measureUse(ctx, c)
	if err != nil {
		return err
	}
	before, err := term.MakeRaw(fd)
	if err != nil {
		return fmt.Errorf("use the terminal: %w", err)
	}
	fmt.Fprint(e.Stdout, enterScreen)
	defer func() {
		fmt.Fprint(e.Stdout, leaveScreen)
		err = errors.Join(err, term.Restore(fd, before))
	}()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.Waiting = nil
	keys, pictures := make(chan byte), make(chan picture)
	go feed(ctx, keys, func() byte { // it ends with the process: a read of the terminal cannot be interrupted
		key := []byte{quitKeys[0]}
		_, _ = e.Stdin.Read(key) // after an error the key ends the command
		return key[0]
	})
	go feed(ctx, pictures, func() (p picture) {
		p.use, p.err = measureUse(ctx, c)
		if p.err != nil {
			time.Sleep(watchInterval)
		}
		return p
	})
	for e.Stdout.Err() == nil {
		_, height, _ := term.GetSize(fd) // 0 if it is unknown
		fmt.Fprint(e.Stdout, shown.screen(order, max(height-topFrame, 2)))
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case shown = <-pictures:
		case key := <-keys:
			if strings.IndexByte(quitKeys, key) >= 0 {
				return nil
			}
			order = orderOf(key, order)
		}
	}
	return e.Stdout.Err()
}

// feed sends one result of next after the other, until ctx ends.
func feed[T any](ctx context.Context, to chan<- T, next func() T) {
	for ctx.Err() == nil {
		select {
		case to <- next():
		case <-ctx.Done():
		}
	}
}

// orderOf returns the order that a key selects, or else the present one.
func orderOf(key byte, present string) string {
	for name := range topOrders {
		if name[0] == key {
			return name
		}
	}
	return present
}

// screen returns what draws the picture over the one before. Names cannot control the terminal.
func (p *picture) screen(order string, rows int) string {
	p.sort(order)
	lines := p.lines(rows)
	if p.err != nil {
		lines = []string{cli.OneLine(p.err.Error()), ""}
	}
	lines = append(lines, fmt.Sprintf("by %s; the first letter sorts: %s; q ends",
		order, strings.Join(slices.Sorted(maps.Keys(topOrders)), ", ")))
	for i := range lines {
		lines[i] = strings.Map(func(r rune) rune {
			if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
				return unicode.ReplacementChar
			}
			return r
		}, lines[i])
	}
	return "\x1b[H" + strings.Join(lines, "\x1b[K\r\n") + "\x1b[J"
}
