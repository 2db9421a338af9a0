package e2e_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/nbd"
)

const (
	ledgerDisks  = 2  // at most, of one VM
	ledgerBlocks = 32 // that are written of each disk
)

// picture is the content of a volume, or of all disks of a VM: the number of the write in each block, or 0.
type picture [ledgerDisks][ledgerBlocks]uint64

// numbered returns the block of a write.
func numbered(n uint64) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), scstore.BlockSize/8)
}

// readPicture reads one connection for each disk.
func readPicture(ctx context.Context, disks []*nbd.Client) (p picture, err error) {
	data := make([]byte, ledgerBlocks*scstore.BlockSize)
	for d, from := range disks {
		if err := from.ReadAt(ctx, data, 0); err != nil {
			return p, err
		}
		for i := range ledgerBlocks {
			block := data[i*scstore.BlockSize:][:scstore.BlockSize]
			if p[d][i] = binary.BigEndian.Uint64(block); !bytes.Equal(block, numbered(p[d][i])) {
				return p, fmt.Errorf("block %d of disk %d is that of no write: %w", i, d, scstore.ErrCorrupt)
			}
		}
	}
	return p, nil
}

// stateEntry is a write or a rollback. A time is zero until that has happened.
type stateEntry struct {
	after       picture
	sent, acked time.Time
	flushed     [ledgerDisks]time.Time
}

// stateLog is a client's own record of all states that its disks have had, in their order. The client makes one change at
// a time, so no other state has ever existed. Safe for concurrent use.
type stateLog struct {
	log io.Writer // gets a line for each change and each flush

	mu      sync.Mutex
	entries []stateEntry
	writes  atomic.Uint64
}

func newStateLog(log io.Writer) *stateLog {
	return &stateLog{log: log, entries: []stateEntry{{acked: time.Now()}}}
}

// change records a change before it is sent, and its acknowledgement if do succeeds.
func (l *stateLog) change(what string, edit func(*picture), do func() error) error {
	l.mu.Lock()
	e := stateEntry{after: l.entries[len(l.entries)-1].after, sent: time.Now()}
	edit(&e.after)
	l.entries = append(l.entries, e)
	l.mu.Unlock()
	if err := do(); err != nil {
		fmt.Fprintf(l.log, "%s has failed after %v: %v\n", what, time.Since(e.sent), err)
		return err
	}
	fmt.Fprintf(l.log, "%s is acknowledged after %v\n", what, time.Since(e.sent))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.entries[len(l.entries)-1].acked = time.Now()
	return nil
}

// write makes the next write to a disk.
func (l *stateLog) write(ctx context.Context, disk, block int, to *nbd.Client) error {
	n := l.writes.Add(1)
	return l.change(fmt.Sprintf("write %d to block %d of disk %d", n, block, disk), func(p *picture) { p[disk][block] = n }, func() error {
		return to.WriteAt(ctx, numbered(n), int64(block)*scstore.BlockSize, 0)
	})
}

// flushed records that all changes of a disk so far are flushed.
func (l *stateLog) flushed(disk int) {
	fmt.Fprintf(l.log, "disk %d is flushed\n", disk)
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.entries) - 1; i >= 0 && l.entries[i].flushed[disk].IsZero(); i-- {
		l.entries[i].flushed[disk] = time.Now()
	}
}

// shortage is what a picture lacks of the changes in a state log.
type shortage struct {
	newest  [ledgerDisks]uint64 // the latest write that each disk has
	unknown bool                // a disk has a content that it never had
	torn    bool                // the disks never had these contents at the same time
	acked   int                 // changes that are lost, although they were acknowledged
	flushed int                 // those of them that were flushed too
	span    time.Duration       // the least time that can have passed from the first of them to the last
	bytes   int64               // in the blocks of the first disk whose data are lost
}

func (s shortage) String() string {
	return fmt.Sprintf("%d acknowledged changes over %v are lost, %d of them flushed; the latest writes on the disks are %v", s.acked, s.span.Round(time.Millisecond), s.flushed, s.newest)
}

// last returns the last entry for which something is true, or -1. mu is held.
func (l *stateLog) last(is func(*picture) bool) int {
	i := len(l.entries) - 1
	for i >= 0 && !is(&l.entries[i].after) {
		i--
	}
	return i
}

// lacks compares a picture with what had been acknowledged by some time.
func (l *stateLog) lacks(got picture, by time.Time) (s shortage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	in := func(at time.Time) bool { return !at.IsZero() && !at.After(by) }
	s.torn = l.last(func(p *picture) bool { return *p == got }) < 0
	for d := range got {
		kept := l.last(func(p *picture) bool { return p[d] == got[d] })
		if kept < 0 {
			return shortage{unknown: true}
		}
		s.newest[d] = slices.Max(got[d][:])
		var lost []stateEntry
		for i := kept + 1; i < len(l.entries); i++ {
			if e := l.entries[i]; e.after[d] != l.entries[i-1].after[d] && in(e.acked) {
				if lost = append(lost, e); in(e.flushed[d]) {
					s.flushed++
				}
			}
		}
		if s.acked += len(lost); len(lost) == 0 {
			continue
		}
		newest := lost[len(lost)-1]
		s.span = max(s.span, newest.sent.Sub(lost[0].acked))
		for i, n := range newest.after[d] {
			if d == 0 && n > got[d][i] {
				s.bytes += scstore.BlockSize
			}
		}
	}
	return s
}

// goOnFrom forgets the changes that a picture lacks. What is lost must never come back.
func (l *stateLog) goOnFrom(got picture) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := l.last(func(p *picture) bool { return *p == got }); i >= 0 {
		l.entries = l.entries[:i+1]
		return
	}
	for d := range got {
		for i := l.last(func(p *picture) bool { return p[d] == got[d] }) + 1; i < len(l.entries); i++ {
			l.entries[i].after[d] = got[d]
		}
	}
}

// The kinds of broken promises.
const (
	brokenFlush   = "a flushed write is lost"
	brokenBound   = "more is lost than the bound"
	brokenMoment  = "the disks are from different moments"
	brokenContent = "the content is wrong"
	brokenOutcome = "the outcome is another one"
	brokenReport  = "the report is less than the truth"
	brokenCommand = "a command has not survived"
)

// against returns the promises of a verdict that a shortage breaks.
func (s shortage) against(v api.Verdict) (kinds []string) {
	for kind, broken := range map[string]bool{
		brokenContent: s.unknown || v.Loss == api.LossNothing && s.acked > 0,
		brokenFlush:   v.Loss == api.LossUnflushed && s.flushed > 0,
		brokenBound:   v.Loss == api.LossBounded && s.span > time.Duration(v.WithinMs)*time.Millisecond,
		// Without a flush no order of writes is promised, so disks that have all flushed writes may differ in the rest.
		brokenMoment: s.torn && !v.Torn && (v.Loss == api.LossBounded || v.Loss == api.LossRecent),
	} {
		if broken {
			kinds = append(kinds, kind)
		}
	}
	slices.Sort(kinds)
	return kinds
}

// reported returns the report of a takeover as a verdict.
func reported(r *api.Takeover) api.Verdict {
	if r.Lossless {
		return api.Verdict{Loss: api.LossUnflushed, Text: r.Loss()}
	}
	return api.Verdict{Loss: api.LossBounded, WithinMs: r.LostSeconds * 1000, Text: r.Loss()}
}
