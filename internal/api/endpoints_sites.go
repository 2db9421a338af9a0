package api

import (
	"context"
)

// Sites manages the cluster.
type Sites interface {
	// Cluster describes sites, hosts and groups as known to this host.
	Cluster(ctx context.Context) (Cluster, error)
	// NewToken creates a token with which one host can join a site. It creates the site if
	// necessary. Errors: ErrInvalid, ErrNoMajority.
	NewToken(ctx context.Context, req NewToken) (Token, error)
	// Tokens lists the tokens that are valid, and those of hosts that joined lately.
	Tokens(ctx context.Context) ([]JoinToken, error)
	// RemoveToken makes a token invalid. Hosts that joined with it stay. Errors: ErrNotFound.
	RemoveToken(ctx context.Context, id string) (JoinToken, error)
	// RemoveSite removes a site without hosts. Errors: ErrNotFound, ErrBusy.
	RemoveSite(ctx context.Context, name string) (Site, error)
	// RemoveHost removes a host from the cluster for good. Errors: ErrNotFound; ErrBusy if
	// only that host has some of the data, unless Force.
	RemoveHost(ctx context.Context, name string, o RemoveOptions) (HostRemoval, error)
	// ReplaceAuthority replaces the cluster's certificate authority, or finishes an interrupted replacement. It returns when all
	// hosts use the new one. Errors: ErrBusy if a host runs an earlier release; ErrNoMajority.
	ReplaceAuthority(ctx context.Context, req ReplaceAuthority) (AuthorityReplacement, error)
	// SetPlacement sets which sites have copies of a volume, and of which kind. Errors:
	// ErrNotFound (volume, site), ErrInvalid.
	SetPlacement(ctx context.Context, name string, p Placement) (Placement, error)
	// UnsetPlacement makes a volume inherit the default of its folder again. Without a default it keeps its copies.
	// Errors: ErrNotFound; ErrInvalid for an image.
	UnsetPlacement(ctx context.Context, name string) (Placement, error)
	// PreviewPlacement returns the placement that SetPlacement or UnsetPlacement would give a volume, and changes nothing.
	// Errors: theirs.
	PreviewPlacement(ctx context.Context, name string, req PreviewPlacement) (Placement, error)
	// Placement returns the policy and the state of each copy.
	Placement(ctx context.Context, name string) (Placement, error)
	// Move hands a volume over to another host, exactly: the new owner sees the last
	// acknowledged write. progress, in bytes, is called while it waits for data. Errors:
	// ErrNotFound, ErrBusy, ErrUnreachable, ErrIndeterminate (in doubt; the log will
	// decide).
	Move(ctx context.Context, name string, req Move, progress func(done, total int64)) (MoveReport, error)
	// Promote makes another host the owner of a volume without the old owner's
	// participation. Errors: ErrBusy if the owner answers (use Move), ErrNotFound,
	// ErrNoMajority.
	Promote(ctx context.Context, name string, req Promote) (PromoteReport, error)
}

var getCluster = declare(op[none, Cluster]{
	id: "Cluster", route: "GET /v1/cluster", rule: need(reader, InAny).orMonitor(),
	serve: func(ctx context.Context, s Service, _ none) (Cluster, error) { return s.Cluster(ctx) },
})

// Cluster describes sites, hosts and Raft groups.
func (c Calls) Cluster(ctx context.Context) (Cluster, error) {
	return getCluster.call(ctx, c, none{})
}

var newToken = declare(op[with[NewToken], Token]{
	id: "NewToken", route: "POST /v1/tokens", rule: need(admin, InCluster), created: true,
	serve: func(ctx context.Context, s Service, in with[NewToken]) (Token, error) {
		return s.NewToken(ctx, in.Body)
	},
	audit: func(_ with[NewToken], v Token) Change {
		return changed(EventSite, v.Site, "can be joined with a new token", "token", v.ID)
	},
})

