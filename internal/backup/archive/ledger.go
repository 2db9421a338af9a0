package archive

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The ledger of a series says which backups it has, so that nobody has to trust a listing for that. It consists of registers.
//
// Writers append each backup to the journal. That is a row of pages, of which only the last one changes. So an entry
// costs one small request, and a bucket that keeps versions never has more than a few dozen of one object.
//
// Pruners write the checkpoint. It has the backups that were left at the last pruning, and replaces the full pages before
// that. Writers and pruners thus never overwrite the same register.
//
// Two copies of one cluster that append at the same instant can lose an entry. The listing and the log of its writer
// still have that backup, and its child enters it again.

const (
	pageBackups = 64
	// maxJournalPages limits the pages that follow a checkpoint.
	maxJournalPages = 1 << 16
	// maxRemembered limits the sessions that a register remembers although nothing of them is left.
	maxRemembered = 256
)

// journalPage is stored as JSON, like the next two. So the names of their fields there must not change.
type journalPage struct {
	Backups []Backup `json:"backups"`
	// Begins says that its first backup builds on no other, even if it is the child of an interrupted attempt.
	Begins bool `json:"begins,omitempty"`
}

type checkpoint struct {
	Kept []Backup `json:"kept,omitempty"`
	// Deleting are the backups whose manifests a pruner was about to delete.
	Deleting []Backup `json:"deleting,omitempty"`
	// Settled covers the backups that pruners have seen. Those that are not in the other lists have been deleted.
	Settled watermarks `json:"settled,omitempty"`
	// The pages before FirstPage are obsolete, and those from it up to EndPage must exist.
	FirstPage uint32 `json:"first_page,omitempty"`
	EndPage   uint32 `json:"end_page,omitempty"`
}

// watermarks has one id for each of some sessions, the most recently raised last. It covers that id, and the earlier ones of
// the session.
type watermarks []ID

func (w watermarks) covers(id ID) bool {
	return slices.ContainsFunc(w, func(mark ID) bool { return mark.Session == id.Session && mark.Number >= id.Number })
}

// with returns watermarks that cover some further ids.
func (w watermarks) with(ids ...ID) watermarks {
	for _, id := range ids {
		if !w.covers(id) {
			w = slices.DeleteFunc(slices.Clone(w), func(mark ID) bool { return mark.Session == id.Session })
			w = append(w, id)
		}
	}
	return w
}

// trimmed forgets the oldest sessions that are not in use.
func (w watermarks) trimmed(inUse map[Session]bool) watermarks {
	older := max(len(w)-maxRemembered, 0)
	kept := slices.DeleteFunc(slices.Clone(w[:older]), func(mark ID) bool { return !inUse[mark.Session] })
	return append(kept, w[older:]...)
}

func checkpointName(series SeriesID) string { return series.in(ledgerFolder) + "checkpoint" }

// abandonedName is the register with the watermarks of the attempts whose packs a pruner may delete (I4).
func abandonedName(series SeriesID) string { return series.in(ledgerFolder) + "abandoned" }

const pagePrefix = "journal-"

func pageName(series SeriesID, page uint32) string {
	return series.in(ledgerFolder) + pagePrefix + encodeName(page)
}

// pageNumber is the reverse of pageName.
func pageNumber(series SeriesID, name string) (uint32, bool) {
	digits, isPage := strings.CutPrefix(name, series.in(ledgerFolder)+pagePrefix)
	number, valid := parseName[uint32](digits)
	return number, isPage && valid
}

func isOfLedger(series SeriesID, name string) bool {
	_, isPage := pageNumber(series, name)
	return isPage || name == checkpointName(series) || name == abandonedName(series) || name == draftName(series)
}

// isRegister reports whether a name is that of a register of a series, and not that of another program's file.
func isRegister(series SeriesID, name string) bool {
	return isOfLedger(series, name) || name == series.in(ledgerFolder)+holdsIndex || name == series.in(ledgerFolder)+usesIndex
}

// ledger is what the registers of a series say. A series that only release 0.4 has written has the zero value.
type ledger struct {
	checkpoint
	checkpointed bool
	begins       bool // as in the first page
	journal      []Backup
	endPage      uint32 // follows the last page that exists
	lastPage     journalPage
	struck       map[string]bool // as in Strikes
	damage       error           // if a register is lost, the ledger may lack backups
}

// backups returns the backups that must exist.
func (l *ledger) backups() []Backup {
	unsettled := slices.DeleteFunc(slices.Clone(l.journal), func(b Backup) bool { return l.Settled.covers(b.ID) })
	return sortedBackups(slices.DeleteFunc(slices.Concat(l.Kept, unsettled), l.isStruck))
}

func (l *ledger) isStruck(b Backup) bool {
	return len(l.struck) > 0 && l.struck[b.strikeName()]
}

// complete reports whether the ledger reaches back to the beginning of its series.
func (l *ledger) complete() bool {
	return l.damage == nil && (l.checkpointed || l.begins || len(l.journal) > 0 && l.journal[0].ParentSession == 0)
}

// readLedger reads the ledger of a series. Errors: those of the store and of Check.
func (a *Archive) readLedger(ctx context.Context, series SeriesID) (ledger, error) {
	struck := a.o.Strikes.Of(checkpointName(series)) // they end only after a checkpoint has replaced them
	l, err := a.readStoredLedger(ctx, series, setOf(struck))
	return l.withStruckAsDeleting(), err
}

