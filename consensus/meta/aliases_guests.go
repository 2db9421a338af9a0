package meta

import (
	"scstore/consensus/meta/internal/subject"
	"scstore/consensus/meta/settings"
	"scstore/consensus/meta/volumes"
)

// The settings that say how VMs and the guests of other platforms use their disks; see package settings.
const (
	TagApart        = settings.TagApart
	TagBypass       = settings.TagBypass
	TagForeignPorts = settings.TagForeignPorts
	TagSavedMemory  = settings.TagSavedMemory
)

// LevelTies is that of package subject.
const LevelTies = subject.LevelTies

// Tie is that of package volumes.
type Tie = volumes.Tie

// MaxSettingBytes is the size of the longest value of a setting.
const MaxSettingBytes = settings.MaxValueBytes

// The settings that keep a protection through a change; see package settings.
const (
	TagReplacement   = settings.TagReplacement
	TagFormerHistory = settings.TagFormerHistory
	TagFormerBackups = settings.TagFormerBackups
)
