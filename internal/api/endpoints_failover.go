package api

import "context"

// FailingOver moves everything of a site or a host at once, after its loss and after its return.
type FailingOver interface {
	// FailOver promotes the volumes of a lost place, and starts the VMs that were running there. What cannot continue is in the report,
	// and is no error. progress counts the sizes of the volumes. Errors: ErrNotFound, ErrInvalid, ErrNoMajority; ErrBusy while the place
	// answers.
	FailOver(ctx context.Context, req SiteFailover, progress func(done, total int64)) (SiteReport, error)
	// FailBack moves the volumes and VMs back that failovers have taken from a place. Errors: ErrNotFound, ErrNoMajority; ErrUnreachable
	// while no host of the place answers.
	FailBack(ctx context.Context, req SiteFailback, progress func(done, total int64)) (SiteReport, error)
}

var failOver = declare(op[with[SiteFailover], SiteReport]{
	id: "FailOver", route: "POST /v1/failover", rule: need(operator, InCluster), job: "failover",
	work: func(ctx context.Context, s Service, in with[SiteFailover], progress progress) (SiteReport, error) {
		return s.FailOver(ctx, in.Body, progress)
	},
	audit: func(_ with[SiteFailover], v SiteReport) Change {
		return changed(EventSite, v.Place, "was failed over", "items", number(len(v.Items))).unless(v.DryRun)
	},
})

// FailOver continues without a lost site or host: it promotes its volumes, and starts the VMs that were running. Those that cannot continue
// are in the result, and are no error of the call. progress may be nil.
func (c Calls) FailOver(ctx context.Context, req SiteFailover, progress func(done, total int64)) (SiteReport, error) {
	return failOver.follow(ctx, c, with[SiteFailover]{req}, progress)
}

var failBack = declare(op[with[SiteFailback], SiteReport]{
	id: "FailBack", route: "POST /v1/failback", rule: need(operator, InCluster), job: "failback",
	work: func(ctx context.Context, s Service, in with[SiteFailback], progress progress) (SiteReport, error) {
		return s.FailBack(ctx, in.Body, progress)
	},
	audit: func(_ with[SiteFailback], v SiteReport) Change {
		return changed(EventSite, v.Place, "has got its volumes back", "items", number(len(v.Items))).unless(v.DryRun)
	},
})

// FailBack moves the volumes and VMs back that failovers have taken from a site or a host. Those that stay are in the result, and are no
// error of the call. progress may be nil.
func (c Calls) FailBack(ctx context.Context, req SiteFailback, progress func(done, total int64)) (SiteReport, error) {
	return failBack.follow(ctx, c, with[SiteFailback]{req}, progress)
}
