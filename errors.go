package scstore

import (
	"errors"
	"fmt"
)

// The closed set of sentinel errors. Every front end (NBD, API, exit codes, wire) maps them to
// its own codes in one table, and a test checks that none is missing from any table.
// Compare with errors.Is, never by text.
var (
	ErrNotFound      = errors.New("not found")                // no such name or id
	ErrExists        = errors.New("already exists")           // the name is in use
	ErrInvalid       = errors.New("invalid")                  // the request can never succeed in this form
	ErrReadOnly      = errors.New("read-only")                // the target is an image, a snapshot or a read-only export
	ErrFenced        = errors.New("fenced")                   // a higher fence was granted: stop, never retry
	ErrBusy          = errors.New("busy")                     // not applied; retry
	ErrIndeterminate = errors.New("outcome unknown")          // may have been applied: check, or retry with the same command id
	ErrUnreachable   = errors.New("unreachable")              // no host with the data answers
	ErrAbsent        = errors.New("not here yet")             // the newest content is at another host: fetch it and retry
	ErrCorrupt       = errors.New("corrupt")                  // a checksum failed: repair from a replica
	ErrNoSpace       = errors.New("no space left")            // nothing was written; reads go on; retry once space is free
	ErrClosed        = errors.New("closed")                   // the volume or store was closed
	ErrPoisoned      = errors.New("poisoned by an I/O error") // unsynced writes were lost: restart replays from disk
	ErrVersion       = errors.New("unsupported version")      // made by a newer scstore: use that version
	ErrNoMajority    = errors.New("no quorum")                // not applied: too few members of the group answer; retry
	ErrRemoved       = errors.New("removed from the cluster") // the required host was removed: it never answers again
	ErrDenied        = errors.New("not allowed")              // who asks has no role that allows it
)

// Sentinels returns all sentinel errors, in a fixed order.
func Sentinels() []error {
	return []error{
		ErrNotFound, ErrExists, ErrInvalid, ErrReadOnly, ErrFenced, ErrBusy, ErrIndeterminate,
		ErrUnreachable, ErrAbsent, ErrCorrupt, ErrNoSpace, ErrClosed, ErrPoisoned, ErrVersion, ErrNoMajority, ErrRemoved,
		ErrDenied,
	}
}

// HintError is an error with advice for the user. Error returns only the cause; whoever
// prints the error prints the hint on a separate line.
type HintError struct {
	Err  error
	Hint string // one sentence, an imperative, no full stop
}

// Error returns the cause's text.
func (e *HintError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *HintError) Unwrap() error { return e.Err }

// Hint returns err with the advice attached.
func Hint(err error, format string, args ...any) error {
	return &HintError{Err: err, Hint: fmt.Sprintf(format, args...)}
}
