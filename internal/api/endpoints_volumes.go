package api

import (
	"context"
	"strings"

	"scstore/internal/api/caller"
)

// Catalog manages the names.
type Catalog interface {
	// List returns everything of one kind, sorted by name.
	List(ctx context.Context, kind Kind) ([]Volume, error)
	// Get describes one. Errors: ErrNotFound, also if the name has another kind.
	Get(ctx context.Context, kind Kind, name string) (Volume, error)
	// CreateVolume creates a volume, durably. Errors: ErrExists, ErrInvalid, ErrNotFound
	// (of From), ErrNoSpace.
	CreateVolume(ctx context.Context, req CreateVolume) (Volume, error)
	// CreateSnapshot creates a snapshot of the volume's current content, durably; name is
	// VOLUME@SNAPSHOT. progress, in bytes, is called from one goroutine. Errors:
	// ErrNotFound, ErrExists, ErrInvalid.
	CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (Volume, error)
	// Diff lists the ranges from offset on that may differ between two snapshots of a volume,
	// at most MaxDiffRanges. Errors: ErrNotFound, ErrInvalid, ErrAbsent if one of them is not
	// at this host.
	Diff(ctx context.Context, name, since string, offset int64) (Diff, error)
	// Rollback resets a volume to VOLUME@SNAPSHOT, durably. progress is as for
	// CreateSnapshot. Errors: ErrNotFound, ErrInvalid, ErrBusy (connections).
	Rollback(ctx context.Context, name string, o RemoveOptions, progress func(done, total int64)) (Rollback, error)
	// Flatten frees a clone from its base, durably, while it is in use. It can be repeated.
	// progress is as for CreateSnapshot. Errors: ErrNotFound, ErrInvalid, ErrNoSpace, ErrBusy
	// (a move, branches that need the base, a host of an earlier release).
	Flatten(ctx context.Context, name string, o FlattenOptions, progress func(done, total int64)) (Flatten, error)
	// Resize enlarges a volume, durably. It can be repeated. Errors: ErrNotFound, ErrInvalid
	// for a smaller size, ErrBusy during a move, ErrNoSpace.
	Resize(ctx context.Context, name string, sizeBytes int64) (Volume, error)
	// Rename gives a volume, an image, or a folder with all its contents another name,
	// durably. Its users notice nothing. Errors: ErrNotFound, ErrExists, ErrInvalid.
	Rename(ctx context.Context, kind Kind, name, to string) (Volume, error)
	// PreviewRename is the dry run of Rename.
	PreviewRename(ctx context.Context, kind Kind, name, to string) (Volume, error)
	// Remove removes a volume, an image, a snapshot or an empty folder, durably. Errors:
	// ErrNotFound, ErrBusy (clones, snapshots, connections, names in the folder).
	Remove(ctx context.Context, kind Kind, name string, o RemoveOptions) (Removal, error)
}

type (
	ofKind struct {
		Kind Kind `server:"kind"`
	}
	namedOfKind struct {
		Kind Kind   `server:"kind"`
		Name string `path:"name"`
	}
	removalOfKind struct {
		Kind Kind   `server:"kind"`
		Name string `path:"name"`
		RemoveOptions
	}
	renaming struct {
		Kind Kind   `server:"kind"`
		Name string `path:"name"`
		Body Rename
	}
	flattening struct {
		Name string `path:"name"`
		FlattenOptions
	}
	diffRequest struct {
		Name   string `path:"name"`
		Since  string `query:"since" doc:"an older snapshot, as VOLUME@SNAPSHOT"`
		Offset int64  `query:"offset" doc:"in bytes: next_bytes of the last answer"`
	}
)

var volumesAndImages = []Kind{KindVolume, KindImage}

func listOfKind(ctx context.Context, s Service, in ofKind) (List, error) {
	v, err := s.List(ctx, in.Kind)
	if v == nil {
		v = []Volume{}
	}
	return List{Volumes: v}, err
}

var (
	listVolumes = declare(op[ofKind, List]{id: "List", route: "GET /v1/{kind}", rule: need(reader, InAny), kinds: volumesAndImages, serve: listOfKind})
	listTrash   = declare(op[ofKind, List]{id: "List", route: "GET /v1/{kind}", rule: need(reader, InCluster), kinds: []Kind{KindTrash}, serve: listOfKind})
)

