package api

import (
	"cmp"
	"context"
	"strings"

	"scstore"
	"scstore/internal/api/caller"
)

// Scheduling decides where VMs run, and empties hosts that leave. Hosts are SITE/HOST, and prices are in the
// currency of the price file.
type Scheduling interface {
	// Schedule measures the cluster and returns the plan. It moves nothing. explain, unless empty, names the
	// only VM to return, with all its options. Errors: ErrNotFound.
	Schedule(ctx context.Context, explain string) (Schedule, error)
	// ApplySchedule carries out the plan now, including advice, one set after another. It ends with the first
	// move that fails. Errors: ErrNotFound; ErrBusy while the scheduler moves VMs; those of MigrateVM.
	ApplySchedule(ctx context.Context, req ApplySchedule) (Applied, error)
	// Decisions returns the latest decisions, the oldest first.
	Decisions(ctx context.Context) ([]Decision, error)
	// Policies returns what people have set, by name.
	Policies(ctx context.Context) ([]Policy, error)
	// SetPolicy changes the policy of a VM or a folder. It can be repeated. Errors: ErrNotFound (a VM,
	// a site); ErrInvalid if rules would contradict each other. Then the old policy stays.
	SetPolicy(ctx context.Context, req SetPolicy) (Policy, error)
	// Demand returns who talks to the VMs, as far as the hosts that answer know.
	Demand(ctx context.Context) ([]Demand, error)
	// HostList is Cluster.Hosts with figures and prices.
	HostList(ctx context.Context) ([]Peer, error)
	// DrainHost marks a host as leaving, and moves its VMs, volumes and data away. It can be repeated. What
	// stays is no error of the call: see DrainReport.Err. Errors: ErrNotFound, ErrInvalid, ErrNoMajority.
	DrainHost(ctx context.Context, host string, req DrainHost) (DrainReport, error)

	// Dependents lists what would stop or be lost without a host. Another host gets only the NAT connections of this
	// one's ports. Errors: ErrNotFound, ErrNoMajority.
	Dependents(ctx context.Context, host string) ([]Dependent, error)
	// Acquire has the answering host fetch a complete copy of a volume or an image. It is for other hosts. progress is
	// in bytes. Errors: ErrNotFound, ErrNoSpace, ErrUnreachable.
	Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error
	// Measure returns what the answering host has measured; with brief, only its Figures. It is for other hosts.
	Measure(ctx context.Context, brief bool) (Measurements, error)
	// AddDemand hands the counts of VMs to their new host. It must not be repeated.
	AddDemand(ctx context.Context, list []Demand) error
}

type (
	explaining struct {
		Explain string `query:"explain" names:"vm" doc:"the only VM to return, with all its options"`
	}
	measuring struct {
		Brief bool `query:"brief" true:"true" doc:"only the figures of the host"`
	}
)

var getSchedule = declare(op[explaining, Schedule]{
	id: "Schedule", route: "GET /v1/schedule", rule: need(reader, InAny).orHost(),
	also: func(ctx context.Context, in explaining) error {
		return caller.Need(ctx, reader, in.Explain)
	},
	serve: func(ctx context.Context, s Service, in explaining) (Schedule, error) {
		return s.Schedule(ctx, in.Explain)
	},
})

// Schedule returns the scheduler's plan for the VMs, or explains that for one.
func (c Calls) Schedule(ctx context.Context, explain string) (Schedule, error) {
	return getSchedule.call(ctx, c, explaining{explain})
}

var applySchedule = declare(op[with[ApplySchedule], Applied]{
	id: "ApplySchedule", route: "POST /v1/schedule/apply", rule: need(operator, InCluster), job: "apply",
	serve: func(ctx context.Context, s Service, in with[ApplySchedule]) (Applied, error) {
		return s.ApplySchedule(ctx, in.Body)
	},
	unaudited: "each move is",
})

// ApplySchedule carries out the plan.
func (c Calls) ApplySchedule(ctx context.Context, req ApplySchedule) (Applied, error) {
	return applySchedule.call(ctx, c, with[ApplySchedule]{req})
}

var listDecisions = declare(op[none, []Decision]{
	id: "Decisions", route: "GET /v1/schedule/history", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Decision, error) { return s.Decisions(ctx) },
})

// Decisions returns the scheduler's latest decisions.
func (c Calls) Decisions(ctx context.Context) ([]Decision, error) {
	return listDecisions.call(ctx, c, none{})
}

var listPolicies = declare(op[none, []Policy]{
	id: "Policies", route: "GET /v1/schedule/rules", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Policy, error) { return s.Policies(ctx) },
})

// Policies returns the scheduling policies of VMs and folders.
func (c Calls) Policies(ctx context.Context) ([]Policy, error) {
	return listPolicies.call(ctx, c, none{})
}

