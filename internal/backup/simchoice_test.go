package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
)

func (c *simCluster) id() string { return c.process.Follower.clusterID() }

// isOf reports whether a request for a cluster includes a backup. The empty id includes all.
func (s *stored) isOf(cluster string) bool { return strings.HasPrefix(s.cluster.id(), cluster) }

// isDue reports whether a restore has to find a backup: it was called done, and its deletion has not begun.
func (s *stored) isDue() bool { return s.done && !s.ordered && !s.expiring }

// succeeds reports whether a backup is another one, a later one of its timeline, or one of a volume that the same cluster has
// restored from such a backup.
func (s *stored) succeeds(other *stored) bool {
	return s == other || slices.Contains(s.earlier, other.Object()) || s.origin != nil && s.origin.isOf(s.cluster.id()) && s.origin.succeeds(other)
}

// named returns the backups at the target that have the name and the cluster of a request.
func (m *model) named(req api.RestoreBackup) []*stored {
	return those(m.all, func(s *stored) bool { return s.name == req.Name && s.isOf(req.Cluster) && m.exists(s) })
}

// checkChoice fails unless the chosen backup succeeds all others that the request could mean. A live volume of the name
// narrows those down to its own, or else to those from which it comes. live may be nil.
func (m *model) checkChoice(req api.RestoreBackup, live *disk, chosen *stored) {
	if chosen.name != req.Name || !chosen.isOf(req.Cluster) || req.ID != "" && req.ID != chosen.ShortID() {
		m.fail("the restore %+v gives backup %v", req, chosen)
	}
	if req.ID != "" {
		return
	}
	others := those(m.named(req), (*stored).isDue)
	if at, err := time.Parse(time.RFC3339, req.At); err == nil {
		later := func(s *stored) bool { return s.AtMs > at.UnixMilli() }
		if later(chosen) || slices.ContainsFunc(others, func(s *stored) bool { return later(s) && s.Series == chosen.Series && chosen.succeeds(s) }) {
			m.fail("a restore at %s gives backup %v, which has later writes", req.At, chosen)
		}
		others = slices.DeleteFunc(others, later)
	}
	for _, preferred := range []func(*stored) bool{
		func(s *stored) bool { return slices.Contains(live.line, s.Object()) },
		func(s *stored) bool { return s.volume == live.id },
		func(s *stored) bool { return live.origin != nil && s.volume == live.origin.volume },
	} {
		if live != nil && preferred(chosen) {
			others = those(others, preferred)
			break
		}
	}
	others = slices.DeleteFunc(others, func(s *stored) bool { return m.hadNameBefore(s, chosen) })
	if passed := slices.DeleteFunc(others, chosen.succeeds); len(passed) > 0 {
		m.fail("a restore of %s gives backup %v, although it could mean %v", req.Name, chosen, passed)
	}
}

// hadNameBefore reports whether a backup is of an earlier holder of another one's name. Within one run of a cluster that is the true
// order, whatever its clock says. Between a cluster and its copy there are only the dates.
func (m *model) hadNameBefore(s, other *stored) bool {
	switch {
	case s.Series == other.Series || !s.isOf(other.cluster.id()):
		return false
	case s.cluster == other.cluster:
		return slices.Index(m.all, s) < slices.Index(m.all, other)
	}
	return s.AtMs < other.AtMs
}

// checkRefusal fails if a target that works has given no reason to refuse a restore.
func (m *model) checkRefusal(c *simCluster, req api.RestoreBackup, live *disk, err error) {
	if wanted := m.withID(req.ID); req.ID != "" && wanted.isDue() && !wanted.spoiled {
		m.fail("backup %v cannot be restored although nothing is wrong: %v", wanted, err)
	}
	list := those(m.all, func(s *stored) bool { return s.name == req.Name })
	if len(list) == 0 || req.At != "" || !errors.Is(err, scstore.ErrInvalid) {
		return
	}
	seemsLost := func(s *stored) bool { return s.halfRemoved || s.struckBy != nil && s.struckBy != c }
	if slices.ContainsFunc(m.all, func(s *stored) bool { return seemsLost(s) && strings.Contains(err.Error(), s.ShortID()) }) {
		return // it counts as damaged, and without its manifest nobody can tell whether it had a disk of this name
	}
	if slices.ContainsFunc(list, func(s *stored) bool { return s.cameBack && strings.Contains(err.Error(), s.ShortID()) }) {
		return // Its cluster had deleted it and forgotten its session, so later backups do not say that they follow it.
	}
	last := list[len(list)-1]
	renamed := func(s *stored) bool { return s.volume == live.id && s.name != req.Name }
	if live != nil && live.id != last.volume && slices.ContainsFunc(m.all, renamed) {
		return // the name may mean the volume that has it now, whose backups have its former name
	}
	putBack := live != nil && live.id == last.volume && !slices.Contains(live.line, last.Object())
	if !putBack && m.exists(last) && !slices.ContainsFunc(list, func(s *stored) bool { return s.Series != last.Series || !last.succeeds(s) }) {
		m.fail("the backups of %s have one timeline, and are called ambiguous: %v", req.Name, err)
	}
}

func (s *simulation) drawRestore(c *simCluster, name string) api.RestoreBackup {
	req := api.RestoreBackup{Name: name, Target: simTarget, As: pick(s, name, pick(s, simNames...))}
	if _, d := c.named(req.As); d != nil {
		req.As = fmt.Sprint("r", len(s.steps))
	}
	if len(s.all) == 0 {
		return req
	}
	switch some := pick(s, s.all...); s.random.IntN(6) {
	case 0:
		req.Name, req.ID = some.name, some.ShortID()
	case 1:
		req.Name, req.At = some.name, timeOf(some.AtMs+pick[int64](s, 0, 5000, -5000)).Format(time.RFC3339Nano)
	case 2:
		req.Name, req.Cluster = some.name, api.ShortClusterID(some.cluster.id())
	}
	return req
}

func (s *simulation) restore(c *simCluster, name string) {
	req := s.drawRestore(c, name)
	_, live := c.named(req.Name)
	out, err := c.process.RestoreBackup(s.t.Context(), req)
	s.say("%s restores %+v: %s %q, %v", c.name, req, out.Backup.ID, out.Warnings, err)
	if err != nil {
		if s.count("refused restores", 1); strings.Contains(err.Error(), "candidates") {
			s.count("ambiguous restores", 1)
		}
		if s.calm {
			s.checkRefusal(c, req, live, err)
		}
		return
	}
	chosen := s.withID(out.Backup.ID)
	s.checkChoice(req, live, chosen)
	_, d := c.named(req.As)
	d.origin, d.restoring.from = chosen, chosen
	d.restoring.unheld = slices.ContainsFunc(out.Warnings, func(w string) bool { return strings.Contains(w, "cannot be written") })
}