// List returns the volumes, the images, or the content of the trash, sorted by name.
func (c Calls) List(ctx context.Context, kind Kind) ([]Volume, error) {
	list := listVolumes
	if kind == KindTrash {
		list = listTrash
	}
	l, err := list.call(ctx, c, ofKind{kind})
	return l.Volumes, err
}

var getVolume = declare(op[namedOfKind, Volume]{
	id: "Get", route: "GET /v1/{kind}/{name}", rule: need(reader, InName).orHost(), kinds: volumesAndImages,
	serve: func(ctx context.Context, s Service, in namedOfKind) (Volume, error) {
		return s.Get(ctx, in.Kind, in.Name)
	},
})

// Get describes a volume, an image or a snapshot.
func (c Calls) Get(ctx context.Context, kind Kind, name string) (Volume, error) {
	return getVolume.call(ctx, c, namedOfKind{kind, name})
}

var createVolume = declare(op[with[CreateVolume], Volume]{
	id: "CreateVolume", route: "POST /v1/volumes", rule: need(operator, InAny).orHost(), created: true,
	serve: func(ctx context.Context, s Service, in with[CreateVolume]) (Volume, error) {
		return s.CreateVolume(ctx, in.Body)
	},
	audit: func(in with[CreateVolume], v Volume) Change {
		return changed(KindVolume, in.Body.Name, "was created", "size_bytes", number(v.SizeBytes), "from", in.Body.From)
	},
})

// CreateVolume creates a volume, durably.
func (c Calls) CreateVolume(ctx context.Context, req CreateVolume) (Volume, error) {
	return createVolume.call(ctx, c, with[CreateVolume]{req})
}

var renameVolume = declare(op[renaming, Volume]{
	id: "Rename", route: "POST /v1/{kind}/{name}/rename", rule: need(operator, InName), kinds: volumesAndImages,
	serve: func(ctx context.Context, s Service, in renaming) (Volume, error) {
		return s.Rename(ctx, in.Kind, in.Name, in.Body.To)
	},
	rearranges: rearrangedByRename,
	audit: func(in renaming, v Volume) Change {
		return changed(v.Kind, in.Name, "was renamed to "+in.Body.To, "to", in.Body.To)
	},
})

// Rename gives a volume, an image or a folder another name, durably.
func (c Calls) Rename(ctx context.Context, kind Kind, name, to string) (Volume, error) {
	return renameVolume.call(ctx, c, renaming{kind, name, Rename{To: to}})
}

var previewRename = declare(op[renaming, Volume]{
	id: "PreviewRename", route: "POST /v1/{kind}/{name}/rename/preview", rule: need(operator, InName), kinds: volumesAndImages,
	serve: func(ctx context.Context, s Service, in renaming) (Volume, error) {
		return s.PreviewRename(ctx, in.Kind, in.Name, in.Body.To)
	},
	rearranges: func(in renaming) Rearrangement {
		r := rearrangedByRename(in)
		r.DryRun = true
		return r
	},
	unaudited: "it changes nothing",
})

// PreviewRename answers as Rename would, and changes nothing.
func (c Calls) PreviewRename(ctx context.Context, kind Kind, name, to string) (Volume, error) {
	return previewRename.call(ctx, c, renaming{kind, name, Rename{To: to}})
}

var resizeVolume = declare(op[namedWith[Resize], Volume]{
	id: "Resize", route: "POST /v1/volumes/{name}/resize", rule: need(operator, InName).orHost(),
	serve: func(ctx context.Context, s Service, in namedWith[Resize]) (Volume, error) {
		return s.Resize(ctx, in.Name, in.Body.SizeBytes)
	},
	audit: func(in namedWith[Resize], _ Volume) Change {
		size := number(in.Body.SizeBytes)
		return changed(KindVolume, in.Name, "was enlarged to "+size+" bytes", "size_bytes", size)
	},
})

// Resize enlarges a volume, durably.
func (c Calls) Resize(ctx context.Context, name string, sizeBytes int64) (Volume, error) {
	return resizeVolume.call(ctx, c, namedWith[Resize]{name, Resize{SizeBytes: sizeBytes}})
}

