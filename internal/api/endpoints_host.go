package api

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/api/caller"
)

// Health reports on the host.
type Health interface {
	// Status describes the host.
	Status(ctx context.Context) (Status, error)
	// Traffic lists the volumes that were used at this host, or have a problem there: at most MaxTraffic, those
	// with a problem first, then the busiest.
	Traffic(ctx context.Context) ([]VolumeTraffic, error)
	// NBD lists the exports of the NBD server.
	NBD(ctx context.Context) (NBD, error)
	// Doctor reads and verifies all stored data. progress, in bytes, is called from one
	// goroutine.
	Doctor(ctx context.Context, progress func(done, total int64)) (Report, error)
	// Scrub is Doctor for the stored data alone: it also repairs them, and compares them with other copies.
	// Errors: ErrNotFound, ErrBusy while another one runs.
	Scrub(ctx context.Context, req Scrub, progress func(done, total int64)) (Report, error)
	// GC returns unused space to the file system. progress is in bytes, and may be nil. Errors: ErrNoSpace.
	GC(ctx context.Context, progress func(done, total int64)) (GC, error)
}

// Mounts is the tree of names as a filesystem of the host's machine.
type Mounts interface {
	// Mount mounts it at a folder, now and at each later start. options are those of mount(8), as in
	// "ro,noexec". Errors: ErrBusy, ErrNotFound, ErrInvalid.
	Mount(ctx context.Context, dir, options string) (Mount, error)
	// Unmount ends that. Errors: ErrNotFound, ErrBusy if a program uses it.
	Unmount(ctx context.Context, dir string) error
}

// Files is the content that a mount at another host needs. A file is named by the id of its volume.
type Files interface {
	// Claim hands the file over to the host that asks, unless a program uses it here. Errors:
	// ErrBusy, ErrNotFound.
	Claim(ctx context.Context, id scstore.VolumeID) error
	// Publish publishes the first bytes of a new file that this host made, and reports whether the
	// file has content. Errors: ErrBusy.
	Publish(ctx context.Context, id scstore.VolumeID) (Published, error)
}

type (
	mountPoint struct {
		Dir string `path:"dir"`
	}
	mounting struct {
		Dir     string `path:"dir"`
		Options string `query:"options" doc:"those of mount(8), as in ro,noexec"`
	}
	fileOf struct {
		ID scstore.VolumeID `path:"id"`
	}
)

var getStatus = declare(op[none, Status]{
	id: "Status", route: "GET /v1/status", rule: need(reader, InCluster).orMonitor(),
	serve: func(ctx context.Context, s Service, _ none) (Status, error) { return s.Status(ctx) },
})

// Status returns the host's state.
func (c Calls) Status(ctx context.Context) (Status, error) {
	return getStatus.call(ctx, c, none{})
}

var getTraffic = declare(op[none, TrafficList]{
	id: "Traffic", route: "GET /v1/traffic", rule: need(reader, InCluster),
	serve: func(ctx context.Context, s Service, _ none) (TrafficList, error) {
		list, err := s.Traffic(ctx)
		return TrafficList{list}, err
	},
})

// Traffic lists the volumes that were used at the host, or have a problem there.
func (c Calls) Traffic(ctx context.Context) ([]VolumeTraffic, error) {
	list, err := getTraffic.call(ctx, c, none{})
	return list.Volumes, err
}

var getNBD = declare(op[none, NBD]{
	id: "NBD", route: "GET /v1/nbd", rule: need(reader, InAny),
	serve: func(ctx context.Context, s Service, _ none) (NBD, error) { return s.NBD(ctx) },
})

// NBD lists the NBD exports.
func (c Calls) NBD(ctx context.Context) (NBD, error) {
	return getNBD.call(ctx, c, none{})
}

var runDoctor = declare(op[none, Report]{
	id: "Doctor", route: "GET /v1/doctor", rule: need(operator, InCluster), job: "doctor",
	work: func(ctx context.Context, s Service, _ none, progress progress) (Report, error) {
		return s.Doctor(ctx, progress)
	},
})

// Doctor makes the host check itself. progress, in bytes, may be nil.
func (c Calls) Doctor(ctx context.Context, progress func(done, total int64)) (Report, error) {
	return runDoctor.follow(ctx, c, none{}, progress)
}

