package api

import (
	"cmp"
	"context"
	"strings"

	"scstore/internal/api/caller"
)

// Protecting says what a loss would do, and manages what guards against it.
type Protecting interface {
	// Safety returns what is worse than placements promise, as far as the caller may see it. It needs no majority.
	Safety(ctx context.Context) (Safety, error)
	// Grades lists the VMs by name, each with how well it is protected now. It needs no majority.
	Grades(ctx context.Context) ([]GradedVM, error)
	// WhatIf returns the verdicts on all volumes and VMs that the loss of a SITE or a SITE/HOST would affect, by name.
	// Errors: ErrNotFound.
	WhatIf(ctx context.Context, place string) ([]Verdict, error)
	// Maintain begins, changes or ends the maintenance of a host. Errors: ErrNotFound, ErrInvalid, ErrNoMajority;
	// ErrBusy while a host runs an earlier release.
	Maintain(ctx context.Context, host string, req Maintain) (Maintenance, error)
	// Defaults lists the folders that have a default placement, by name.
	Defaults(ctx context.Context) ([]Default, error)
	// SetDefault sets or removes the default placement of a folder, and applies it. Errors: ErrNotFound (a site),
	// ErrInvalid, ErrNoMajority; ErrBusy while a host runs an earlier release.
	SetDefault(ctx context.Context, req SetDefault) (Default, error)
}

type losing struct {
	Lost string `query:"lost" names:"place" doc:"SITE or SITE/HOST"`
}

var getSafety = declare(op[none, Safety]{
	id: "Safety", route: "GET /v1/safety", rule: need(reader, InAny).orMonitor(),
	serve: func(ctx context.Context, s Service, _ none) (Safety, error) { return s.Safety(ctx) },
})

// Safety returns the volumes and VMs for which a loss would be worse than their placements promise.
func (c Calls) Safety(ctx context.Context) (Safety, error) {
	return getSafety.call(ctx, c, none{})
}

var listGrades = declare(op[none, []GradedVM]{
	id: "Grades", route: "GET /v1/grades", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]GradedVM, error) { return s.Grades(ctx) },
})

// Grades says in one word for each VM how well it is protected now.
func (c Calls) Grades(ctx context.Context) ([]GradedVM, error) {
	return listGrades.call(ctx, c, none{})
}

var listVerdicts = declare(op[losing, []Verdict]{
	id: "WhatIf", route: "GET /v1/verdicts", rule: need(reader, InAny).orMonitor(),
	serve: func(ctx context.Context, s Service, in losing) ([]Verdict, error) { return s.WhatIf(ctx, in.Lost) },
})

// WhatIf says what happens to each affected volume and VM if a site or a host is lost now.
func (c Calls) WhatIf(ctx context.Context, place string) ([]Verdict, error) {
	return listVerdicts.call(ctx, c, losing{place})
}

var maintainHost = declare(op[namedWith[Maintain], Maintenance]{
	id: "Maintain", route: "PUT /v1/hosts/{name}/maintenance", rule: need(operator, InCluster),
	serve: func(ctx context.Context, s Service, in namedWith[Maintain]) (Maintenance, error) {
		return s.Maintain(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Maintain], _ Maintenance) Change {
		if in.Body.ForMs == 0 {
			return changed(EventHost, in.Name, "is not under maintenance any more")
		}
		return changed(EventHost, in.Name, "is under maintenance: no other host takes over from it", "for_ms", number(in.Body.ForMs))
	},
})

// Maintain suspends takeovers from a host for some time, or allows them again.
func (c Calls) Maintain(ctx context.Context, name string, req Maintain) (Maintenance, error) {
	return maintainHost.call(ctx, c, namedWith[Maintain]{name, req})
}

var listDefaults = declare(op[none, []Default]{
	id: "Defaults", route: "GET /v1/placements", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Default, error) { return s.Defaults(ctx) },
})

// Defaults lists the default placements of folders.
func (c Calls) Defaults(ctx context.Context) ([]Default, error) {
	return listDefaults.call(ctx, c, none{})
}

var setDefault = declare(op[with[SetDefault], Default]{
	id: "SetDefault", route: "POST /v1/placements", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[SetDefault]) error {
		if caller.ProjectOf(in.Body.Folder) == "" {
			return caller.NeedCluster(ctx, operator)
		}
		return caller.Need(ctx, operator, in.Body.Folder)
	},
	serve: func(ctx context.Context, s Service, in with[SetDefault]) (Default, error) {
		return s.SetDefault(ctx, in.Body)
	},
	audit: func(in with[SetDefault], v Default) Change {
		name := cmp.Or(strings.TrimSuffix(v.Folder, "/"), "/")
		if p := v.Placement; p != nil {
			return changed(KindFolder, name, "has another default placement", "sites", commas(p.Sites), "copies", number(p.CopyCount), "mode", p.Mode, "failover", p.Failover).unless(in.Body.DryRun)
		}
		return changed(KindFolder, name, "has no default placement any more").unless(in.Body.DryRun)
	},
})

// SetDefault sets or removes the placement that the volumes in a folder inherit.
func (c Calls) SetDefault(ctx context.Context, req SetDefault) (Default, error) {
	return setDefault.call(ctx, c, with[SetDefault]{req})
}
