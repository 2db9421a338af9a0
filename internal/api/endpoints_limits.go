package api

import (
	"cmp"
	"context"
	"strings"

	"scstore"
	"scstore/internal/api/caller"
)

// Limiting manages the limits for the requests of guests.
type Limiting interface {
	// Limits lists all limits, by name. It needs no majority.
	Limits(ctx context.Context) ([]Limit, error)
	// SetLimit replaces or removes a limit. Errors: ErrNotFound, ErrInvalid, ErrNoMajority; ErrDenied for the limit of a
	// higher role; ErrBusy while a host runs an earlier release.
	SetLimit(ctx context.Context, req SetLimit) (Limit, error)
}

// Rates are what a limit allows. Reads and writes count together.
type Rates struct {
	IOPS           int64 `json:"iops,omitempty"`             // operations a second; 0: any number
	BytesPerSecond int64 `json:"bytes_per_second,omitempty"` // 0: any number
	BurstMs        int64 `json:"burst_ms,omitempty"`         // the unused allowance of so much time is saved up; 0: a second
}

// SetLimit is a request to replace or remove the limit of one volume, VM or folder.
type SetLimit struct {
	Volume string `json:"volume,omitempty" names:"volume"` // or an image
	VM     string `json:"vm,omitempty" names:"vm"`
	Folder string `json:"folder,omitempty"` // it ends with a slash; a slash alone is the whole cluster
	Rates  *Rates `json:"rates,omitempty"`  // nil removes the limit
	DryRun bool   `json:"dry_run,omitempty"`
}

// Limit is the limit of one volume, VM or folder. The disks of a VM share its limit, and so do the volumes below a
// folder that one host serves.
type Limit struct {
	Volume    string       `json:"volume,omitempty"`
	VM        string       `json:"vm,omitempty"`
	Folder    string       `json:"folder,omitempty"`
	Rates     *Rates       `json:"rates,omitempty"`      // nil: it was removed
	SetBy     scstore.Rank `json:"set_by,omitempty"`     // no lower role changes it
	Disks     []string     `json:"disks,omitempty"`      // of the VM; only in a list
	DryRun    bool         `json:"dry_run,omitempty"`    // only in the answer to a SetLimit
	NewFolder bool         `json:"new_folder,omitempty"` // likewise: the folder did not exist before
}

// Name returns the name of the volume, the VM or the folder.
func (l Limit) Name() string { return cmp.Or(l.Volume, l.VM, l.Folder) }

// Encloses reports whether the limit is that of a folder above a name, or of the folder itself if the name ends with a
// slash.
func (l Limit) Encloses(name string) bool {
	return l.Folder == "/" || l.Folder != "" && strings.HasPrefix(name, l.Folder)
}

var listLimits = declare(op[none, []Limit]{
	id: "Limits", route: "GET /v1/limits", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) ([]Limit, error) { return s.Limits(ctx) },
})

// Limits lists the limits for operations and bytes a second.
func (c Calls) Limits(ctx context.Context) ([]Limit, error) {
	return listLimits.call(ctx, c, none{})
}

var setLimit = declare(op[with[SetLimit], Limit]{
	id: "SetLimit", route: "POST /v1/limits", rule: need(operator, InAny),
	also: func(ctx context.Context, in with[SetLimit]) error {
		if in.Body.Folder == "/" {
			return caller.NeedCluster(ctx, operator)
		}
		return caller.Need(ctx, operator, in.Body.Volume, in.Body.VM, in.Body.Folder)
	},
	changesVM: func(in with[SetLimit]) string { return in.Body.VM },
	serve: func(ctx context.Context, s Service, in with[SetLimit]) (Limit, error) {
		return s.SetLimit(ctx, in.Body)
	},
	audit: func(_ with[SetLimit], v Limit) Change {
		kind, name := string(KindVolume), cmp.Or(strings.TrimSuffix(v.Name(), "/"), "/")
		switch {
		case v.VM != "":
			kind = EventVM
		case v.Folder != "":
			kind = string(KindFolder)
		}
		if r := v.Rates; r != nil {
			return changed(kind, name, "has another limit",
				"iops", number(r.IOPS), "bytes_per_second", number(r.BytesPerSecond), "burst_ms", number(r.BurstMs)).unless(v.DryRun)
		}
		return changed(kind, name, "has no limit any more").unless(v.DryRun)
	},
})

// SetLimit replaces or removes the limit for the operations and bytes a second of a volume, a VM or a folder.
func (c Calls) SetLimit(ctx context.Context, req SetLimit) (Limit, error) {
	return setLimit.call(ctx, c, with[SetLimit]{req})
}
