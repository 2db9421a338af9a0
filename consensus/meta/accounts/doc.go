// Package accounts is the subject of the replicated state that has users, their tokens, and projects. Only
// the namespace group has it, from meta.LevelAccounts on. Its formats are in wire.go.
//
// Operations replace the lists in a record and never change them. So callers may keep the records that
// queries return, and must not change their lists.
//
// Invariants:
//
//	I1 a role is in the cluster or in a project that exists, and a user has at most one in each
//	I2 a digest belongs to one token
//	I3 a network belongs to at most one project
package accounts
