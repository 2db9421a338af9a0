package facts

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"scstore"
	"scstore/fs/block"
	"scstore/internal/storage/replica/core"
)

const (
	// MaxBytes is the maximum length of encoded facts.
	MaxBytes = block.MaxNoteBytes

	format = 1 // their version
)

// The checksum is the object's last field.
const (
	sumField  = `,"sum":"`
	sumLength = len(sumField) + 8 + len(`"}`)
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// formatOf returns the oldest version that has all fields of some facts. So an earlier release reads them if it
// can, and otherwise says that they are newer, not that they are damaged.
func formatOf(f *core.Facts) int {
	switch {
	case len(f.Awaited) > 0 || f.Tail != nil:
		return format + 2
	case f.Acquired || f.OnePerSite:
		return format + 1
	}
	return format
}

// Encode returns the facts as both copies have them. Errors: ErrInvalid if they are too long.
func Encode(f *core.Facts) ([]byte, error) {
	f.Format = formatOf(f)
	b, err := json.Marshal(f)
	if err != nil {
		return nil, err
	}
	b = b[:len(b)-1]
	b = fmt.Appendf(b, `%s%08x"}`, sumField, crc32.Checksum(b, castagnoli))
	if len(b) > MaxBytes {
		return nil, fmt.Errorf("%d bytes, at most %d: %w", len(b), MaxBytes, scstore.ErrInvalid)
	}
	return b, nil
}

// Parse reads one copy. Errors: ErrVersion for another format, ErrCorrupt.
func Parse(b []byte) (core.Facts, error) {
	var f core.Facts
	whole := len(b) > sumLength && len(b) <= MaxBytes
	if whole {
		text := b[:len(b)-sumLength]
		whole = string(b[len(text):]) == fmt.Sprintf(`%s%08x"}`, sumField, crc32.Checksum(text, castagnoli))
		b = append(bytes.Clone(text), '}')
	}
	if !whole {
		return f, fmt.Errorf("its checksum is wrong: %w", scstore.ErrCorrupt)
	}
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&f); err != nil || f.Format != formatOf(&f) {
		return core.Facts{}, unreadable(b, err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return f, fmt.Errorf("there is more than the facts: %w", scstore.ErrCorrupt)
	}
	return f, check(&f)
}

// unreadable returns why an object can't be read: another format may have other fields.
func unreadable(b []byte, err error) error {
	var version struct {
		Format int `json:"format"`
	}
	if bad := json.Unmarshal(b, &version); bad != nil {
		err = bad
	} else if version.Format != format {
		return fmt.Errorf("format %d, want %d: %w", version.Format, format, scstore.ErrVersion)
	}
	return fmt.Errorf("%v: %w", err, scstore.ErrCorrupt)
}

// check returns an error for facts that this package would never write. Errors: ErrCorrupt.
func check(f *core.Facts) error {
	rising := slices.IsSortedFunc(f.Holds, scstore.Position.Compare)
	switch {
	case f.ID.IsZero(), f.Disk == "", f.Generation == 0,
		f.SizeBytes < 0 || f.SizeBytes > scstore.MaxVolumeBytes || f.SizeBytes%scstore.BlockSize != 0:
		return fmt.Errorf("volume %s of %d bytes, disk %q, generation %d: %w", f.ID, f.SizeBytes, f.Disk, f.Generation, scstore.ErrCorrupt)
	case !rising, f.Fence != 0 && f.Head.Fence > f.Fence:
		return fmt.Errorf("volume %s: fence %d, head %s, holds %v: %w", f.ID, f.Fence, f.Head, f.Holds, scstore.ErrCorrupt)
	}
	return nil
}
