package volumes

import (
	"scstore"
)

// For tests that need a whole host, and therefore are in another package.

const OrphanGrace, OwnGrace = orphanGrace, ownGrace

type Ages = ages

var (
	NewID          = newID
	RemoveNameless = (*Cleaner).removeNameless
	RemoveOwn      = (*Cleaner).removeOwn
)

func (c *Cleaner) Makes(id scstore.VolumeID) (ended func()) { return c.making.makes(id) }
