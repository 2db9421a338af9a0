package facts

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/table"
)

// record has both copies of a volume's facts, as a start finds them.
type record struct {
	id       scstore.VolumeID
	text     []byte // of the note
	note     core.Facts
	noteErr  error // nil: whole; ErrNotFound: missing; ErrCorrupt: it may be older than the latest
	file     core.Facts
	fileErr  error // nil: whole; ErrNotFound: missing; ErrCorrupt: damaged or another host's
	hasTable bool
}

// settled is the result of comparing both copies.
type settled struct {
	Recalled
	known bool // false: this host has nothing of the volume
	stale bool // the file has to be written again
	aside bool // the present file has to be renamed first
}

// HintDoubt is the hint for a volume in doubt.
const HintDoubt = "no data were removed; if this host's files were restored or swapped, stop the host and restore a matching set; otherwise continue from the newest known position with scstore volume promote"

// settle decides by the table of the package comment.
func (c *record) settle() settled {
	doubt := func(format string, args ...any) settled {
		return settled{known: true, Doubt: scstore.Hint(fmt.Errorf(format+": %w", append(args, scstore.ErrCorrupt)...), HintDoubt)}
	}
	missing := errors.Is(c.noteErr, scstore.ErrNotFound)
	switch {
	case c.noteErr == nil && c.fileErr == nil && c.file.Generation > c.note.Generation:
		return doubt("the store is older than the state file of volume %s: the store has generation %d, the file %d", c.id, c.note.Generation, c.file.Generation)
	case c.noteErr == nil:
		return settled{
			Facts: c.note, known: true, stale: c.fileErr != nil || c.file.Generation < c.note.Generation,
			aside: c.fileErr != nil && !errors.Is(c.fileErr, scstore.ErrNotFound),
		}
	case !missing && c.fileErr == nil && c.file.Generation >= c.note.Generation:
		return settled{Facts: c.file, Rewrite: true, known: true}
	case !missing:
		return doubt("what is known of volume %s is damaged in the log, and its file is no newer copy", c.id)
	case c.hasTable:
		return doubt("the data of volume %s are here, and nothing is known of them", c.id)
	case c.fileErr == nil && (c.file.Fence != 0 || len(c.file.Left) > 0):
		return doubt("the data of volume %s, which was written here, are not in the store", c.id)
	}
	return settled{aside: c.fileErr == nil || !errors.Is(c.fileErr, scstore.ErrNotFound)}
}

// recall reads both copies of all facts. With equal set, it reads no file beside a whole note: both
// are known to be the same.
func recall(ctx context.Context, dir disk.FS, host meta.DiskID, log Notes, equal bool) (list []record, others []string, err error) {
	notes, err := log.Notes(ctx)
	if err != nil {
		return nil, nil, err
	}
	files, others, err := listFolder(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("read the directory of facts: %w", err)
	}
	all := map[scstore.VolumeID]*record{}
	of := func(id scstore.VolumeID) *record {
		c := all[id]
		if c == nil {
			c = &record{id: id, noteErr: scstore.ErrNotFound, fileErr: scstore.ErrNotFound}
			all[id] = c
		}
		return c
	}
	lost := false // a damaged note was found, and its volume is unknown
	for _, n := range notes {
		if n.ID.IsZero() {
			lost = true
			continue
		}
		c := of(n.ID)
		c.text = n.Text
		if c.note, c.noteErr = Parse(n.Text); c.noteErr == nil && (c.note.Disk != host || c.note.ID != n.ID) {
			c.noteErr = fmt.Errorf("it is disk %s's: %w", c.note.Disk, scstore.ErrCorrupt)
		}
		if n.Doubt && c.noteErr == nil {
			c.noteErr = fmt.Errorf("a later one is damaged: %w", scstore.ErrCorrupt)
		}
	}
	var unread []*record
	for _, id := range files {
		c := of(id)
		if c.file, c.fileErr = c.note, c.noteErr; !equal || c.noteErr != nil {
			unread = append(unread, c)
		}
	}
	if err := readFiles(ctx, dir, host, unread); err != nil {
		return nil, nil, fmt.Errorf("read the directory of facts: %w", err)
	}
	for _, t := range log.Tables() {
		if !table.IsBackfill(t) {
			of(t.ID).hasTable = true
		}
	}
	for _, c := range all {
		if lost && errors.Is(c.noteErr, scstore.ErrNotFound) {
			c.noteErr = fmt.Errorf("one of the notes is damaged: %w", scstore.ErrCorrupt)
		}
		list = append(list, *c)
	}
	slices.SortFunc(list, func(a, b record) int { return slices.Compare(a.id[:], b.id[:]) })
	return list, others, nil
}
