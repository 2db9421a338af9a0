package files

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/fs/file"
)

// Two hosts can write the same new file at the same time, each on its own stage. The log decides: the volume
// that belongs to the file first is its content. The other host takes that volume over once no program has it
// open there, and repeats its own changes in it. So the file is as if one host had written after the other.

const (
	// maxEdits limits the separate parts of a file that are written before it has a volume. The next change
	// waits for that.
	maxEdits    = 64
	editsOffset = 512 // in the first block of the stage, after the trailer
	editsBytes  = scstore.BlockSize - editsOffset

	firstClaim = 50 * time.Millisecond // pause after the first attempt to take a volume over; it doubles
	lastClaim  = 5 * time.Second
	claimWord  = 200 * time.Millisecond // from this pause on, changes are refused with the reason
)

// edits are the changes of a file on the stage. The first block of the stage has them in JSON, so that the next
// process can repeat them.
type edits struct {
	mu     sync.Mutex
	Wrote  [][2]int64 // ranges that were written or zeroed, from and to, rising; no two touch
	End    int64      // the largest length that a change asked for
	Cut    int64      // the smallest length that was set, or noCut
	Merges bool       // the content is the volume of another host, in which they are repeated

	Appends bool   `json:",omitempty"` // all changes are appends, and follow that content
	After   *int64 `json:",omitempty"` // its length before the first attempt to repeat them
}

const noCut = math.MaxInt64

// edit is one change.
type edit struct {
	off, n  int64 // the range that is written or zeroed
	length  int64 // that the file has afterwards, at least
	cut     bool  // it has exactly that length
	stored  bool  // the range takes space on the stage
	appends bool
}

// add adds a change, and reports false if there are too many. Precondition: mu is held.
func (e *edits) add(c edit) bool {
	appends := c.appends && c.off == e.End && e.Cut == noCut && (e.Appends || e.End == 0)
	if c.n > 0 {
		from, to := c.off, c.off+c.n
		first, _ := slices.BinarySearchFunc(e.Wrote, from, func(r [2]int64, from int64) int { return cmp.Compare(r[1], from) })
		next := first
		for ; next < len(e.Wrote) && e.Wrote[next][0] <= to; next++ {
			from, to = min(from, e.Wrote[next][0]), max(to, e.Wrote[next][1])
		}
		if first == next && len(e.Wrote) == maxEdits {
			return false
		}
		e.Wrote = slices.Replace(e.Wrote, first, next, [2]int64{from, to})
	}
	e.End, e.Appends = max(e.End, c.length), appends
	if c.cut {
		e.Cut = min(e.Cut, c.length)
	}
	return true
}

// save writes the changes to the stage. Precondition: mu is held.
func (e *edits) save(s stage) error {
	text, err := json.Marshal(e)
	if err == nil {
		_, err = s.f.WriteAt(text, editsOffset)
	}
	if err != nil {
		return fmt.Errorf("save the changes of a new file: %w", err)
	}
	return nil
}

// load reads the changes that the last process saved. Release 0.1 saved none: then all is one change.
func (e *edits) load(s stage, length int64) error {
	saved := bufio.NewReader(io.NewSectionReader(s.f, editsOffset, editsBytes))
	if first, err := saved.Peek(1); errors.Is(err, io.EOF) || err == nil && first[0] == 0 {
		e.add(edit{n: length, length: length})
		return nil
	}
	if err := json.NewDecoder(saved).Decode(e); err != nil { // what follows is from a longer text
		return fmt.Errorf("read the changes of a new file: %w", err)
	}
	return nil
}

// merging is the part of staging for a file that another host wrote, too.
type merging struct {
	edits   edits
	resumed bool                  // an earlier process made changes: what it did not finish has holes
	refused atomic.Pointer[error] // why new changes are refused meanwhile; nil: they wait

	// For the goroutine that creates the volume.
	err   error // of the last attempt
	pause time.Duration
	next  time.Time
}

// takeOver makes this host the owner of a file's volume, if another host made that. From then on, new changes
// wait until the earlier ones are in that volume.
func (c *content) takeOver(ctx context.Context, inode scstore.Inode) error {
	m := c.staging.Load()
	switch {
	case !c.fs.o.Volumes.Elsewhere(inode):
		return nil
	case time.Now().Before(m.next):
		return m.err
	}
	if m.err = c.beginMerge(); m.err == nil {
		_, m.err = c.fs.o.Volumes.Claim(ctx, inode)
	}
	if m.err == nil {
		m.refused.Store(nil)
		return nil
	}
	m.pause = max(firstClaim, min(2*m.pause, lastClaim))
	m.next = time.Now().Add(m.pause)
	if m.pause >= claimWord {
		why := fmt.Errorf("another host wrote this new file at the same time: %w", m.err)
		m.refused.Store(&why)
	}
	return m.err
}

// beginMerge makes new changes wait.
func (c *content) beginMerge() error {
	c.changing.Lock()
	defer c.changing.Unlock()
	e := &c.staging.Load().edits
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.Merges {
		return nil
	}
	c.fs.o.Logger.Info("another host wrote this new file, too: the changes here follow", "file", c.id.String())
	e.Merges = true
	s, staged := c.use.Device.(stage)
	if !staged {
		return nil // only the end of an earlier attempt is missing
	}
	return errors.Join(e.save(s), s.f.Sync())
}

// merge repeats the changes on the stage in the content that another host wrote.
func (c *content) merge(s *staging, to *file.File) error {
	from, e := c.file.Load(), &s.edits
	defer c.arrived()
	if e.Appends {
		return c.mergeAppends(e, from, to)
	}
	t, length := from.Trailer(), max(to.Trailer().Length, e.End)
	if e.Cut != noCut {
		length = t.Length
		if err := to.Resize(min(e.Cut, to.Trailer().Length), t.MtimeNs); err != nil {
			return err
		}
	}
	for _, r := range e.Wrote {
		if err := copyRange(from, to, r[0], min(r[1], t.Length), !s.resumed); err != nil {
			return err
		}
	}
	return to.Resize(length, t.MtimeNs)
}

// mergeAppends appends the stage to the content. The offset is durable first, so that no later attempt appends it again.
func (c *content) mergeAppends(e *edits, from, to *file.File) error {
	s, staged := c.use.Device.(stage)
	if !staged {
		return nil // only the end of an earlier attempt is missing
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.After == nil {
		e.After = new(to.Trailer().Length)
	}
	if err := errors.Join(e.save(s), s.f.Sync()); err != nil {
		return err
	}
	p := make([]byte, min(e.End, maxStagedBytes))
	n, err := from.ReadAt(p, 0)
	if err != nil {
		return err
	}
	return to.WriteAt(p[:n], *e.After, from.Trailer().MtimeNs)
}

// errWait means that a change waits until the file has its volume.
var errWait = errors.New("too many changes for the stage, or another host wrote the file, too")

// note records a change of a file that has no volume yet. Precondition: this is a request of c.try.
func (c *content) note(change edit) error {
	s := c.staging.Load()
	if s == nil {
		return nil
	}
	on, staged := c.use.Device.(stage)
	if !staged {
		return nil
	}
	s.edits.mu.Lock()
	defer s.edits.mu.Unlock()
	if s.edits.Merges || !s.edits.add(change) {
		return errWait
	}
	return s.edits.save(on)
}
