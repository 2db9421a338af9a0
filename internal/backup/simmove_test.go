package backup

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"scstore/internal/api"
	"scstore/internal/backup/target"
)

// copyFrom adds the objects that another place had at some time, unless it has them already. They lose their locks.
func (os objects) copyFrom(h *hostileTarget, from objects, at time.Time) {
	for _, name := range slices.Sorted(maps.Keys(from)) {
		if versions := from.at(name, at); len(versions) > 0 && os.find(target.Object{Name: name}) == nil {
			v := &version{content: versions[len(versions)-1].content, stored: time.Now(), modified: time.Now().Add(h.clockAhead)}
			if h.puts++; h.versions {
				v.id = fmt.Sprint(h.puts)
			}
			os[name] = append(os[name], v)
		}
	}
}

// move follows the guide with a copy that was made some steps ago: all clusters get the new location, and verify. That has to
// name each backup that the copy lacks. Once those are copied too, all backups have to be sound and locked.
func (s *simulation) move() {
	h, copiedAt := s.target, pick(s, s.stepTimes[max(len(s.stepTimes)-8, 0):]...)
	wrongClock := slices.ContainsFunc(s.clusters, func(c *simCluster) bool { return c.clockAhead < 0 })
	if copiedAt.Before(s.settledAt) || s.lock > 0 && wrongClock { // the command would find that its locks have no effect
		return
	}
	due := those(s.existing(), func(b *stored) bool { return b.isDue() && !b.spoiled })
	original, deleted := h.objects, those(s.all, func(b *stored) bool { return !s.exists(b) })
	h.objects, h.former, h.url = objects{}, original, fmt.Sprint("s3://bucket", len(s.steps))
	h.objects.copyFrom(h, original, copiedAt)
	lacking := those(due, func(b *stored) bool { return !s.exists(b) })
	for _, b := range deleted {
		b.cameBack = b.cameBack || s.exists(b)
	}
	s.say("the target moves to a copy of %s, which lacks %v", copiedAt.Format("02 15:04:05.000"), lacking)
	s.count("moves", 1)
	s.count("backups that a copy lacks", len(lacking))
	s.archives = nil // they would write to the original
	for _, c := range s.clusters {
		if _, err := c.process.SetBackupTarget(s.t.Context(), simTarget, api.SetBackupTarget{URL: h.url}); err != nil {
			s.fail("%s cannot follow the target: %v", c.name, err)
		}
	}
	if out, _ := s.clusters[0].process.VerifyBackups(s.t.Context(), api.VerifyBackups{}, nil); out.DamagedBackups < len(lacking) {
		s.fail("the copy lacks %v, and a verification says %+v", lacking, out)
	}
	h.objects.copyFrom(h, original, time.Now())
	s.settledAt, s.dirty = time.Now(), true
	for _, c := range s.clusters {
		out, err := c.process.VerifyBackups(s.t.Context(), api.VerifyBackups{}, nil)
		s.say("%s verifies the completed copy: %+v, %v", c.name, out, err)
		s.checkLocks(c, due)
	}
}

// checkLocks fails unless an attacker who deletes all that he can leaves a cluster's recent backups whole.
func (s *simulation) checkLocks(c *simCluster, backups []*stored) {
	locked := newHostileTarget(0, true)
	for name := range s.target.objects {
		v := s.target.objects.find(target.Object{Name: name})
		if v != nil && (v.locked.After(c.now()) || strings.HasPrefix(name, "format/")) {
			locked.objects[name] = []*version{v}
		}
	}
	for _, b := range backups {
		if age := c.now().Sub(timeOf(b.AtMs)); s.lock == 0 || !b.isOf(c.id()) || b.cluster != c || age < 0 || age > s.lock/2 {
			continue
		}
		s.count("backups that were locked again", 1)
		if _, err := readWhole((&model{target: locked}).direct(), b.Backup); err != nil {
			s.fail("backup %v is not locked at the new location: %v", b, err)
		}
	}
}
