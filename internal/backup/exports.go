package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
)

// exports has the open volumes of one attempt.
type exports struct {
	*state
	subject *subject
	disks   []archive.Disk
	opened  []*Export // one for each of disks, and then bases
}

func (e *exports) export(id scstore.VolumeID, at scstore.Position) (*Export, error) {
	x, err := e.Disks.Export(id, at)
	if err == nil {
		e.opened = append(e.opened, x)
	}
	return x, err
}

func (e *exports) open(disks []archive.Disk, at positions) error {
	for _, d := range disks {
		x, err := e.export(d.ID, at[d.ID])
		if err != nil {
			return err
		}
		length, isFile, err := x.FileLength()
		if err != nil {
			return err
		}
		if d.SizeBytes = max(d.SizeBytes, x.SizeBytes); isFile {
			d.LengthBytes = length
		} else {
			d.LengthBytes = d.SizeBytes
		}
		d.Position = x.At
		e.disks = append(e.disks, d)
	}
	return nil
}

// close may be called again.
func (e *exports) close() {
	for _, x := range e.opened {
		x.Close()
	}
	e.opened = nil
}

// since returns the disks with their changes since some positions. A disk without one comes whole, with its bases.
func (e *exports) since(ctx context.Context, from positions) (list []archive.Input, err error) {
	for i, d := range e.disks {
		x := e.opened[i]
		in := archive.Input{Disk: d, Source: x, Boot: x.Boot}
		if at, has := from[d.ID]; has {
			in.Continues = true
			in.Source, err = x.Since(ctx, at)
		} else {
			in.Bases, err = e.basesOf(x)
		}
		if err != nil {
			return nil, err
		}
		if len(in.Bases) > archive.MaxBases { // it shares nothing then, like a flattened clone
			in.Source, in.Bases = x.Whole, nil
		}
		list = append(list, in)
	}
	return list, nil
}

// mayArrive reports whether hosts that answer have all of some positions.
func (e *exports) mayArrive(at positions) (yes bool) {
	silent := e.Hosts.Silent()
	e.view(e.subject.Group, func(s *meta.State) {
		yes = !slices.ContainsFunc(e.subject.IDs, func(id scstore.VolumeID) bool {
			position, has := at[id]
			return has && !slices.ContainsFunc(s.CompleteHolders(id, position), func(h meta.HostID) bool { return !silent[h] })
		})
	})
	return yes
}

// basesOf opens the chain beneath a volume, the lowest first. It stops when there are more than a manifest can have.
func (e *exports) basesOf(clone *Export) (list []archive.BaseInput, err error) {
	for !clone.Base.IsZero() && len(list) <= archive.MaxBases {
		base, err := e.export(clone.Base, clone.BaseAt)
		if err != nil {
			return nil, err
		}
		identity := fmt.Sprint(base.ID, " ", base.At, " ", e.birthOf(base, clone.ID), " ", base.Base, " ", base.BaseAt)
		list, clone = slices.Insert(list, 0, archive.BaseInput{Identity: identity, SizeBytes: base.SizeBytes, Source: base}), base
	}
	return list, nil
}

// birthOf returns what tells a position of a base from the same position in a twin of this cluster, which has other content
// if it was sealed after the two have parted. That is the time of its snapshot, or without one the id of the clone.
func (e *exports) birthOf(base *Export, clone scstore.VolumeID) (text string) {
	e.view(e.subject.Group, func(s *meta.State) {
		snapshots := s.Snapshots(base.ID)
		if r, _ := s.Get(base.ID); r.Kind == meta.KindImage {
			text = "image"
		} else if i := slices.IndexFunc(snapshots, func(snap meta.Snap) bool { return snap.Position == base.At }); i >= 0 {
			text = fmt.Sprint(snapshots[i].CreatedAtMs)
		}
	})
	return cmp.Or(text, clone.String())
}
