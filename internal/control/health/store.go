package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
	"scstore/internal/control/problem"
)

// Limits for warnings of little space.
const (
	lowSpaceBytes   = 2 << 30 // free on the file system, or
	lowSpaceShare   = 20      // percent of a small one
	lowSpacePercent = 5
	recountPercent  = 12 // of the disk; above the share at which docs/alerts.yml warns
	// leastBytes is a little more than the store's reserve, so that the smallest disk warns before writes fail.
	leastBytes = block.MinReserveBytes + 32<<20
	// tightBytes is the free space below which the cluster's log refuses to create. That log cannot use reclaimable space.
	tightBytes = 96 << 20
)

// Store examines the log of a host's volumes. The host need not run.
type Store struct {
	Blocks          *block.Store
	Here            meta.DiskID
	Dir             string
	Segments, Index string                             // names of folders in Dir
	Saved           func() map[scstore.VolumeID]string // names of volumes that may have no record; may be nil
	Kind            func(meta.Kind) api.Kind
}

// Names returns names by id: the given ones, or else the saved ones.
func (s Store) Names(all []Volume) map[scstore.VolumeID]string {
	names := map[scstore.VolumeID]string{}
	if s.Saved != nil {
		names = s.Saved()
	}
	for _, v := range all {
		names[v.ID] = v.Name
	}
	return names
}

// Examine verifies all stored blocks and checks the names. It asks for the volumes when it has read
// the blocks. progress is in bytes.
func (s Store) Examine(ctx context.Context, volumes func() ([]Volume, error), progress func(done, total int64)) (api.Report, error) {
	verified, err := s.Blocks.Verify(ctx, progress)
	if err != nil {
		return api.Report{}, fmt.Errorf("examine the store: %w", err)
	}
	all, err := volumes()
	if err != nil {
		return api.Report{}, fmt.Errorf("examine the store: %w", err)
	}
	report := api.Report{VerifiedBytes: int64(verified.Blocks) * scstore.BlockSize, Findings: append(s.checkNames(all), s.checkDamage(all)...)}
	if bad := s.Blocks.Recovery().IndexDamage; bad != nil {
		report.Findings = append(report.Findings, api.Finding{
			Severity: api.SeverityInfo, Subject: s.Index, Path: filepath.Join(s.Dir, s.Index),
			Message: "the index was damaged, and was rebuilt from the segments without loss: " + bad.Error(),
		})
	}
	s.recount(ctx)
	report.Findings = append(report.Findings, CheckFileSystem(s.Dir)...)
	return report, nil
}

// Problems returns those of the disk of a host.
func (s Store) Problems(host string) []problem.Problem {
	st := s.Blocks.Stats()
	list := lowSpace(host, s.Dir, int64(st.FreeBytes), st.ReusableBytes, int64(st.TotalBytes))
	for i := range list {
		list[i].Mild = !st.Full // until then, little space has broken no promise
	}
	list = append(list, lowInodes(host, s.Dir)...)
	if st.Poisoned != nil {
		list = append(list, problem.DiskFailed.OfHost(host, s.Segments, problem.Values{"error": st.Poisoned.Error()}))
	}
	return list
}

// recount makes the store's figure of reclaimable space exact if the disk looks fuller than any warning or alert
// allows, and reports whether it did. The store's own estimate lags behind overwrites and removals.
func (s Store) recount(ctx context.Context) bool {
	st := s.Blocks.Stats()
	if int64(st.FreeBytes)+st.ReusableBytes >= max(lowSpaceBytes, int64(st.TotalBytes)/100*recountPercent) {
		return false
	}
	_ = s.Blocks.Recount(ctx) // the estimate stays, which warns too early rather than too late
	return true
}

// lowSpace warns before the disk is full. Reclaimable space counts as free, because guests get it.
func lowSpace(host, dir string, free, reclaimable, total int64) []problem.Problem {
	hint := "guest writes fail when the disk is full: check the usage with scstore df, then remove volumes or snapshots, or enlarge the file system"
	switch enough := max(min(lowSpaceBytes, total/100*lowSpaceShare), total/100*lowSpacePercent); {
	case free+reclaimable < max(enough, leastBytes):
		free += reclaimable
	case free < min(tightBytes, enough):
		hint = "run scstore gc, which returns reclaimable space to the file system; until then, commands that create volumes or snapshots fail"
	default:
		return nil
	}
	values := problem.Values{"free": wholeMiB(free), "total": wholeMiB(total), "remedy": hint}
	return []problem.Problem{problem.LittleSpace.OfHost(host, dir, values)}
}

// checkNames finds records without data, and the reverse.
func (s Store) checkNames(all []Volume) (findings []api.Finding) {
	tables := map[scstore.VolumeID]int64{}
	for _, t := range s.Blocks.Tables() {
		tables[t.ID] = t.SizeBytes
	}
	for _, v := range all {
		size, ok := tables[v.ID]
		switch {
		case !ok && v.Holder != s.Here: // its data are on another host
		case !ok:
			findings = append(findings, api.Finding{
				Severity: api.SeverityError, Subject: v.Name, Message: fmt.Sprintf("the data of this %s are not in the log", s.Kind(v.Kind)),
				Hint: "restore the data directory from a backup, or remove the volume or image",
			})
		case size != v.SizeBytes:
			findings = append(findings, api.Finding{
				Severity: api.SeverityError, Subject: v.Name, Message: fmt.Sprintf("the log has %d bytes, the record %d", size, v.SizeBytes),
				Hint: "restore the data directory from a backup",
			})
		}
	}
	return findings
}

