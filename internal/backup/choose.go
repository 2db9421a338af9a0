package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/backup/archive"
	"scstore/internal/base/shell"
)

// choice gathers the candidates for one request. meant.go has the rule that decides between them.
type choice struct {
	*Catalog
	place      *place
	req        api.RestoreBackup
	atMs       int64
	living     *living // nil if there is none, or if the request names a backup or another cluster
	all        []candidate
	formerName string // under which the living has a backup that fits the time; empty if it has none
}

// choose returns the backup that a request means. warn is told of newer ones. Errors: ErrNotFound, ErrCorrupt; ErrInvalid,
// also if it could mean several.
func (c *Catalog) choose(ctx context.Context, p *place, req api.RestoreBackup, warn func(string, ...any)) (*archive.Manifest, error) {
	atMs, err := c.parseTime(req.At)
	if err != nil {
		return nil, err
	} else if req.Name == "" || req.At != "" && req.ID != "" || req.Of != "" && req.Of != api.SubjectVM && req.Of != api.SubjectVolume {
		return nil, fmt.Errorf("want the name of a VM or a volume, and at most one of a time and an id: %w", scstore.ErrInvalid)
	}
	shelves, err := c.shelves(ctx, p, req.Name, true)
	if err != nil {
		return nil, err
	} else if shelves, err = c.ofCluster(shelves, req.Cluster); err != nil {
		return nil, err
	}
	ch := &choice{Catalog: c, place: p, req: req, atMs: atMs}
	if err := ch.gather(ctx, shelves); err != nil {
		return nil, p.failed(err)
	}
	offered := those(ch.all, ch.hasWantedKind)
	list := offered
	if req.ID == "" { // otherwise a forged backup could claim to succeed the one whose short id it has
		list = meant(offered, ch.living, req.Of)
	}
	switch {
	case len(offered) == 0 && len(ch.all) > 0:
		return nil, fmt.Errorf("its backup is that of a volume, and not of a virtual machine: %w", scstore.ErrInvalid)
	case len(list) == 0:
		return nil, whyNone(p, shelves, req)
	case len(list) > 1 || list[0].misdated:
		return nil, ch.errAmbiguous(ctx, list)
	case ch.formerName != "" && ch.living.isNamesake(list[0]):
		err := fmt.Errorf("what has this name now was called %s then, and the name was that of another %s: %w", ch.formerName, list[0].Kind, scstore.ErrInvalid)
		return nil, scstore.Hint(err, "restore the name %s for the first, or use --id %s for the other", shell.Quote(ch.formerName), shell.Quote(list[0].Backup.ShortID()))
	default:
		ch.warnOfOthers(ctx, list[0], shelves, warn)
		return list[0].Manifest, p.failed(list[0].damage)
	}
}

// namesCluster reports whether the text of a request stands for a cluster. The empty text stands for all.
func (st *state) namesCluster(text, id string) bool {
	return text == api.ThisCluster && id == st.clusterID() || strings.HasPrefix(id, strings.ToLower(text))
}

// ofCluster returns the shelves of the cluster that a request names, and those that cannot be read. Errors: ErrNotFound.
func (st *state) ofCluster(shelves []archive.Shelf, text string) ([]archive.Shelf, error) {
	list := those(shelves, func(s archive.Shelf) bool { return s.Sample == nil || st.namesCluster(text, s.Sample.Cluster) })
	if len(list) == 0 && len(shelves) > 0 {
		return nil, fmt.Errorf("its backups are not from cluster %.40q, but from %s: %w", text, strings.Join(st.clustersOf(shelves), " and "), scstore.ErrNotFound)
	}
	return list, nil
}

// clustersOf names the clusters of the shelves that can be read.
func (st *state) clustersOf(shelves []archive.Shelf) (titles []string) {
	seen := map[string]bool{"": true}
	for _, s := range shelves {
		if id := labelOf(&s).Cluster; !seen[id] {
			seen[id] = true
			titles = append(titles, st.clusterTitle(id))
		}
	}
	return titles
}

func (st *state) clusterTitle(id string) string {
	switch id {
	case "":
		return "an unknown cluster"
	case st.clusterID():
		return "this cluster"
	}
	return "cluster " + api.ShortClusterID(id)
}

