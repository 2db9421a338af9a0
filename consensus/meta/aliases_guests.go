package meta

import "scstore/consensus/meta/settings"

// The settings that say how VMs and the guests of other platforms use their disks; see package settings.
const (
	TagApart        = settings.TagApart
	TagBypass       = settings.TagBypass
	TagForeignPorts = settings.TagForeignPorts
	TagSavedMemory  = settings.TagSavedMemory
)