// NewToken creates a token with which one host can join a site.
func (c Calls) NewToken(ctx context.Context, req NewToken) (Token, error) {
	return newToken.call(ctx, c, with[NewToken]{req})
}

var listTokens = declare(op[none, []JoinToken]{
	id: "Tokens", route: "GET /v1/tokens", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, _ none) ([]JoinToken, error) { return s.Tokens(ctx) },
})

// Tokens lists the join tokens.
func (c Calls) Tokens(ctx context.Context) ([]JoinToken, error) {
	return listTokens.call(ctx, c, none{})
}

var removeToken = declare(op[byID, JoinToken]{
	id: "RemoveToken", route: "DELETE /v1/tokens/{id}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in byID) (JoinToken, error) { return s.RemoveToken(ctx, in.ID) },
	audit: func(in byID, v JoinToken) Change {
		return changed(EventSite, v.Site, "can no longer be joined with token "+in.ID, "token", in.ID)
	},
})

// RemoveToken makes a join token invalid.
func (c Calls) RemoveToken(ctx context.Context, id string) (JoinToken, error) {
	return removeToken.call(ctx, c, byID{id})
}

var removeSite = declare(op[named, Site]{
	id: "RemoveSite", route: "DELETE /v1/sites/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in named) (Site, error) { return s.RemoveSite(ctx, in.Name) },
	audit: func(in named, _ Site) Change { return changed(EventSite, in.Name, "was removed") },
})

// RemoveSite removes a site without hosts.
func (c Calls) RemoveSite(ctx context.Context, name string) (Site, error) {
	return removeSite.call(ctx, c, named{name})
}

var removeHost = declare(op[removal, HostRemoval]{
	id: "RemoveHost", route: "DELETE /v1/hosts/{name}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in removal) (HostRemoval, error) {
		return s.RemoveHost(ctx, in.Name, in.RemoveOptions)
	},
	audit: func(in removal, _ HostRemoval) Change {
		return changed(EventHost, in.Name, "was removed from the cluster").unless(in.DryRun)
	},
})

// RemoveHost removes a host from the cluster for good.
func (c Calls) RemoveHost(ctx context.Context, name string, o RemoveOptions) (HostRemoval, error) {
	return removeHost.call(ctx, c, removal{name, o})
}

// It is no job, because a job would finish without its client. The user would then repeat the command, and so replace the authority twice.
var replaceAuthority = declare(op[with[ReplaceAuthority], AuthorityReplacement]{
	id: "ReplaceAuthority", route: "POST /v1/authority/replace", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in with[ReplaceAuthority]) (AuthorityReplacement, error) {
		return s.ReplaceAuthority(ctx, in.Body)
	},
	audit: func(_ with[ReplaceAuthority], v AuthorityReplacement) Change {
		return changed(EventHost, "authority", "was replaced", "fingerprint", v.Fingerprint).unless(v.DryRun)
	},
})

// ReplaceAuthority replaces the cluster's certificate authority, and returns when all hosts use the new one.
func (c Calls) ReplaceAuthority(ctx context.Context, req ReplaceAuthority) (AuthorityReplacement, error) {
	return replaceAuthority.call(ctx, c, with[ReplaceAuthority]{req})
}

var setPlacement = declare(op[namedWith[Placement], Placement]{
	id: "SetPlacement", route: "PUT /v1/volumes/{name}/placement", rule: need(operator, InName),
	serve: func(ctx context.Context, s Service, in namedWith[Placement]) (Placement, error) {
		return s.SetPlacement(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Placement], v Placement) Change {
		if len(v.Sites) == 0 {
			return changed(KindVolume, in.Name, "has no copy but the owner's")
		}
		return changed(KindVolume, in.Name, "has its copies at the sites "+commas(v.Sites), "sites", commas(v.Sites), "mode", v.Mode)
	},
})

