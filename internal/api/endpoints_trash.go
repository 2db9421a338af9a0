package api

import (
	"context"
	"time"

	"scstore/internal/api/caller"
)

// Undeleting manages removed volumes and VMs. Each call knows only those of the caller's projects.
type Undeleting interface {
	// ListRemoved lists what can be brought back, the latest removal first.
	ListRemoved(ctx context.Context) ([]Removed, error)
	// Undelete brings one back. After an error it can be repeated. Errors: ErrNotFound, ErrExists, ErrBusy, ErrNoMajority.
	Undelete(ctx context.Context, req Undelete) (Undeleted, error)
	// Purge ends one for good. Errors: ErrNotFound, ErrNoMajority; ErrDenied while a lock keeps it.
	Purge(ctx context.Context, req FromTrash) (Removed, error)
}

// InTrash says how long something can be brought back.
type InTrash struct {
	RemovedAt time.Time `json:"removed_at"`
	Until     time.Time `json:"until"`
	Promised  bool      `json:"promised"` // by a history policy; otherwise it goes earlier if the space is needed
}

// Removed is a volume or a VM in the trash.
type Removed struct {
	Kind Subject `json:"kind"`
	Name string  `json:"name"`
	ID   string  `json:"id"`
	InTrash
	SizeBytes int64 `json:"size_bytes"` // of a VM: its volumes that are in the trash
	// PartOf is the removed VM that cannot be undeleted without this volume.
	PartOf string `json:"part_of,omitempty"`
}

// FromTrash names a volume or a VM in the trash.
type FromTrash struct {
	Kind   Subject `json:"kind"`
	Name   string  `json:"name"`
	ID     string  `json:"id,omitempty"` // or its beginning; empty: the last that was removed under this name
	DryRun bool    `json:"dry_run,omitempty"`
}

// Undelete is a request to bring something back.
type Undelete struct {
	FromTrash
	As string `json:"as,omitempty"` // another name for it
}

// Undeleted is the result of Undelete.
type Undeleted struct {
	Removed  Removed  `json:"removed"`
	Name     string   `json:"name"`    // that it has now
	Volumes  []string `json:"volumes"` // that have left the trash
	Amount   Amount   `json:"amount"`  // that counts against a quota again
	DryRun   bool     `json:"dry_run"`
	Warnings []string `json:"warnings,omitempty"`
}

func (s Subject) eventKind() string {
	if s == SubjectVM {
		return EventVM
	}
	return string(KindVolume)
}

var listRemoved = declare(op[none, []Removed]{
	id: "ListRemoved", route: "GET /v1/removed", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Removed, error) { return s.ListRemoved(ctx) },
})

// ListRemoved lists the removed volumes and VMs that can be brought back.
func (c Calls) ListRemoved(ctx context.Context) ([]Removed, error) {
	return listRemoved.call(ctx, c, none{})
}

var undelete = declare(op[with[Undelete], Undeleted]{
	id: "Undelete", route: "POST /v1/removed/undelete", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[Undelete]) error {
		return caller.Need(ctx, operator, in.Body.Name, in.Body.As)
	},
	serve: func(ctx context.Context, s Service, in with[Undelete]) (Undeleted, error) {
		return s.Undelete(ctx, in.Body)
	},
	rearranges: rearrangedByUndelete,
	audit: func(in with[Undelete], v Undeleted) Change {
		return changed(in.Body.Kind.eventKind(), v.Name, "was brought back from the trash", "removed_as", in.Body.Name).unless(v.DryRun)
	},
})

// Undelete brings a removed volume or VM back.
func (c Calls) Undelete(ctx context.Context, req Undelete) (Undeleted, error) {
	return undelete.call(ctx, c, with[Undelete]{req})
}

var purge = declare(op[with[FromTrash], Removed]{
	id: "Purge", route: "POST /v1/removed/purge", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[FromTrash]) error { return caller.Need(ctx, operator, in.Body.Name) },
	serve: func(ctx context.Context, s Service, in with[FromTrash]) (Removed, error) {
		return s.Purge(ctx, in.Body)
	},
	audit: func(in with[FromTrash], v Removed) Change {
		return changed(in.Body.Kind.eventKind(), in.Body.Name, "was purged from the trash", "id", v.ID).unless(in.Body.DryRun)
	},
})

// Purge removes a volume or a VM from the trash, for good.
func (c Calls) Purge(ctx context.Context, req FromTrash) (Removed, error) {
	return purge.call(ctx, c, with[FromTrash]{req})
}
