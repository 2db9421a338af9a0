package volumes

import (
	"slices"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Past has the queries about restore points, memos and the trash.
type Past struct{ s *State }

// PastOf returns those of a state.
func PastOf(s *State) Past { return Past{s} }

func (q Past) of(id scstore.VolumeID) *past {
	if v := q.s.records[id]; v != nil {
		return &v.past
	}
	return &past{}
}

// Volumes returns the records that have restore points or memos, or are in the trash, by id.
func (q Past) Volumes() []scstore.VolumeID {
	return subject.SortedBy(q.s.withPast, subject.CompareBytes[scstore.VolumeID])
}

// Has reports whether a record is among Volumes.
func (q Past) Has(id scstore.VolumeID) bool { return !q.of(id).empty() }

// Points returns the restore points of a volume in the order in which they were made, without that of a drill.
func (q Past) Points(id scstore.VolumeID) []RestorePoint {
	return slices.DeleteFunc(slices.Clone(q.of(id).points), func(p RestorePoint) bool { return p.Kind == PointDrill })
}

// Newest returns the last of Points; zero if there is none.
func (q Past) Newest(id scstore.VolumeID) RestorePoint { return q.of(id).newest() }

// Point returns the restore point of a volume with a time.
func (q Past) Point(id scstore.VolumeID, atMs int64) (RestorePoint, bool) {
	if p := q.of(id).at(atMs); p != nil {
		return *p, true
	}
	return RestorePoint{}, false
}

// DrillPoint returns the restore point that a drill has made of a volume.
func (q Past) DrillPoint(id scstore.VolumeID) (RestorePoint, bool) {
	points := q.of(id).points
	if i := slices.IndexFunc(points, func(p RestorePoint) bool { return p.Kind == PointDrill }); i >= 0 {
		return points[i], true
	}
	return RestorePoint{}, false
}

// CutAtMs returns when restore points of a volume last went for lack of space; 0 if none has.
func (q Past) CutAtMs(id scstore.VolumeID) int64 { return q.of(id).cutAtMs }

// Memo returns a memo of a volume; empty if it has none.
func (q Past) Memo(id scstore.VolumeID, kind MemoKind) string { return q.of(id).memos[kind] }

// Removal returns the mark of a record in the trash.
func (q Past) Removal(id scstore.VolumeID) (r Removal, inTrash bool) {
	r = q.of(id).removal
	return r, r.AtMs != 0
}

// Expendable reports whether a record is in the trash, and neither a policy nor another volume needs it.
func (q Past) Expendable(id scstore.VolumeID) bool {
	v := q.s.records[id]
	return v != nil && v.inTrash() && !q.s.promisedInTrash(v)
}

// HasClones reports whether Purge would be refused because of the volumes that are based on a record.
func (q Past) HasClones(id scstore.VolumeID) bool {
	v := q.s.records[id]
	return v != nil && q.s.hasClones(v)
}

// Backups returns the marks of a volume's backups, by target. Their lists must not be changed.
func (q Past) Backups(id scstore.VolumeID) []BackupMark { return slices.Clone(q.of(id).backups) }

// Backup returns one of Backups; zero if there is none for the target.
func (q Past) Backup(id scstore.VolumeID, target string) BackupMark {
	if m, _ := subject.Find(q.of(id).backups, target, compareBackupMark); m != nil {
		return *m
	}
	return BackupMark{}
}

// Restoring reports whether some blocks of a volume are still only in a backup.
func (q Past) Restoring(id scstore.VolumeID) bool { return q.Memo(id, MemoRestore) != "" }
