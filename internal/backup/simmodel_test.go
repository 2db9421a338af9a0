package backup

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
)

var simKey = archive.Key{7}

// stored is what the model knows about a manifest that a simulated cluster has stored.
type stored struct {
	archive.Backup
	moment
	cluster *simCluster
	volume  scstore.VolumeID
	earlier []string // the manifests of its timeline
	origin  *stored
	spoiled bool // the simulation has damaged it
	done    bool // a command or the status has reported it
	ordered bool // somebody has asked to delete it
	// halfRemoved says that a removal has deleted its manifest and then failed, so the ledger may still have it.
	halfRemoved bool
	// struckBy is the cluster that has deleted it while the target was full. For the others, the ledger may still have it.
	struckBy *simCluster
	cameBack bool // it had been deleted, and the copy to which the target has moved still had it
	// expiring says that a pruner has written the checkpoint while a policy no longer needed the backup. The ledger may
	// then lack it although the target has not deleted its manifest.
	expiring bool
}

// pendingRestore is a volume that is being restored.
type pendingRestore struct {
	memo   string
	from   *stored
	unheld bool // the command has warned that others could delete the backup
}

// model says which backups must exist, and what they must contain. It watches the target, and never reads a ledger.
// The target calls it with its lock held, so steps that run beside each other take that lock as well.
type model struct {
	target   *hostileTarget
	fail     func(format string, args ...any)
	everyone []*simCluster // also those that are lost
	all      []*stored
	byName   map[string]*stored // by the name of the manifest
	sealing  map[*process]*disk // the volume of which each process makes a backup; nil for its settings
	junk     []string
	// ordering is the removal that is running, if any. It also covers backups that are stored meanwhile.
	ordering  *api.RemoveBackups
	continued int  // backups whose parent is an attempt that has stored no manifest
	dirty     bool // something was deleted since the last audit
}

func parseManifestName(name string) (b archive.Backup, ok bool) {
	rest, ok := strings.CutPrefix(name, "backups/")
	return b, ok && b.UnmarshalText([]byte(strings.Replace(rest, "/", "", 1))) == nil
}

// direct returns the archive as somebody sees it to whom the target tells the truth.
func (m *model) direct() *archive.Archive {
	return archive.Open(&client{hostileTarget: m.target}, simKey, archive.Options{})
}

// noteStored is hostileTarget.stored. It leaves out the manifests of images and settings.
func (m *model) noteStored(by *client, name string) {
	m.noteCheckpoint(by, name)
	b, isManifest := parseManifestName(name)
	d := m.sealing[by.process]
	if !isManifest || d == nil || m.byName[name] != nil || m.isImage(b.Series) {
		return
	}
	s := &stored{Backup: b, moment: d.moments[b.AtMs], cluster: by.process.cluster, volume: d.id, earlier: slices.Clone(d.line), origin: d.origin}
	if b.ParentSession != 0 && !slices.ContainsFunc(m.all, func(p *stored) bool { return p.ID == archive.ID{Session: b.ParentSession, Number: b.Number - 1} }) {
		m.continued++
	}
	m.all, m.byName[name], d.line = append(m.all, s), s, append(d.line, name)
	if m.ordering != nil {
		m.order(*m.ordering)
	}
}

// noteCheckpoint marks the backups that a pruner may have announced for deletion, if the object is a checkpoint.
func (m *model) noteCheckpoint(by *client, name string) {
	if by.process == nil || !strings.HasSuffix(name, "/checkpoint") {
		return
	}
	for _, s := range m.all {
		if strings.Contains(name, s.Series.String()) && m.mayExpire(by.process.cluster, s) {
			s.expiring = true
		}
	}
}

// isImage tells the series of an image from that of its clone.
func (m *model) isImage(series archive.SeriesID) bool {
	for _, in := range []objects{m.target.objects, m.target.standIn} {
		for name := range in {
			if strings.HasPrefix(name, "uses/"+series.String()) {
				return true
			}
		}
	}
	return false
}

func (m *model) exists(s *stored) bool { return m.target.has(s.Object()) }

// checkDeletion is hostileTarget.deleting.
func (m *model) checkDeletion(by *client, names []string) {
	m.dirty = m.dirty || len(names) > 0
	for _, name := range names {
		if s := m.byName[name]; s != nil && m.target.faults.full {
			s.struckBy = by.process.cluster
		}
		if s := m.byName[name]; s != nil && s.done && !s.ordered {
			s.ordered = slices.ContainsFunc(m.everyone, func(c *simCluster) bool { return m.mayExpire(c, s) })
			if !s.ordered {
				m.fail("%s deletes backup %s of %s, which is within its retention", by.process.name, s.ShortID(), s.name)
			}
		} else if _, looksReal := parseManifestName(name); slices.Contains(m.junk, name) && (!looksReal || m.ordering == nil) {
			m.fail("%s deletes %s, which it has not written", by.process.name, name)
		}
	}
}

