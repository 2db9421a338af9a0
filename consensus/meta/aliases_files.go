package meta

import (
	"scstore"
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/volumes"
)

// LevelFirstBytes is that of package subject.
const LevelFirstBytes = subject.LevelFirstBytes

// EraFences is that of package volumes.
const EraFences = volumes.EraFences

// KeepFirstBytes is that of package volumes.
type KeepFirstBytes = volumes.KeepFirstBytes

// FirstBytesPosition is that of package volumes.
func FirstBytesPosition() scstore.Position { return volumes.FirstBytesPosition() }
