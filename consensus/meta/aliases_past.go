package meta

import (
	"scstore/consensus/meta/settings"
	"scstore/consensus/meta/volumes"
)

// Restore points, backups and the trash; see package volumes.
//
//nolint:revive // documented there
type (
	AddDrillPoint  = volumes.AddDrillPoint
	AddPoint       = volumes.AddPoint
	BackupMark     = volumes.BackupMark
	BeginRestore   = volumes.BeginRestore
	DropBackupMark = volumes.DropBackupMark
	DropPoints     = volumes.DropPoints
	MemoKind       = volumes.MemoKind
	PointKind      = volumes.PointKind
	PointPart      = volumes.PointPart
	Purge          = volumes.Purge
	PutInTrash     = volumes.PutInTrash
	Removal        = volumes.Removal
	RestorePoint   = volumes.RestorePoint
	SetBackupMark  = volumes.SetBackupMark
	SetMemo        = volumes.SetMemo
	TakeFromTrash  = volumes.TakeFromTrash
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

// The constants of backups.
const (
	MaxBackupMarks     = volumes.MaxBackupMarks
	MaxBackupPositions = volumes.MaxBackupPositions
	MaxProblemBytes    = volumes.MaxProblemBytes
	MemoBackupDrill    = volumes.MemoBackupDrill
	MemoRestore        = volumes.MemoRestore
	RootBackup         = volumes.RootBackup
	TagBackup          = settings.TagBackup
)

// Restored is that of package volumes.
var Restored = volumes.Restored