var removeVolume = declare(op[removalOfKind, Removal]{
	id: "Remove", route: "DELETE /v1/{kind}/{name}", rule: need(operator, InName).orHost(), kinds: volumesAndImages,
	serve: func(ctx context.Context, s Service, in removalOfKind) (Removal, error) {
		return s.Remove(ctx, in.Kind, in.Name, in.RemoveOptions)
	},
	audit: func(in removalOfKind, v Removal) Change {
		return changed(v.Volume.Kind, in.Name, "was removed").unless(in.DryRun)
	},
})

// Remove removes a volume, an image, a snapshot or an empty folder, durably.
func (c Calls) Remove(ctx context.Context, kind Kind, name string, o RemoveOptions) (Removal, error) {
	return removeVolume.call(ctx, c, removalOfKind{kind, name, o})
}

var createSnapshot = declare(op[named, Volume]{
	id: "CreateSnapshot", route: "POST /v1/volumes/{name}/snapshot", rule: need(operator, InName).orHost(), job: "snapshot", despiteLock: true,
	work: func(ctx context.Context, s Service, in named, progress progress) (Volume, error) {
		return s.CreateSnapshot(ctx, in.Name, progress)
	},
	audit: func(in named, _ Volume) Change { return changed(KindSnapshot, in.Name, "was created") },
})

// CreateSnapshot creates a snapshot of a volume's current content, durably. The name is VOLUME@SNAPSHOT.
// progress, in bytes, may be nil.
func (c Calls) CreateSnapshot(ctx context.Context, name string, progress func(done, total int64)) (Volume, error) {
	return createSnapshot.follow(ctx, c, named{name}, progress)
}

var rollbackVolume = declare(op[removal, Rollback]{
	id: "Rollback", route: "POST /v1/volumes/{name}/rollback", rule: need(operator, InName).orHost(), job: "rollback",
	work: func(ctx context.Context, s Service, in removal, progress progress) (Rollback, error) {
		return s.Rollback(ctx, in.Name, in.RemoveOptions, progress)
	},
	audit: func(in removal, v Rollback) Change {
		volume, _, _ := strings.Cut(in.Name, "@")
		return changed(KindVolume, volume, "was rolled back to "+in.Name, "snapshot", in.Name, "lost_bytes", number(v.LostBytes), "undo", v.Undo).unless(in.DryRun)
	},
})

// Rollback resets a volume to a snapshot, durably. The name is VOLUME@SNAPSHOT. progress, in bytes, may be nil.
func (c Calls) Rollback(ctx context.Context, name string, o RemoveOptions, progress func(done, total int64)) (Rollback, error) {
	return rollbackVolume.follow(ctx, c, removal{name, o}, progress)
}

var flattenVolume = declare(op[flattening, Flatten]{
	id: "Flatten", route: "POST /v1/volumes/{name}/flatten", rule: need(operator, InName).orHost(), job: "flatten",
	work: func(ctx context.Context, s Service, in flattening, progress progress) (Flatten, error) {
		return s.Flatten(ctx, in.Name, in.FlattenOptions, progress)
	},
	audit: func(in flattening, v Flatten) Change {
		return changed(KindVolume, in.Name, "was freed from its base", "copied_bytes", number(v.CopiedBytes)).unless(in.DryRun || !v.HadBase)
	},
})

// Flatten frees a clone from its base while it is in use, so that the base can be removed. It can be repeated.
// progress, in bytes, may be nil.
func (c Calls) Flatten(ctx context.Context, name string, o FlattenOptions, progress func(done, total int64)) (Flatten, error) {
	return flattenVolume.follow(ctx, c, flattening{name, o}, progress)
}

var diffSnapshots = declare(op[diffRequest, Diff]{
	id: "Diff", route: "GET /v1/volumes/{name}/diff", rule: need(reader, InName),
	also: func(ctx context.Context, in diffRequest) error {
		return caller.Need(ctx, reader, in.Since)
	},
	serve: func(ctx context.Context, s Service, in diffRequest) (Diff, error) {
		return s.Diff(ctx, in.Name, in.Since, in.Offset)
	},
})

// Diff lists the ranges from an offset on that may differ between two snapshots of a volume.
func (c Calls) Diff(ctx context.Context, name, since string, offset int64) (Diff, error) {
	return diffSnapshots.call(ctx, c, diffRequest{name, since, offset})
}
