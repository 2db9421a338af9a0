package protection

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/cluster"
)

// ifLost judges the loss of a subject's owner, and that of the owner's site.
func (o *Outlook) ifLost(s *subject) *api.IfLost {
	owner := s.Owner()
	home := o.hosts[owner].Site
	judge := func(s *subject) (host, site api.Verdict) {
		return o.judge(s, o.Place(owner), []meta.HostID{owner}), o.judge(s, string(home), o.world(s.group).At(home))
	}
	out := &api.IfLost{}
	out.Host, out.Site = judge(s)
	switch kept, differs := o.withoutLeftovers(*s); {
	case !o.hosts[owner].Answers:
		out.Grade = api.GradeDown
	case s.foreign.bypass != nil:
		out.Grade = api.GradeNone
	case differs:
		out.Grade = gradeOf(judge(&kept))
	default:
		out.Grade = gradeOf(out.Host, out.Site)
	}
	return out
}

// withoutLeftovers drops the copies that no placement keeps up to date, such as the one that a migration leaves behind.
// A promote could use them, but they may be of any age, so they must not make a VM look protected.
func (o *Outlook) withoutLeftovers(s subject) (kept subject, differs bool) {
	s.Volumes = slices.Clone(s.Volumes)
	for i, v := range s.Volumes {
		s.Volumes[i].Replicas = slices.DeleteFunc(slices.Clone(v.Replicas), func(r meta.Replica) bool {
			return r.Disk != v.Owner && (!v.Placement.Copies() || !slices.Contains(v.Placement.Sites, o.hosts[r.Disk].Site))
		})
		differs = differs || len(s.Volumes[i].Replicas) < len(v.Replicas)
	}
	return s, differs
}

// gradeOf follows from the verdicts alone. So a placement whose copy has not arrived earns nothing.
func gradeOf(host, site api.Verdict) api.Grade {
	survives := func(v api.Verdict) bool { return v.Loss != api.LossEverything && v.Outcome != api.OutcomeNoCopy }
	switch {
	case site.Outcome == api.OutcomeTakenOver && (site.Boots || !site.VM) && site.Hindrance == "" && !site.Torn:
		return api.GradeFailover
	case survives(site):
		return api.GradeOtherSite
	case survives(host):
		return api.GradeSameSite
	case site.Backup != nil && site.Backup.At != nil:
		return api.GradeBackupOnly
	}
	return api.GradeNone
}

// Grader grades all VMs. Like a Surveyor, it reuses a result that took long to compute.
type Grader struct {
	*state

	mu    sync.Mutex // held while it grades, so that callers share the work
	last  []api.GradedVM
	until time.Time
}

// Grades is that of api.Protecting.
func (gr *Grader) Grades(context.Context) ([]api.GradedVM, error) {
	gr.mu.Lock()
	defer gr.mu.Unlock()
	if begun := time.Now(); !begun.Before(gr.until) {
		gr.last = gr.Outlook().grades()
		if took := time.Since(begun); took > quickSurvey {
			gr.until = begun.Add(reuseFactor * took)
		}
	}
	return slices.Clone(gr.last), nil
}

func (o *Outlook) grades() []api.GradedVM {
	list := []api.GradedVM{}
	for _, g := range cluster.VolumeGroupIDs() {
		var firstDisks []scstore.VolumeID
		o.view(g, func(s *meta.State) {
			for _, vm := range s.VMs() {
				firstDisks = append(firstDisks, vm.Disks[0].Volume)
			}
		})
		o.each(g, firstDisks, func(s *subject) { list = append(list, api.GradedVM{VM: s.name, Grade: o.ifLost(s).Grade}) })
	}
	slices.SortFunc(list, func(a, b api.GradedVM) int { return strings.Compare(a.VM, b.VM) })
	return list
}
