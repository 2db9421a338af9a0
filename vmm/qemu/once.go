package qemu

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"scstore"
)

// QEMU before 9.0 can lose writes of an emulated guest that moves. It reads its bitmap of changed pages,
// and clears it; but the emulated processor has remembered that some of these pages are marked, and does
// not mark them again. Three rules avoid that (sending.once):
//
//   - The guest is paused when the bitmap is cleared for the first time, which takes milliseconds. Before
//     it continues, QEMU itself makes the processors forget.
//   - Then all memory is sent once. The bitmap is not read again while the guest runs: that is what a
//     downtime-limit of 0 does.
//   - The guest is paused before the rest is sent: all that has changed since the beginning.
//
// A guest with little in its memory may be sent before it can continue after the first rule. It must not
// continue then, because the other host would not get what it writes. So QEMU waits in the state allSent
// before it ends the migration, and refuses to let the guest continue (pause, goPast).
//
// QEMU could be made to look at each page instead, by an odd size of the memory (hardware.oddBytes). But
// then its main lock, and so the guest, hangs for 1 to 2 seconds for each GiB and processor when the first
// move of each process begins.
//
// Later versions make the processors forget, but treat each block of memory as if it were the first one. So the rules
// are still needed with memory modules. And QEMU aborts if a block is larger than the first (checkBlocks).
const (
	baseBlock = "pc.ram" // QEMU's name for the memory without the modules

	firstRight = 9         // the first version of QEMU without the fault
	bitmapWord = 256 << 10 // bytes of memory in a word of the bitmap

	// The memory is sent more and more slowly towards its end, so that lastMemory bytes can be kept
	// back until the disks are ready: slowdown times the rest in a second.
	lastMemory     = 1 << 20
	slowdown       = 4
	stillBandwidth = 1 << 10 // bytes a second: QEMU sends a page at least every 100 ms

	allSent = "pre-switchover" // the status of a migration that waits for goPast
)

// sendsOnce reports whether the three rules are needed.
func (m *machine) sendsOnce(ctx context.Context) (bool, error) {
	if m.accel().Name != emulation {
		return false, nil
	}
	var version struct{ QEMU struct{ Major int } }
	var memory struct {
		Bytes   int64 `json:"base-memory"`
		Modules int64 `json:"plugged-memory"`
	}
	switch err := errors.Join(m.command(ctx, "query-version", nil, &version), m.command(ctx, "query-memory-size-summary", nil, &memory)); {
	case err != nil:
		return false, err
	case version.QEMU.Major < firstRight:
		return memory.Bytes%bitmapWord == 0, nil
	case memory.Modules == 0:
		return false, nil
	}
	var blocks struct {
		Table string `json:"human-readable-text"`
	}
	if err := m.command(ctx, "x-query-ramblock", nil, &blocks); err != nil {
		return false, err
	}
	return true, checkBlocks(blocks.Table)
}

// blockRow finds the offset and the size in a row of QEMU's table of memory blocks.
var blockRow = regexp.MustCompile(`iB +0x([0-9a-f]{16}) 0x([0-9a-f]{16})`)

// checkBlocks refuses a migration that would end the guest. Errors: ErrInvalid.
func checkBlocks(table string) error {
	var first, largest string // digits of one length compare like their numbers
	for _, row := range blockRow.FindAllStringSubmatch(table, -1) {
		if largest = max(largest, row[2]); strings.Trim(row[1], "0") == "" {
			first = row[2]
		}
	}
	if first != "" && first == largest {
		return nil
	}
	return scstore.Hint(fmt.Errorf("without KVM, this QEMU would crash if it sent the memory that was added to the running guest: %w", scstore.ErrInvalid),
		"use scstore vm migrate VM --to SITE --cold, or stop and start the VM first")
}

// pause pauses a guest that runs. goOn lets it continue, unless a migration has sent all of its memory; it
// can be repeated.
func (m *machine) pause(ctx context.Context) (goOn func() error, err error) {
	nothing := func() error { return nil }
	var status struct{ Running bool }
	if err := m.command(ctx, "query-status", nil, &status); err != nil || !status.Running {
		return nothing, err
	}
	return sync.OnceValue(func() error {
		ctx := context.WithoutCancel(ctx)
		err := m.command(ctx, "cont", nil, nil)
		var now struct{ Status string }
		if err != nil && m.command(ctx, "query-status", nil, &now) == nil && now.Status == sourcePaused {
			return nil
		}
		return err
	}), m.command(ctx, "stop", nil, nil)
}

// goPast lets a migration end that has sent all memory. It can be repeated.
func (s *sending) goPast(ctx context.Context, m migration) {
	if m.Status == allSent {
		_ = s.command(ctx, "migrate-continue", map[string]string{"state": allSent}, nil) // it may have gone on by now
	}
}

// stopGuest pauses the guest for the rest of the memory, unless QEMU has done that.
func (s *sending) stopGuest(ctx context.Context) error {
	if _, err := s.look(ctx); err != nil {
		return err
	}
	if s.pausedAt.IsZero() {
		s.pausedAt = time.Now()
	}
	return s.command(ctx, "stop", nil, nil)
}

// latch makes others wait while it is shut. The zero value is open.
type latch struct {
	mu     sync.Mutex
	opened chan struct{} // nil: it is open
}

func (l *latch) shut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.opened = make(chan struct{})
}

// open is idempotent.
func (l *latch) open() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.opened != nil {
		close(l.opened)
		l.opened = nil
	}
}

func (l *latch) wait() {
	l.mu.Lock()
	opened := l.opened
	l.mu.Unlock()
	if opened != nil {
		<-opened
	}
}