// livingOf returns what has the name of a request in this cluster; nil if nothing does.
func (st *state) livingOf(req api.RestoreBackup) *living {
	l := &living{cluster: st.clusterID()}
	if req.Name == api.SettingsName {
		l.subject = st.subjectOf(st.settingsFamily(), req.Target)
	} else if f, err := st.families.Named(req.Name, req.Of); err == nil {
		l.subject, l.volume = st.subjectOf(f.Family, req.Target), f.IDs[max(slices.Index(f.Paths, req.Name), 0)]
	} else {
		return nil
	}
	l.record, l.descent = st.recordOf(&l.subject), st.descentOf(l.volume)
	l.unfinished = slices.ContainsFunc(l.descent.Postponed, st.lacksField)
	return l
}

func (ch *choice) gather(ctx context.Context, shelves []archive.Shelf) error {
	if ch.req.ID == "" && ch.namesCluster(ch.req.Cluster, ch.clusterID()) && ch.livingOf(ch.req) != nil {
		ch.look(ctx) // the log has to know each backup that was listed
		ch.living = ch.livingOf(ch.req)
	}
	if l := ch.living; l != nil && len(l.Anchors) > 0 && l.newest().Backup.AtMs <= ch.atMs {
		if lost, err := ch.lostNewest(ctx, &l.recorded, shelves); lost != nil {
			return lost
		} else if err != nil {
			return err
		}
	}
	for i := range shelves {
		list, err := ch.fittingOn(ctx, &shelves[i])
		for j := 0; j < len(list) && err == nil; j++ {
			err = ch.add(ctx, &shelves[i], list[j])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// fittingOn returns the candidates of a shelf without their manifests. Those of the living come first.
func (ch *choice) fittingOn(ctx context.Context, s *archive.Shelf) (list []candidate, _ error) {
	if ch.req.ID != "" {
		for _, b := range those(s.Backups, func(b archive.Backup) bool { return b.HasID(ch.req.ID) }) {
			list = append(list, candidate{Manifest: &archive.Manifest{Backup: b}})
		}
		return list, nil
	}
	if l := ch.living; l != nil {
		next := archive.Manifest{Backup: archive.Backup{Series: l.Series}, Lineage: &archive.Lineage{Follows: l.follows()}}
		if line := next.Timeline(s.Backups); len(line) > 0 {
			list = fitting(line, ch.atMs)
		}
		for i := range list {
			list[i].own = true
		}
	}
	lines, err := ch.place.Timelines(ctx, s)
	for _, line := range lines {
		list = append(list, fitting(line, ch.atMs)...)
	}
	return list, err
}

// add reads the manifest of a candidate. That of a VM also fits the name of one of its disks, which has no backups of its
// own from the time that it is attached. A damaged one stays a candidate, so that nothing older is restored in its place.
func (ch *choice) add(ctx context.Context, s *archive.Shelf, c candidate) error {
	if slices.ContainsFunc(ch.all, func(known candidate) bool { return known.Backup == c.Backup }) {
		return nil
	}
	switch m, err := ch.place.ManifestOn(ctx, s, c.Backup); {
	case errors.Is(err, scstore.ErrCorrupt):
		c.Label, c.damage = labelOf(s), err
	case err != nil:
		return err
	case s.Related && !slices.ContainsFunc(m.Disks, func(d archive.Disk) bool { return d.Name == ch.req.Name }):
		if c.own && !c.tooNew && m.Disk(ch.living.volume) != nil {
			ch.formerName = m.Name
		}
		return nil
	default:
		c.Manifest = m
	}
	ch.all = append(ch.all, c)
	return nil
}

func (ch *choice) hasWantedKind(c candidate) bool {
	return ch.req.Of != api.SubjectVM || c.Kind == "" || c.Kind == archive.KindVM && c.Name == ch.req.Name
}

// describeCandidate returns the flag that selects a candidate, and what tells it from others.
func (ch *choice) describeCandidate(ctx context.Context, c candidate) string {
	id, facts := c.Backup.ShortID(), []string{timeOf(c.Backup.AtMs).Format(time.RFC3339), cmp.Or(string(c.Kind), "backup") + " of " + ch.clusterTitle(c.Cluster)}
	if ch.req.ID != "" {
		id = c.Backup.FullID()
	}
	lineage := cmp.Or(c.Lineage, &archive.Lineage{})
	note := func(holds bool, fact string) {
		if holds {
			facts = append(facts, fact)
		}
	}
	note(lineage.Host != "" && caller.RightsOf(ctx).SeesAll(), "host "+lineage.Host)
	note(lineage.Origin.Cluster != "", "itself restored from "+ch.clusterTitle(lineage.Origin.Cluster))
	note(c.own, "what has this name here")
	note(c.tooNew, "the oldest of its line")
	note(c.misdated, "made after a backup with a later time")
	note(c.damage != nil, "damaged")
	return fmt.Sprintf("--id %s (%s)", id, strings.Join(facts, ", "))
}

// maxNamedCandidates limits the candidates in a refusal, and in the warnings of a restore.
const maxNamedCandidates = 8

func (ch *choice) errAmbiguous(ctx context.Context, list []candidate) error {
	why, how := "several VMs or volumes have had this name, or it was backed up anew", "choose one with --id"
	switch {
	case ch.req.ID != "":
		why = "several backups have this short id, so one of them may be forged"
	case slices.ContainsFunc(list, func(c candidate) bool { return c.Cluster != list[0].Cluster }):
		why, how = "several clusters have backups of this name", "choose with --cluster ID, --cluster this, or --id"
	case slices.ContainsFunc(list, func(c candidate) bool { return c.misdated }):
		why = "a host's clock has gone back between its backups"
	case slices.ContainsFunc(list[1:], list[0].sharesShelf):
		why = "its backups have several timelines, as after a failover to an older copy, or after a host was put back from an archive"
	}
	slices.SortStableFunc(list, func(a, b candidate) int { return cmp.Compare(b.Backup.AtMs, a.Backup.AtMs) })
	var named []string
	for _, c := range list[:min(len(list), maxNamedCandidates)] {
		named = append(named, ch.describeCandidate(ctx, c))
	}
	if more := len(list) - len(named); more > 0 {
		named = append(named, fmt.Sprint(more, " more"))
	}
	err := fmt.Errorf("%s; the candidates are %s: %w", why, strings.Join(named, " and "), scstore.ErrInvalid)
	return scstore.Hint(err, "%s; scstore backup ls %s lists all of them", how, shell.Operand(ch.req.Name))
}

// warnOfOthers tells of what the user may have expected instead.
func (ch *choice) warnOfOthers(ctx context.Context, chosen candidate, shelves []archive.Shelf, warn func(string, ...any)) {
	newer := those(shelves, func(s archive.Shelf) bool {
		return slices.ContainsFunc(s.Backups, func(b archive.Backup) bool { return b.AtMs > chosen.Backup.AtMs && b.AtMs <= ch.atMs })
	})
	if _, remark := withoutRelated(newer); remark != "" && ch.req.ID == "" {
		warn("this may not be its last state: %s", remark)
	}
	if l := ch.living; l != nil && l.isNamesake(chosen) {
		warn("this is not a backup of what is called %s now, but of another %s that has had this name", ch.req.Name, chosen.Kind)
	}
	others := those(ch.all, func(c candidate) bool {
		formerHolder := !chosen.own && c.Label == chosen.Label && c.Backup.Series != chosen.Backup.Series
		return !c.tooNew && (c.Backup.AtMs > chosen.Backup.AtMs || c.Cluster != chosen.Cluster || formerHolder)
	})
	for _, other := range others[:min(len(others), maxNamedCandidates)] {
		warn("another backup has this name too: %s", ch.describeCandidate(ctx, other))
	}
}

func whyNone(p *place, shelves []archive.Shelf, req api.RestoreBackup) error {
	if len(shelves) == 0 {
		return errNoBackup(p)
	}
	which := "no such backup"
	if req.At != "" {
		which = "no backup that is as old as " + req.At
	}
	_, remark := withoutRelated(shelves)
	return scstore.Hint(fmt.Errorf("it has %s under this name: %w", which, scstore.ErrNotFound), "%s", cmp.Or(remark, "list its backups with scstore backup ls "+shell.Operand(req.Name)))
}