// mayExpire reports whether a policy of a cluster may delete a backup. A later one of the same volume has to stand in for it,
// by being beyond the retention itself, or by being close. No step of the thinning is wider than a quarter of its age.
func (m *model) mayExpire(c *simCluster, s *stored) bool {
	for _, d := range c.disks {
		if c.leastKeep == 0 || !slices.Contains(d.line, s.Object()) {
			continue
		}
		now := int64(0)
		for _, name := range d.line {
			now = max(now, m.byName[name].ClockMs)
		}
		for _, name := range d.line {
			later := m.byName[name]
			if later != s && later.ClockMs >= s.ClockMs && (now-later.ClockMs >= c.leastKeep.Milliseconds() || later.ClockMs-s.ClockMs <= (now-s.ClockMs)/4) {
				return true
			}
		}
	}
	return false
}

// setSealing notes the volume of which a process makes a backup from now on, or that there is none.
func (m *model) setSealing(p *process, d *disk) {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	m.sealing[p] = d
}

// setOrdering notes the removal that runs from now on, or that there is none.
func (m *model) setOrdering(req *api.RemoveBackups) {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	m.ordering = req
	if req != nil {
		m.order(*req)
	}
}

// existing returns the backups whose manifests the target has.
func (m *model) existing() []*stored {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	return those(m.all, m.exists)
}

// noteFailedRemoval is given the backups that existed before it.
func (m *model) noteFailedRemoval(before []*stored) {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	for _, s := range before {
		s.halfRemoved = s.ordered && !m.exists(s) && !m.target.faults.full
	}
}

// order notes that a request asks to delete backups.
func (m *model) order(req api.RemoveBackups) {
	before, _ := time.Parse(time.RFC3339, req.Before)
	for _, s := range m.all {
		if s.name == req.Name && !req.DryRun && s.isOf(req.Cluster) && (req.All || req.ID == s.ShortID() || req.Before != "" && m.isOlder(s, before)) {
			s.ordered = true
		}
	}
}

// isOlder reports whether a backup is dated before a time, like all earlier ones of its name that the target has.
func (m *model) isOlder(s *stored, than time.Time) bool {
	return s.AtMs < than.UnixMilli() && !slices.ContainsFunc(s.earlier, func(name string) bool {
		earlier := m.byName[name]
		return earlier.SharesShelf(s.Backup) && earlier.done && !earlier.ordered && earlier.AtMs >= than.UnixMilli()
	})
}

func (m *model) withID(id string) *stored {
	for _, s := range m.all {
		if strings.HasPrefix(hex.EncodeToString(s.Sum[:]), id) {
			return s
		}
	}
	return nil
}

// reported notes that a backup was called done, and checks that the target has it.
func (m *model) reported(id string, want *content) {
	if s := m.markDone(id, want); s != nil {
		m.check(m.direct(), s)
	}
}

// markDone returns the backup if it is rightly called done, and was not called so before.
func (m *model) markDone(id string, want *content) *stored {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	s := m.withID(id)
	switch {
	case s == nil:
		m.fail("backup %s is reported as done, and has never reached the target", id)
	case want != nil && s.content != *want:
		m.fail("backup %s is reported as done, and lacks a write", id)
	case want != nil && s.spoiled:
		m.fail("backup %s is reported as done, and is known to be damaged", id)
	case !s.done:
		s.done = true
		return s
	}
	return nil
}

// isExcused reports whether a backup need not restore: the simulation has damaged it, or it was rightly deleted.
func (m *model) isExcused(s *stored) bool {
	m.target.mu.Lock()
	defer m.target.mu.Unlock()
	return s.spoiled || s.ordered && !m.exists(s)
}

// check restores a backup, unless it was rightly deleted.
func (m *model) check(a *archive.Archive, s *stored) {
	if m.isExcused(s) {
		return
	}
	got, err := readWhole(a, s.Backup)
	if err != nil || got != s.content {
		m.fail("backup %s of %s was done, and restores as %v instead of %v: %v", s.ShortID(), s.name, got, s.content, err)
	}
}

func readWhole(a *archive.Archive, b archive.Backup) (content, error) {
	ctx, to := context.Background(), newArrival()
	manifest, err := a.Manifest(ctx, b)
	if err != nil {
		return content{}, err
	}
	reader, err := a.OpenDisk(ctx, manifest, &manifest.Disks[0])
	if err == nil {
		err = reader.ReadAll(ctx, to, func(uint64, uint64) {})
	}
	return to.got, err
}

// audit checks every backup that was done, if anything has been deleted.
func (m *model) audit() {
	if !m.dirty {
		return
	}
	a := m.direct()
	for _, s := range m.all {
		if s.done {
			m.check(a, s)
		}
	}
	m.dirty = false
}

func (s *stored) String() string { return fmt.Sprintf("%s of %s", s.ShortID(), s.name) }
