package meta

import (
	"scstore/consensus/meta/settings"
	"scstore/consensus/meta/volumes"
)

// Restore points and the trash; see package volumes.
//
//nolint:revive // documented there
type (
	AddDrillPoint = volumes.AddDrillPoint
	AddPoint      = volumes.AddPoint
	DropPoints    = volumes.DropPoints
	MemoKind      = volumes.MemoKind
	PointKind     = volumes.PointKind
	PointPart     = volumes.PointPart
	Purge         = volumes.Purge
	PutInTrash    = volumes.PutInTrash
	Removal       = volumes.Removal
	RestorePoint  = volumes.RestorePoint
	SetMemo       = volumes.SetMemo
	TakeFromTrash = volumes.TakeFromTrash
)

// Their constants.
const (
	MaxMemoBytes     = volumes.MaxMemoBytes
	MaxPastBytes     = volumes.MaxPastBytes
	MaxRestorePoints = volumes.MaxRestorePoints
	MemoDrill        = volumes.MemoDrill
	MemoLock         = volumes.MemoLock
	MemoRemovedVM    = volumes.MemoRemovedVM
	MemoRollback     = volumes.MemoRollback
	PointDrill       = volumes.PointDrill
	PointTimed       = volumes.PointTimed
	PointUndo        = volumes.PointUndo
	RootMilestone    = volumes.RootMilestone
	RootPoint        = volumes.RootPoint
	TagHistory       = settings.TagHistory
)
