package meta

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/volumes"
)

// LevelStreams is that of package subject.
const LevelStreams = subject.LevelStreams

// These are the operations of package volumes that LevelStreams adds.
//
//nolint:revive // They are documented there.
type (
	JoinMember = volumes.JoinMember
	Adopt      = volumes.Adopt
)

// LevelHosts is that of package subject.
const LevelHosts = subject.LevelHosts

// PlaceOnHosts is that of package volumes.
type PlaceOnHosts = volumes.PlaceOnHosts

// AdoptedPosition is that of package volumes.
func AdoptedPosition(f scstore.Fence, parent scstore.Position) scstore.Position {
	return volumes.AdoptedPosition(f, parent)
}
