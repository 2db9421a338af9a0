package backup

import (
	"context"
	"fmt"

	"scstore"
	"scstore/consensus/meta/annex"
)

// strikesKey, with the id of a target and the name of a register, is the entry of the annex with what is struck out of that.
const strikesKey = "backup/strikes/"

// strikes is archive.Strikes for one target.
type strikes struct {
	state    *state
	targetID string
}

func (s strikes) key(register string) string { return strikesKey + s.targetID + "/" + register }

// Of is that of archive.Strikes.
func (s strikes) Of(register string) []string {
	entries, _ := entry[[]string](s.state, s.key(register))
	return entries
}

// Set is that of archive.Strikes.
func (s strikes) Set(ctx context.Context, register string, entries []string) error {
	key := s.key(register)
	if len(entries) == 0 {
		return putEntry[[]string](ctx, s.state, key, s.state.entryVersion(key), nil)
	} else if len(encode(entries)) > annex.MaxValueBytes {
		err := fmt.Errorf("the target is too full to record the deletion of %d backups: %w", len(entries), scstore.ErrNoSpace)
		return scstore.Hint(err, "delete fewer at first, with scstore backup rm --before")
	}
	return changeEntry(ctx, s.state, key, func(stored *[]string) { *stored = entries })
}
