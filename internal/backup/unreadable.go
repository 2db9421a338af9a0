package backup

import (
	"context"
	"fmt"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
)

// restoring is a volume that is being filled. transfer.Restoring is one, and says more about the methods.
type restoring interface {
	archive.Destination
	EachUnreadable(f func(scstore.Extent)) error
	AdoptOverwrites(ctx context.Context) error
}

// unreadableError is damage to a backup, with the ranges that a restored volume lacks because of it.
type unreadableError struct {
	api.Unreadable
	damage error
	end    int64 // of the last range
}

// add appends blocks that lie behind all earlier ones.
func (e *unreadableError) add(blocks scstore.Extent) {
	offset, length := blocks.First.Offset(), int64(blocks.Count)*scstore.BlockSize
	if e.Count == 0 || offset != e.end {
		e.Count++
		if e.Count <= api.MaxUnreadableRanges {
			e.Ranges = append(e.Ranges, api.Range{OffsetBytes: offset})
		}
	}
	if e.Count <= api.MaxUnreadableRanges {
		e.Ranges[e.Count-1].LengthBytes += length
	}
	e.Bytes += length
	e.end = offset + length
}

func (e *unreadableError) Error() string {
	const mostNamed = 4
	var named []string
	for _, r := range e.Ranges[:min(len(e.Ranges), mostNamed)] {
		named = append(named, fmt.Sprintf("%d bytes at offset %d", r.LengthBytes, r.OffsetBytes))
	}
	if e.Count > mostNamed {
		named = append(named, fmt.Sprintf("and more (%d bytes in %d ranges altogether)", e.Bytes, e.Count))
	}
	return fmt.Sprintf("%v; the volume lacks %s", e.damage, strings.Join(named, ", "))
}

func (e *unreadableError) Unwrap() error { return e.damage }

// settleDamage follows a download that has met damage. It completes the volume if all that is missing has been overwritten.
// Errors: an *unreadableError otherwise.
func settleDamage(ctx context.Context, volume restoring, damage error) error {
	left := &unreadableError{damage: damage}
	if err := volume.EachUnreadable(left.add); err != nil {
		return err
	} else if left.Count > 0 {
		return left
	}
	return volume.AdoptOverwrites(ctx)
}