// checkDamage turns damage into findings, one for each volume.
func (s Store) checkDamage(all []Volume) (findings []api.Finding) {
	names, damaged := s.Names(all), map[scstore.VolumeID]bool{}
	for _, d := range s.Blocks.Damage() {
		if !d.Volume.IsZero() && !d.Healed {
			damaged[d.Volume] = true
			continue
		}
		severity, hint := api.SeverityError, "restore the affected data from a backup"
		if d.Healed {
			severity, hint = api.SeverityInfo, ""
		}
		path := filepath.Join(s.Dir, s.Segments, block.SegmentName(d.Segment))
		findings = append(findings, api.Finding{
			Severity: severity, Subject: fmt.Sprintf("segment %016x", d.Segment), Path: path,
			Message: fmt.Sprintf("%s at slot %d failed to verify%s", d.Kind, d.Slot, healed(d.Healed)), Hint: hint,
		})
	}
	for _, id := range slices.SortedFunc(maps.Keys(damaged), func(a, b scstore.VolumeID) int { return cmp.Compare(a.String(), b.String()) }) {
		v := Volume{ID: id, Name: names[id]}
		if i := slices.IndexFunc(all, func(v Volume) bool { return v.ID == id }); i >= 0 {
			v = all[i]
		}
		findings = append(findings, unreadable(v, s.Blocks.Unreadable(id))...)
	}
	for _, t := range s.Blocks.Tables() {
		if t.Quarantined {
			findings = append(findings, api.Finding{
				Severity: api.SeverityError, Subject: cmp.Or(names[t.ID], t.ID.String()), Volume: names[t.ID], VolumeID: t.ID.String(),
				Ranges:  []api.Range{{LengthBytes: t.SizeBytes}},
				Message: "not served: a part of the log that may hold its writes is unreadable",
				Hint:    "restore the volume from a backup",
			})
		}
	}
	return findings
}

// unreadable returns a finding for a volume and for each of its snapshots, if these have damaged blocks.
func unreadable(v Volume, byMark map[scstore.Tag][]uint64) (findings []api.Finding) {
	name := cmp.Or(v.Name, v.ID.String())
	add := func(suffix string, blocks []uint64, hint string) {
		f := api.Finding{
			Severity: api.SeverityError, Subject: name + suffix, VolumeID: v.ID.String(), Ranges: rangesOf(blocks),
			Message: fmt.Sprintf("%s cannot be read", plural.Count(len(blocks), "block")), Hint: hint,
		}
		if v.Name != "" {
			f.Volume = f.Subject
		}
		if len(blocks) > 0 {
			findings = append(findings, f)
		}
	}
	hint := "write these ranges again, from a backup or another copy"
	if v.Kind == meta.KindImage {
		hint = "run scstore scrub to repair the image from another copy, or import it again"
	}
	add("", byMark[scstore.Tag{}], hint)
	for _, snap := range v.Snapshots {
		add("@"+snap.Name, byMark[scstore.PositionTag(scstore.TagSealed, snap.Position)],
			"run scstore scrub to repair the damage from another copy, or remove the snapshot: scstore volume rm "+shell.Operand(name+"@"+snap.Name))
	}
	if len(findings) == 0 && len(byMark) > 0 {
		findings = append(findings, api.Finding{
			Severity: api.SeverityWarning, Subject: name, Message: "an older state that is kept for the volume's copies has damaged blocks; the current content is intact", Hint: "run scstore scrub",
		})
	}
	return findings
}

// rangesOf joins blocks to ranges of bytes.
func rangesOf(blocks []uint64) (ranges []api.Range) {
	slices.Sort(blocks)
	for _, b := range slices.Compact(blocks) {
		off := int64(b) * scstore.BlockSize
		if n := len(ranges); n > 0 && ranges[n-1].OffsetBytes+ranges[n-1].LengthBytes == off {
			ranges[n-1].LengthBytes += scstore.BlockSize
			continue
		}
		if len(ranges) == api.MaxDamageListed {
			break
		}
		ranges = append(ranges, api.Range{OffsetBytes: off, LengthBytes: scstore.BlockSize})
	}
	return ranges
}

// healed describes damage without loss.
func healed(ok bool) string {
	if ok {
		return "; there was a second copy"
	}
	return ""
}

// Status describes the log.
func (s Store) Status() api.StoreStatus {
	st, rec := s.Blocks.Stats(), s.Blocks.Recovery()
	out := api.StoreStatus{
		DiskTotalBytes: int64(st.TotalBytes), DiskFreeBytes: int64(st.FreeBytes),
		LogBytes: st.LogBytes, LiveBytes: st.LiveBytes, ReusableBytes: st.ReusableBytes, Segments: st.Segments, Tables: st.Volumes,
	}
	for _, d := range s.Blocks.Damage() {
		if !d.Healed {
			out.DamagedBlocks++
		}
	}
	took := rec.Took.Round(time.Millisecond)
	switch {
	case rec.Clean:
		out.Recovery = fmt.Sprintf("after a clean stop, in %s", took)
	case rec.ReplayedRecords+rec.CutRecords > 0 || rec.LostRecords > 0:
		out.Recovery = fmt.Sprintf("after a crash: %s replayed, %d cut off unsynced, %d lost, in %s",
			plural.Count(rec.ReplayedRecords, "record"), rec.CutRecords, rec.LostRecords, took)
	default:
		out.Recovery = fmt.Sprintf("in %s", took)
	}
	if rec.IndexDamage != nil {
		out.Recovery += "; the index was damaged, and was rebuilt without loss"
	}
	return out
}