var runScrub = declare(op[with[Scrub], Report]{
	id: "Scrub", route: "POST /v1/scrub", rule: need(operator, InCluster), job: "scrub",
	work: func(ctx context.Context, s Service, in with[Scrub], progress progress) (Report, error) {
		return s.Scrub(ctx, in.Body, progress)
	},
	unaudited: "its findings are",
})

// Scrub makes the host verify and repair what it stores. progress, in bytes, may be nil.
func (c Calls) Scrub(ctx context.Context, req Scrub, progress func(done, total int64)) (Report, error) {
	return runScrub.follow(ctx, c, with[Scrub]{req}, progress)
}

var runGC = declare(op[none, GC]{
	id: "GC", route: "POST /v1/gc", rule: need(operator, InCluster), job: "gc",
	work: func(ctx context.Context, s Service, _ none, progress progress) (GC, error) {
		return s.GC(ctx, progress)
	},
	unaudited: "it changes no volume",
})

// GC makes the host return unused space to the file system.
func (c Calls) GC(ctx context.Context, progress func(done, total int64)) (GC, error) {
	return runGC.follow(ctx, c, none{}, progress)
}

// GC makes the host return unused space to the file system. Each function that is not nil is told of the progress. The
// parameter is optional, because release 0.3 did not have it.
func (c *Client) GC(ctx context.Context, progress ...func(done, total int64)) (GC, error) {
	return c.Calls.GC(ctx, func(done, total int64) {
		for _, tell := range progress {
			if tell != nil {
				tell(done, total)
			}
		}
	})
}

var mountTree = declare(op[mounting, Mount]{
	id: "Mount", route: "PUT /v1/mounts/{dir}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in mounting) (Mount, error) {
		return s.Mount(ctx, in.Dir, in.Options)
	},
	audit: func(in mounting, _ Mount) Change {
		return changed(EventMount, in.Dir, "was added", "options", in.Options)
	},
})

// Mount mounts the tree of names at a folder of the host.
func (c Calls) Mount(ctx context.Context, dir, options string) (Mount, error) {
	return mountTree.call(ctx, c, mounting{dir, options})
}

var unmountTree = declare(op[mountPoint, Mount]{
	id: "Unmount", route: "DELETE /v1/mounts/{dir}", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in mountPoint) (Mount, error) {
		return Mount{Dir: in.Dir}, s.Unmount(ctx, in.Dir)
	},
	audit: func(in mountPoint, _ Mount) Change { return changed(EventMount, in.Dir, "was removed") },
})

// Unmount removes a mount.
func (c Calls) Unmount(ctx context.Context, dir string) error {
	return unmountTree.do(ctx, c, mountPoint{dir})
}

// Unmount removes a mount.
func (c *Client) Unmount(ctx context.Context, dir string) (Mount, error) {
	return unmountTree.call(ctx, c.Calls, mountPoint{dir})
}

var claimFile = declare(op[fileOf, none]{
	id: "Claim", route: "POST /v1/files/{id}/claim", rule: need(admin, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in fileOf) (none, error) {
		if err := needHost(ctx); err != nil {
			return none{}, err
		}
		return none{}, s.Claim(ctx, in.ID)
	},
	unaudited: "it is a step of a write",
})

// Claim makes the calling host the owner of a file.
func (c Calls) Claim(ctx context.Context, id scstore.VolumeID) error {
	return claimFile.do(ctx, c, fileOf{id})
}

var publishFile = declare(op[fileOf, Published]{
	id: "Publish", route: "POST /v1/files/{id}/publish", rule: need(admin, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in fileOf) (Published, error) {
		if err := needHost(ctx); err != nil {
			return Published{}, err
		}
		return s.Publish(ctx, in.ID)
	},
	unaudited: "it is a step of a read",
})

// Publish publishes the first bytes of a file for the calling host, and reports whether it has content.
func (c Calls) Publish(ctx context.Context, id scstore.VolumeID) (Published, error) {
	return publishFile.call(ctx, c, fileOf{id})
}

func needHost(ctx context.Context) error {
	if _, host := caller.Host(ctx); !host {
		return fmt.Errorf("only hosts of the cluster ask for this: %w", scstore.ErrInvalid)
	}
	return nil
}
