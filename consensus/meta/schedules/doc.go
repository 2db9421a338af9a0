// Package schedules is the subject of the replicated state that has what people have told the scheduler, and
// what it has decided. Only the namespace group has it, from meta.LevelSchedule on. Package vmm/schedule gives
// the records their meaning.
//
// Operations replace the lists in a record and never change them. So callers may keep the records that
// queries return, and must not change their lists.
//
// Invariants:
//
//	I1 at most one decision is open
//	I2 a VM that loses its name leaves no policy, rule or rest behind
package schedules
