package meta

import (
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/members"
)

// LevelAuthority is that of package subject.
const LevelAuthority = subject.LevelAuthority

// These are the record and the operations of package members that LevelAuthority adds.
//
//nolint:revive // They are documented there.
type (
	Authority        = members.Authority
	ReplaceAuthority = members.ReplaceAuthority
	SettleAuthority  = members.SettleAuthority
)