func (a *Archive) readStoredLedger(ctx context.Context, series SeriesID, struck map[string]bool) (l ledger, err error) {
	l.struck = struck
	l.checkpoint, l.checkpointed, err = readRegister[checkpoint](ctx, a, checkpointName(series))
	if isDamage(err) {
		l.damage = err
	} else if err != nil {
		return l, err
	}
	for l.endPage = l.FirstPage; l.endPage-l.FirstPage < maxJournalPages; {
		name := pageName(series, l.endPage)
		page, found, err := readRegister[journalPage](ctx, a, name)
		switch {
		case isDamage(err):
			l.damage = err
		case err != nil:
			return l, err
		case !found && l.endPage >= l.EndPage:
			return l.within(series), nil
		case !found:
			l.noteMissingPage(series, l.endPage)
		}
		l.journal = append(l.journal, page.Backups...)
		l.lastPage = page
		l.begins = l.begins || page.Begins
		l.endPage++
		if found && len(page.Backups) < pageBackups && l.endPage >= l.EndPage {
			return l.within(series), nil
		}
	}
	l.damage = fmt.Errorf("the journal has more than %d pages: %w", maxJournalPages, &DamageError{Object: pageName(series, l.endPage)})
	return l.within(series), nil
}

// noteMissingPage counts a page as lost, unless a pruner has struck it out before deleting it.
func (l *ledger) noteMissingPage(series SeriesID, page uint32) {
	if !l.struck[pageStrikeName(page)] {
		l.damage = &DamageError{Object: pageName(series, page), Missing: true}
	}
}

// pages returns the numbers of the pages that the checkpoint has not replaced.
func (l *ledger) pages() (numbers []uint32) {
	for page := l.FirstPage; page < l.endPage; page++ {
		numbers = append(numbers, page)
	}
	return numbers
}

// auditLedger is readLedger, but also finds pages that lie beyond a gap, as after the loss of the checkpoint.
func (a *Archive) auditLedger(ctx context.Context, series SeriesID) (ledger, error) {
	registers, err := a.store.List(ctx, series.in(ledgerFolder)+pagePrefix)
	if err != nil {
		return ledger{}, err
	}
	l, err := a.readLedger(ctx, series)
	for _, name := range slices.Sorted(maps.Keys(byName(registers))) {
		number, isPage := pageNumber(series, name)
		if err != nil || !isPage || number < l.endPage {
			continue
		}
		page, found, failure := peekRegister[journalPage](ctx, a, name)
		if !isDamage(failure) {
			err = failure
		}
		if found {
			l.noteMissingPage(series, l.endPage)
			l.journal, l.lastPage, l.endPage = append(l.journal, page.Backups...), page, number+1
		}
	}
	return l.within(series).withStruckAsDeleting(), err
}

// CheckLedger returns an error that wraps ErrLedgerLost if a series has lost a part of its ledger.
func (a *Archive) CheckLedger(ctx context.Context, series SeriesID) error {
	l, err := a.auditLedger(ctx, series)
	if err != nil {
		return err
	}
	return l.lost()
}

func (l *ledger) lost() error {
	if l.damage == nil {
		return nil
	}
	return fmt.Errorf("%v: %w", l.damage, ErrLedgerLost)
}

// within drops the entries of other series, which only somebody with the key and bad intentions can have made.
func (l ledger) within(series SeriesID) ledger {
	foreign := func(b Backup) bool { return b.Series != series }
	l.Kept, l.Deleting, l.journal = slices.DeleteFunc(l.Kept, foreign), slices.DeleteFunc(l.Deleting, foreign), slices.DeleteFunc(l.journal, foreign)
	return l
}

// journalEnd is the page of a journal that takes the next entry.
type journalEnd struct {
	number uint32
	journalPage
}

// findJournalEnd usually takes one request, because pruners never delete a page that has room.
func (a *Archive) findJournalEnd(ctx context.Context, series SeriesID) (journalEnd, error) {
	if number, known := a.lastPages.Get(series); known {
		page, found, err := peekRegister[journalPage](ctx, a, pageName(series, number))
		if found && len(page.Backups) < pageBackups {
			return journalEnd{number, page}, nil
		} else if err != nil && !isDamage(err) {
			return journalEnd{}, err
		}
	}
	l, err := a.readLedger(ctx, series)
	if n := len(l.lastPage.Backups); n > 0 && n < pageBackups {
		return journalEnd{l.endPage - 1, l.lastPage}, err
	}
	return journalEnd{number: l.endPage}, err
}

// appendToJournal enters a backup. A page that already has entries, but not the parent, may have lost it to a copy of the
// cluster. parent may be nil.
func (a *Archive) appendToJournal(ctx context.Context, end journalEnd, b Backup, parent *Manifest) error {
	if parent != nil && len(end.Backups) > 0 && !slices.Contains(end.Backups, parent.Backup) {
		end.Backups = append(end.Backups, parent.Backup)
	}
	end.Begins = end.Begins || parent == nil && end.number == 0 && len(end.Backups) == 0
	end.Backups = append(end.Backups, b)
	a.lastPages.Add(b.Series, end.number)
	return writeRegister(ctx, a, pageName(b.Series, end.number), end.journalPage)
}