var setPolicy = declare(op[with[SetPolicy], Policy]{
	id: "SetPolicy", route: "POST /v1/schedule/rules", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[SetPolicy]) error {
		if in.Body.Name == "/" {
			return caller.NeedCluster(ctx, operator)
		}
		names := []string{in.Body.Name}
		for _, others := range []*[]string{in.Body.Near, in.Body.Apart} { // affinity may move either VM
			if others != nil {
				names = append(names, *others...)
			}
		}
		return caller.Need(ctx, operator, names...)
	},
	changesVM: func(in with[SetPolicy]) string { return in.Body.Name },
	serve: func(ctx context.Context, s Service, in with[SetPolicy]) (Policy, error) {
		return s.SetPolicy(ctx, in.Body)
	},
	audit: func(in with[SetPolicy], v Policy) Change {
		kind := EventVM
		name, folder := strings.CutSuffix(v.Name, "/")
		if folder {
			kind = string(KindFolder)
		}
		return changed(kind, cmp.Or(name, in.Body.Name), "has other rules for the scheduler", "schedule", v.Mode, "hours", v.Hours,
			"near", commas(v.Near), "apart", commas(v.Apart), "sites", commas(v.Sites))
	},
})

// SetPolicy changes the scheduling policy of a VM or a folder.
func (c Calls) SetPolicy(ctx context.Context, req SetPolicy) (Policy, error) {
	return setPolicy.call(ctx, c, with[SetPolicy]{req})
}

var listDemand = declare(op[none, []Demand]{
	id: "Demand", route: "GET /v1/demand", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Demand, error) { return s.Demand(ctx) },
})

// Demand returns who talks to the VMs.
func (c Calls) Demand(ctx context.Context) ([]Demand, error) {
	return listDemand.call(ctx, c, none{})
}

var addDemand = declare(op[with[[]Demand], none]{
	id: "AddDemand", route: "POST /v1/demand", rule: need(admin, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in with[[]Demand]) (none, error) {
		return none{}, s.AddDemand(ctx, in.Body)
	},
	unaudited: "it is a step of a move",
})

// AddDemand hands the traffic counts of VMs to their new host.
func (c Calls) AddDemand(ctx context.Context, list []Demand) error {
	return addDemand.do(ctx, c, with[[]Demand]{list})
}

var getMeasurements = declare(op[measuring, Measurements]{
	id: "Measure", route: "GET /v1/measurements", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in measuring) (Measurements, error) {
		return s.Measure(ctx, in.Brief)
	},
})

// Measure returns what the host has measured.
func (c Calls) Measure(ctx context.Context, brief bool) (Measurements, error) {
	return getMeasurements.call(ctx, c, measuring{brief})
}

var listHosts = declare(op[none, []Peer]{
	id: "HostList", route: "GET /v1/hosts", rule: need(reader, InAny).orMonitor(),
	serve: func(ctx context.Context, s Service, _ none) ([]Peer, error) { return s.HostList(ctx) },
})

// HostList lists the hosts with their figures.
func (c Calls) HostList(ctx context.Context) ([]Peer, error) {
	return listHosts.call(ctx, c, none{})
}

var drainHost = declare(op[namedWith[DrainHost], DrainReport]{
	id: "DrainHost", route: "POST /v1/hosts/{name}/leaving", rule: need(operator, InCluster).orHost(), job: JobDrain,
	serve: func(ctx context.Context, s Service, in namedWith[DrainHost]) (DrainReport, error) {
		return s.DrainHost(ctx, in.Name, in.Body)
	},
	unaudited: "each of its steps is",
})

// DrainHost drains a host, or ends that. What stays is in the result, and is no error of the call.
func (c Calls) DrainHost(ctx context.Context, name string, req DrainHost) (DrainReport, error) {
	return drainHost.call(ctx, c, namedWith[DrainHost]{name, req})
}

var listDependents = declare(op[named, []Dependent]{
	id: "Dependents", route: "GET /v1/hosts/{name}/dependents", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in named) ([]Dependent, error) { return s.Dependents(ctx, in.Name) },
})

// Dependents lists what would stop or be lost without a host.
func (c Calls) Dependents(ctx context.Context, name string) ([]Dependent, error) {
	return listDependents.call(ctx, c, named{name})
}

var acquireCopy = declare(op[with[Acquire], Acquire]{
	id: "Acquire", route: "POST /v1/copies", rule: need(admin, InCluster).orHost(), job: "copy",
	work: func(ctx context.Context, s Service, in with[Acquire], progress progress) (Acquire, error) {
		return in.Body, s.Acquire(ctx, in.Body.ID, progress)
	},
	unaudited: "it is a step of a drain",
})

// Acquire has the host fetch a complete copy of a volume. progress, in bytes, may be nil.
func (c Calls) Acquire(ctx context.Context, id scstore.VolumeID, progress func(done, total int64)) error {
	_, err := acquireCopy.follow(ctx, c, with[Acquire]{Acquire{id}}, progress)
	return err
}
