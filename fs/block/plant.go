package block

import "scstore/internal/base/invariant"

// planted is a deliberate bug, with which a test shows that the crash model detects it.
// Only tests of this package can set one, and only the build tag plants makes it effective.
type planted int

const (
	plantNothing planted = iota
	// plantIgnoreIncarnation follows any header with the next seq, whichever incarnation
	// wrote it and whatever precedes it.
	plantIgnoreIncarnation
	// plantTrustTail assumes that the unsynced end of the log is whole.
	plantTrustTail
	// plantAdvanceUnsynced makes Advance return before the marked content is durable.
	plantAdvanceUnsynced
	// plantBlindFill fills without checking what was written since.
	plantBlindFill
	// plantForgetRollback makes replay skip rollbacks.
	plantForgetRollback
)

// planted reports whether a bug was planted.
func (s *Store) planted(p planted) bool { return invariant.Plants && s.opts.plant == p }
