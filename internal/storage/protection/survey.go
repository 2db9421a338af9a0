package protection

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/base/shell"
	"scstore/internal/cluster"
	"scstore/internal/cluster/verdict"
	"scstore/internal/control"
	"scstore/internal/control/family"
	"scstore/internal/control/problem"
)

const (
	// arrivalGrace is how long copies may be on their way before that is a problem.
	arrivalGrace = time.Minute
	// reuseFactor is how many times longer than a survey took its result is used again. So users' questions take a fixed
	// share of one processor in a large cluster, and the answer in a small one is always new.
	reuseFactor = 20
)

// found is a shortfall with what only this package needs.
type found struct {
	api.Shortfall
	problem problem.Problem
	passing bool
	mends   bool
}

// exposure counts the volumes and VMs with a placement that would lose flushed writes.
type exposure struct{ withHost, withSite int }

func (e *exposure) add(s *subject, w verdict.World) {
	owner := s.Owner()
	if verdict.Judge(&s.Subject, w, []meta.HostID{owner}).Loss > verdict.Unflushed {
		e.withHost++
	}
	if verdict.Judge(&s.Subject, w, w.At(w.Hosts[owner].Site)).Loss > verdict.Unflushed {
		e.withSite++
	}
}

// shortfalls returns all promises that are not kept, by name.
func (o *Outlook) shortfalls() (list []found, exposed exposure) {
	list = o.foreignShortfalls()
	for _, g := range cluster.VolumeGroupIDs() {
		var ids []scstore.VolumeID
		o.view(g, func(s *meta.State) { ids = s.Promised() })
		w := o.world(g)
		o.each(g, ids, func(s *subject) {
			exposed.add(s, w)
			for _, short := range verdict.Shortfalls(&s.Subject, w) {
				list = append(list, o.describe(s, short, w))
			}
		})
	}
	slices.SortFunc(list, func(a, b found) int { return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.Text, b.Text)) })
	return list, exposed
}

func (o *Outlook) describe(s *subject, short verdict.Shortfall, w verdict.World) found {
	name, isVM := s.name, s.Machine != nil
	if !short.Volume.IsZero() {
		name, isVM = cmp.Or(o.pathOf(short.Volume), s.name), false
	}
	values := problem.Values{"kind": "volume", "command": "volume", "reason": short.Describe(w), "operand": shell.Operand(name)}
	if isVM {
		values["kind"], values["command"] = "VM", "vm"
	}
	f := o.foundAt(s, problem.PlacementUnmet.Of(name, values))
	f.VM, f.passing, f.mends = isVM, short.Passing, short.Mends
	return f
}

// foundAt returns a problem of a subject as a shortfall. The subject's owner announces it.
func (o *Outlook) foundAt(s *subject, p problem.Problem) found {
	p.Quiet = s.Owner() != o.Here
	return found{Name: p.Subject, Text: p.Message, Hint: p.Hint, problem: p}
}

