package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"scstore"
)

// A target that is full takes no register, and has to be pruned all the more. What a pruner deletes there would stay in the
// ledger and in the indexes of markers, and count as lost. So the pruner's cluster remembers which entries are struck out, until
// the register can be written again. Other clusters see those entries meanwhile, which only makes them delete less.

// Strikes keeps the entries that are struck out of registers, outside of the target.
type Strikes interface {
	Of(register string) []string
	// Set replaces the entries of a register. It changes nothing if there are none, and have been none.
	Set(ctx context.Context, register string, entries []string) error
}

// noStrikes is for a caller that has no place for them.
type noStrikes struct{}

func (noStrikes) Of(string) []string { return nil }

func (noStrikes) Set(_ context.Context, _ string, entries []string) error {
	if len(entries) > 0 {
		return errCannotRecord
	}
	return nil
}

var errCannotRecord = scstore.Hint(fmt.Errorf("the target is too full to record a deletion: %w", scstore.ErrNoSpace),
	"free a little space on the target, and repeat the command")

// writeOrStrike replaces a register that has only lost some entries, or else strikes those out.
func writeOrStrike[T any](ctx context.Context, a *Archive, name string, value T, lost []string) error {
	err := writeRegister(ctx, a, name, value)
	if err == nil {
		return a.o.Strikes.Set(ctx, name, nil)
	} else if !errors.Is(err, scstore.ErrNoSpace) {
		return err
	}
	all := slices.Concat(a.o.Strikes.Of(name), lost)
	slices.Sort(all)
	return a.o.Strikes.Set(ctx, name, slices.Compact(all))
}

// strikeName is the entry that strikes a backup out of a ledger.
func (b Backup) strikeName() string { return encodeName(b.Sum)[:16] }

// pageStrikeName is the entry that says that a page of the journal may be missing.
func pageStrikeName(page uint32) string { return pagePrefix + encodeName(page) }

// withStruckAsDeleting returns the ledger as it would be if its checkpoint had been written.
func (l ledger) withStruckAsDeleting() ledger {
	if len(l.struck) == 0 {
		return l
	}
	stored := l
	stored.struck = nil
	for _, b := range stored.backups() {
		if l.isStruck(b) {
			l.Deleting = append(l.Deleting, b)
		}
	}
	l.Deleting = sortedBackups(l.Deleting)
	return l
}

// SettleStrikes writes the checkpoint of a series if deletions have happened that the target could not record. Until then,
// other clusters take those backups for lost.
func (a *Archive) SettleStrikes(ctx context.Context, series SeriesID) error {
	if len(a.o.Strikes.Of(checkpointName(series))) == 0 {
		return nil
	} else if err := a.CheckLedger(ctx, series); err != nil {
		return err
	}
	_, err := a.Prune(ctx, series, PruneOptions{RecordOnly: true, Drop: dropNothing})
	return err
}

func dropNothing([]Backup) []Backup { return nil }