// SetPlacement sets which sites have copies of a volume or an image, and of which kind.
func (c Calls) SetPlacement(ctx context.Context, name string, req Placement) (Placement, error) {
	return setPlacement.call(ctx, c, namedWith[Placement]{name, req})
}

var unsetPlacement = declare(op[named, Placement]{
	id: "UnsetPlacement", route: "DELETE /v1/volumes/{name}/placement", rule: need(operator, InName),
	serve: func(ctx context.Context, s Service, in named) (Placement, error) {
		return s.UnsetPlacement(ctx, in.Name)
	},
	audit: func(in named, v Placement) Change {
		return changed(KindVolume, in.Name, "inherits its placement", "sites", commas(v.Sites), "mode", v.Mode)
	},
})

// UnsetPlacement makes a volume inherit the default placement of its folder.
func (c Calls) UnsetPlacement(ctx context.Context, name string) (Placement, error) {
	return unsetPlacement.call(ctx, c, named{name})
}

var previewPlacement = declare(op[namedWith[PreviewPlacement], Placement]{
	id: "PreviewPlacement", route: "POST /v1/volumes/{name}/placement/preview", rule: need(operator, InName),
	serve: func(ctx context.Context, s Service, in namedWith[PreviewPlacement]) (Placement, error) {
		return s.PreviewPlacement(ctx, in.Name, in.Body)
	},
	unaudited: "it changes nothing",
})

// PreviewPlacement returns the placement that SetPlacement or UnsetPlacement would give a volume, and changes nothing.
func (c Calls) PreviewPlacement(ctx context.Context, name string, req PreviewPlacement) (Placement, error) {
	return previewPlacement.call(ctx, c, namedWith[PreviewPlacement]{name, req})
}

var getPlacement = declare(op[named, Placement]{
	id: "Placement", route: "GET /v1/volumes/{name}/placement", rule: need(reader, InName),
	serve: func(ctx context.Context, s Service, in named) (Placement, error) { return s.Placement(ctx, in.Name) },
})

// Placement returns the policy of a volume or an image and the state of each copy.
func (c Calls) Placement(ctx context.Context, name string) (Placement, error) {
	return getPlacement.call(ctx, c, named{name})
}

var moveVolume = declare(op[namedWith[Move], MoveReport]{
	id: "Move", route: "POST /v1/volumes/{name}/move", rule: need(operator, InName).orHost(), job: "move",
	work: func(ctx context.Context, s Service, in namedWith[Move], progress progress) (MoveReport, error) {
		return s.Move(ctx, in.Name, in.Body, progress)
	},
	audit: func(in namedWith[Move], v MoveReport) Change {
		return changed(KindVolume, in.Name, "was moved to "+v.To, "from", v.From, "to", v.To)
	},
})

// Move hands a volume over to another host, which serves it afterwards. progress, in bytes, may be nil.
func (c Calls) Move(ctx context.Context, name string, req Move, progress func(done, total int64)) (MoveReport, error) {
	return moveVolume.follow(ctx, c, namedWith[Move]{name, req}, progress)
}

var promoteVolume = declare(op[namedWith[Promote], PromoteReport]{
	id: "Promote", route: "POST /v1/volumes/{name}/promote", rule: need(operator, InName), job: "promote", plain: true,
	serve: func(ctx context.Context, s Service, in namedWith[Promote]) (PromoteReport, error) {
		return s.Promote(ctx, in.Name, in.Body)
	},
	audit: func(in namedWith[Promote], v PromoteReport) Change {
		return changed(KindVolume, in.Name, "was taken over by "+v.To, "from", v.Owner, "to", v.To, "lost_epochs", number(int64(v.Epochs))).unless(in.Body.DryRun)
	},
})

// Promote makes another host the owner of a volume without the old owner's participation.
func (c Calls) Promote(ctx context.Context, name string, req Promote) (PromoteReport, error) {
	return promoteVolume.call(ctx, c, namedWith[Promote]{name, req})
}