// down returns the verdicts on all whose owner does not answer, by name.
func (o *Outlook) down() (list []api.Verdict) {
	for _, g := range cluster.VolumeGroupIDs() {
		affected := false
		o.view(g, func(s *meta.State) {
			affected = slices.ContainsFunc(slices.Collect(maps.Keys(s.Writers())), func(d meta.HostID) bool { return !o.hosts[d].Answers })
		})
		if affected {
			o.each(g, o.volumesIn(g, func(r meta.Record) bool { return r.Holder != "" && !o.hosts[r.Holder].Answers }), func(s *subject) {
				list = append(list, o.judge(s, "", nil))
			})
		}
	}
	slices.SortFunc(list, func(a, b api.Verdict) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// survey lists the placements that do not hold, and the volumes and VMs whose owner is silent.
type survey struct {
	shortfalls []found // without those that are still within their grace
	down       []api.Verdict
	exposed    exposure
	graceEnds  time.Time // the first of those; zero if there is none
}

// Surveyor compares all verdicts with the placements.
type Surveyor struct {
	*state
	probe *problem.Probe

	mu      sync.Mutex // held during a survey, so that callers share one
	last    survey
	until   time.Time            // last is used
	passing map[string]time.Time // since when, by name
}

func (s *Surveyor) survey() survey {
	s.mu.Lock()
	defer s.mu.Unlock()
	begun := time.Now()
	if begun.Before(s.until) {
		return s.last
	}
	o, passing := s.Outlook(), map[string]time.Time{}
	shortfalls, exposed := o.shortfalls()
	s.last = survey{down: o.down(), exposed: exposed}
	for _, f := range shortfalls {
		passing[f.Name] = cmp.Or(s.passing[f.Name], begun)
		switch ends := passing[f.Name].Add(arrivalGrace); {
		case !f.passing || !ends.After(begun):
			s.last.shortfalls = append(s.last.shortfalls, f)
		case s.last.graceEnds.IsZero() || ends.Before(s.last.graceEnds):
			s.last.graceEnds = ends
		}
	}
	s.passing, s.until = passing, begun
	if took := time.Since(begun); took > quickSurvey {
		s.until = begun.Add(reuseFactor * took)
	}
	return s.last
}

// quickSurvey is the time below which a survey is simply repeated for each caller.
const quickSurvey = 20 * time.Millisecond

func newSurveyor(st *state) *Surveyor {
	s := &Surveyor{state: st}
	s.probe = st.Problems.AddProbe(s.problems)
	return s
}

func (s *Surveyor) problems() (list []problem.Problem) {
	for _, f := range s.survey().shortfalls {
		list = append(list, f.problem)
	}
	return list
}

// surveyTask repeats the survey when the log may have changed its result, so that shortfalls become events while nobody asks.
func (s *Surveyor) surveyTask() control.Task[control.Single] {
	concerns := func(g meta.GroupID, op meta.Op) control.Concern[control.Single] {
		_, isSetting := op.(meta.SetSetting)
		c := family.Concerns(meta.TagPlacement, g, op)
		return control.Concern[control.Single]{All: isSetting || c.All || len(c.Keys) > 0}
	}
	return control.Task[control.Single]{
		Name: "shortfalls", Keys: control.SingleKey, Concerns: concerns, Reconcile: s.reconcile, Resync: family.Resync,
	}
}

func (s *Surveyor) reconcile(context.Context, control.Single) (result control.Result, _ error) {
	s.mu.Lock()
	s.until = time.Time{}
	s.mu.Unlock()
	s.probe.Refresh()

	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.graceEnds.IsZero() {
		result.Again = max(time.Until(s.last.graceEnds), hostsInterval)
	}
	return result, nil
}

// Safety is that of api.Protecting.
func (s *Surveyor) Safety(ctx context.Context) (api.Safety, error) {
	rights, now := caller.RightsOf(ctx), s.survey()
	out := api.Safety{Shortfalls: []api.Shortfall{}, Down: []api.Verdict{}, Maintenance: s.maintenance()}
	for _, f := range now.shortfalls {
		if rights.Sees(f.Name) {
			if out.ShortfallCount++; out.ShortfallCount <= api.MaxSafetyItems {
				out.Shortfalls = append(out.Shortfalls, f.Shortfall)
			}
		}
	}
	for _, v := range now.down {
		if rights.Sees(v.Name) {
			if out.DownCount++; out.DownCount <= api.MaxSafetyItems {
				out.Down = append(out.Down, v)
			}
		}
	}
	folder := "/"
	if out.Undecided = s.undecided(); out.Undecided > 0 && !rights.SeesAll() {
		out.Undecided, folder = s.undecidedIn(slices.Sorted(maps.Keys(rights.Projects)))
	}
	if out.Undecided > 0 {
		out.Advice = "scstore placement set " + shell.Operand(folder) + " --copies 2"
	}
	return out, nil
}

func (s *Surveyor) undecided() (n int) {
	for _, g := range cluster.VolumeGroupIDs() {
		s.view(g, func(st *meta.State) { n += st.CountUndecided() })
	}
	return n
}

// undecidedIn counts the undecided volumes of some projects, and returns the folder of the first project that has any.
func (s *Surveyor) undecidedIn(projects []string) (n int, folder string) {
	for _, project := range projects {
		files := map[meta.GroupID][]scstore.VolumeID{}
		s.view(meta.GroupNamespace, func(st *meta.State) {
			if inode, _, err := st.Resolve(project); err == nil {
				addFiles(st, inode.ID, files)
			}
		})
		for g, ids := range files {
			s.view(g, func(st *meta.State) {
				n += len(slices.DeleteFunc(ids, func(id scstore.VolumeID) bool { return !st.Undecided(id) }))
			})
		}
		if n > 0 && folder == "" {
			folder = project + "/"
		}
	}
	return n, folder
}

// addFiles adds the files with content in a folder and below it, by group.
func addFiles(st *meta.State, folder scstore.VolumeID, files map[meta.GroupID][]scstore.VolumeID) {
	entries, _ := st.List(folder, "", st.Inodes()) // what is no folder has none
	for _, e := range entries {
		if e.Inode.Type == scstore.FileFolder {
			addFiles(st, e.Inode.ID, files)
		} else if e.Inode.Group != 0 {
			files[e.Inode.Group] = append(files[e.Inode.Group], e.Inode.ID)
		}
	}
}

// Metrics returns the figures of the survey.
func (s *Surveyor) Metrics() []prometheus.Collector {
	gauge := func(name, help string, value func() int) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "scstore_protection_" + name, Help: help}, func() float64 { return float64(value()) })
	}
	return []prometheus.Collector{
		gauge("shortfalls", "Volumes and VMs for which a loss would be worse than their placements say.", func() int { return len(s.survey().shortfalls) }),
		gauge("lossy_if_host_lost", "Volumes and VMs with copies that would lose flushed writes with their owner.",
			func() int { return s.survey().exposed.withHost }),
		gauge("lossy_if_site_lost", "Volumes and VMs with copies that would lose flushed writes with their owner's site.",
			func() int { return s.survey().exposed.withSite }),
		gauge("down", "Volumes and VMs whose owner does not answer.", func() int { return len(s.survey().down) }),
		gauge("undecided_volumes", "Volumes without a second copy about which nobody has decided.", s.undecided),
		gauge("maintained_hosts", "Hosts from which nothing is taken over.", func() int { return len(s.maintenance()) }),
	}
}
