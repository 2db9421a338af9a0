package backup

import (
	"cmp"
	"slices"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
)

// Which backup does a name mean? Taking the newest is wrong: it may be that of a rehearsal in another cluster, of a
// timeline that was abandoned when a host was put back from an archive, or of another volume that has had the name. And
// "newest" compares the clocks of different machines. So each timeline of each VM or volume with the name offers one
// candidate, and only descent decides between them:
//
//  1. If something in this cluster has the name now, its own backups are meant, or else those that it was restored from.
//     That does not hold if the line from which it has parted has gone on, since either could be the real one.
//  2. Within one cluster, a candidate gives way to its successor, and to what has had the name after it. But it stays
//     a candidate while another timeline of the same backups does, because either of the two could be the real one.
//  3. If several remain, the request is refused, and the user chooses.
//
// This file is pure.

// clockSlack is how far the times of a timeline may go back, as between two hosts, without casting doubt on them.
const clockSlack = time.Minute

// candidate is the backup of one timeline that fits a request.
type candidate struct {
	*archive.Manifest       // of a damaged one, it has only the backup and perhaps the label
	damage            error // nil if the manifest was read
	own               bool  // it is of the timeline of the living
	// tooNew says that its timeline begins after the wanted time. It is never chosen, but it can make others ambiguous.
	tooNew bool
	// misdated says that an earlier backup has a later time, so this one may be from after the wanted time.
	misdated bool
}

// living is the VM or the volume that has the wanted name in this cluster, or the cluster's settings.
type living struct {
	recorded
	cluster string
	volume  scstore.VolumeID // that has the name, or the first of a VM; zero for the settings
	descent descent
	// unfinished says that the restore of the settings has left something for a repetition.
	unfinished bool
}

// fitting returns the backup of a timeline for a time. If a clock has gone back, the last one before that follows it.
// The manifests have only their backups.
func fitting(line []archive.Backup, atMs int64) []candidate {
	fit := candidate{Manifest: &archive.Manifest{Backup: line[0]}, tooNew: true}
	var trusted []candidate
	latestMs := line[0].AtMs
	for _, b := range line {
		latestMs = max(latestMs, b.AtMs)
		if b.AtMs > atMs {
			continue
		}
		fit = candidate{Manifest: &archive.Manifest{Backup: b}}
		fit.misdated = atMs != anyTime && (latestMs > atMs || latestMs-b.AtMs > clockSlack.Milliseconds())
		if !fit.misdated {
			trusted = []candidate{fit}
		}
	}
	if fit.misdated {
		return append([]candidate{fit}, trusted...)
	}
	return []candidate{fit}
}

func those[T any](list []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(each T) bool { return !keep(each) })
}

// meant returns the candidates that a request may mean. It is clear if that is one, and not a misdated one. l may be nil.
func meant(list []candidate, l *living, of api.Subject) []candidate {
	if l != nil {
		list = l.narrow(list)
	}
	fits := those(list, func(c candidate) bool { return !c.tooNew })
	remaining := those(fits, func(c candidate) bool {
		return !slices.ContainsFunc(fits, func(other candidate) bool { return other.displaces(c, of) })
	})
	return those(list, func(c candidate) bool {
		if c.tooNew {
			return slices.ContainsFunc(fits, func(fit candidate) bool { return fit.Cluster != c.Cluster || fit.sharesShelf(c) })
		}
		return slices.ContainsFunc(remaining, func(other candidate) bool {
			return other.Backup == c.Backup || other.sharesShelf(c) && !other.displaces(c, of)
		})
	})
}

// narrow is the first rule.
func (l *living) narrow(list []candidate) []candidate {
	some := func(is func(candidate) bool) bool {
		return slices.ContainsFunc(list, func(c candidate) bool { return !c.tooNew && is(c) })
	}
	switch {
	case l.unfinished && some(l.cameFrom):
		return those(list, l.cameFrom)
	case some(func(c candidate) bool { return c.own }):
		return those(list, func(c candidate) bool { return !c.tooNew && (c.own || l.isRival(c)) })
	case some(l.isIn):
		return those(list, func(c candidate) bool { return l.isIn(c) || l.isRival(c) })
	case some(l.cameFrom):
		return those(list, l.cameFrom)
	}
	return list
}

// isIn reports whether a candidate is a backup of the same volume, even if the log has no record of it.
func (l *living) isIn(c candidate) bool { return c.Cluster == l.cluster && c.Disk(l.volume) != nil }

// cameFrom reports whether a candidate is a backup of what the living was restored from, at any target.
func (l *living) cameFrom(c candidate) bool {
	d := &l.descent
	return d.Cluster != "" && c.Cluster == d.Cluster && (l.volume.IsZero() || c.Backup.Series == d.Backup.Series || c.Disk(d.Disk) != nil)
}

// isNamesake reports whether a candidate has nothing but the name in common with the living.
func (l *living) isNamesake(c candidate) bool {
	return !l.volume.IsZero() && !c.own && !l.isIn(c) && !l.cameFrom(c)
}

// isRival reports whether a candidate may be meant although the living has backups of its own.
func (l *living) isRival(c candidate) bool {
	origin := l.descent.Backup
	switch {
	case c.Cluster == l.cluster: // this host may have been put back in order to restore it
		return len(l.Anchors) > 0 && !l.owns(c.Backup) && c.Follows(l.newest().Backup)
	case l.cameFrom(c): // the living may be a rehearsal
		return c.Backup != origin && (c.Backup.Series == origin.Series || c.Backup.AtMs > origin.AtMs)
	}
	return l.volume.IsZero() && l.descent.Cluster == "" // every new cluster has settings, so they prove nothing
}

func (c candidate) sharesShelf(other candidate) bool { return c.Backup.SharesShelf(other.Backup) }

// displaces is the second rule. A successor was restored from the other candidate, or is the same volume after it has joined
// or left a VM or a project. A VM always goes before its own disk of the same name, unless only volumes are wanted.
func (c candidate) displaces(other candidate, of api.Subject) bool {
	switch {
	case c.Cluster != other.Cluster || c.damage != nil || other.damage != nil:
		return false
	case c.Lineage != nil && c.Lineage.Origin.Backup == other.Backup:
		return true
	case c.Label == other.Label:
		return c.Backup.Series != other.Backup.Series && c.hasHadNameAfter(other)
	}
	i := slices.IndexFunc(c.Disks, func(d archive.Disk) bool { return other.Disk(d.ID) != nil })
	sameSeries := c.Backup.Series == other.Backup.Series
	switch {
	case i < 0, sameSeries && !c.Follows(other.Backup) && !other.Follows(c.Backup):
		return false
	case c.Name == other.Name && c.Kind != other.Kind && of != api.SubjectVolume:
		return c.Kind == archive.KindVM
	case sameSeries:
		return c.Follows(other.Backup)
	}
	return c.Backup.AtMs > other.Backup.AtMs && c.Disks[i].Position.Compare(other.Disk(c.Disks[i].ID).Position) >= 0
}

// hasHadNameAfter reports whether a candidate was made after another with the same label, and so stands for the later holder
// of the name. The clocks and the log have to agree on that. Releases before 0.6 have recorded only the time.
func (c candidate) hasHadNameAfter(other candidate) bool {
	index := func(of candidate) uint64 { return cmp.Or(of.Lineage, &archive.Lineage{}).LogIndex }
	logAgrees := index(c) > index(other) || index(c) == 0 && index(other) == 0
	return logAgrees && c.Backup.AtMs > other.Backup.AtMs && !c.misdated && !other.misdated
}
