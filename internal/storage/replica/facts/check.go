package facts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
)

// Finding is a problem with the facts of a host.
type Finding struct {
	Volume  scstore.VolumeID // zero: it concerns no volume
	Path    string           // of the file
	Message string
	Hint    string
	// Healed says that the other copy is whole. The next start repairs this one, and nothing is
	// lost.
	Healed bool
}

// Check compares both copies of a host's facts, in the files of dir and in the log of its store,
// and changes nothing. It finds files that are missing, damaged, older, newer, another host's or
// unknown, and volumes that the host would not serve for that reason. host is the host's disk.
// Precondition: the store is open, and no Set is. Errors: those of reading the folder or the store.
func Check(ctx context.Context, dir string, host meta.DiskID, log Notes) (findings []Finding, err error) {
	var files disk.FS
	if folder, err := disk.OpenDir(dir); err == nil {
		files = folder
	} else if !errors.Is(err, fs.ErrNotExist) { // then there are no files
		return nil, fmt.Errorf("check the facts of volumes: %w", err)
	}
	list, others, err := recall(ctx, files, host, log, false)
	if err != nil {
		return nil, fmt.Errorf("check the facts of volumes: %w", err)
	}
	for _, c := range list {
		findings = append(findings, c.check(dir)...)
	}
	for _, name := range others {
		findings = append(findings, Finding{
			Path: filepath.Join(dir, name), Healed: true,
			Message: "scstore does not recognize this file, and ignores it",
			Hint:    "move it elsewhere if you do not need it here",
		})
	}
	return findings, nil
}

// check returns the problems of one volume's facts.
func (c *record) check(dir string) (findings []Finding) {
	got := c.settle()
	add := func(healed bool, hint, format string, args ...any) {
		findings = append(findings, Finding{
			Volume: c.id, Path: filepath.Join(dir, FileName(c.id)), Message: fmt.Sprintf(format, args...), Hint: hint, Healed: healed,
		})
	}
	if got.Doubt != nil {
		var hint *scstore.HintError
		errors.As(got.Doubt, &hint)
		add(false, hint.Hint, "%v", got.Doubt)
		return findings
	}
	const mended = "no action is needed: the host repairs the file at its next start"
	switch {
	case errors.Is(c.fileErr, scstore.ErrNotFound) && got.known:
		add(true, mended, "the state file of volume %s is missing; the log has a copy", c.id)
	case c.fileErr != nil && !errors.Is(c.fileErr, scstore.ErrNotFound) && got.known:
		add(true, mended, "the file with what must not be forgotten of volume %s is of no use (%v); the log has a copy", c.id, c.fileErr)
	case c.fileErr != nil && !errors.Is(c.fileErr, scstore.ErrNotFound), c.fileErr == nil && !got.known:
		add(true, "nothing: the next start of this host keeps it aside", "this file belongs to no volume of this host")
	case got.stale:
		add(true, mended, "the file with what must not be forgotten of volume %s is older than its copy in the log", c.id)
	case c.noteErr != nil && got.known:
		add(true, mended, "what the log has of volume %s is damaged (%v); the file is whole", c.id, c.noteErr)
	}
	return findings
}
