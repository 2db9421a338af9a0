package api

import (
	"context"
	"time"

	"scstore/internal/api/caller"
)

// Announcing has the calls for guests that another platform runs.
type Announcing interface {
	// Announce announces a move, and returns when the exports at the destination are writable. It can be repeated.
	// Errors: those of Move; ErrBusy if another move is announced; ErrInvalid if the volumes have different owners.
	Announce(ctx context.Context, req Announce, progress func(done, total int64)) (Announcement, error)
	// CancelAnnouncement ends the announcement of a volume, for all its volumes. Errors: ErrNotFound; ErrExists if they
	// have moved.
	CancelAnnouncement(ctx context.Context, name string) (Announcement, error)
	// VolumeWriters names the programs that can write a volume at this host. Errors: ErrNotFound.
	VolumeWriters(ctx context.Context, name string) (Writers, error)
	// CreateSnapshots is CreateSnapshot for several volumes of one owner, at one point in the order of their writes.
	CreateSnapshots(ctx context.Context, req CreateSnapshots, progress func(done, total int64)) (List, error)
}

// LibvirtService connects a host with the libvirt daemon of its machine.
type LibvirtService interface {
	// SetLibvirt opens the NBD socket for libvirt's guests, now and at each start. Errors: ErrInvalid, ErrBusy.
	SetLibvirt(ctx context.Context, req Libvirt) (Libvirt, error)
	// LibvirtHook acts on a call of libvirt's hook. Errors: ErrBusy if a disk is written by another guest; those of
	// Announce and Move.
	LibvirtHook(ctx context.Context, req LibvirtEvent) error
	// OfferToLibvirt lets QEMU's user open an export at this host for ten minutes. Errors: ErrBusy.
	OfferToLibvirt(ctx context.Context, req LibvirtOffer) error
}

// How long an announcement lasts while no client is connected at its destination.
const (
	DefaultExpiry = 10 * time.Minute
	MinExpiry     = time.Second
	MaxExpiry     = 24 * time.Hour
)

// Announce is a request for a move that waits for the first write at its destination.
type Announce struct {
	Volumes      []string `json:"volumes" names:"volume"`
	To           string   `json:"to" names:"place"`        // SITE or SITE/HOST
	ExpiresMs    int64    `json:"expires_ms,omitempty"`    // as in Announcement; 0: ten minutes
	WaitComplete bool     `json:"wait_complete,omitempty"` // transfer all data first
}

// Announcement is a move that waits for the first write at its destination.
type Announcement struct {
	Volumes   []string `json:"volumes"` // that move together, sorted
	From      string   `json:"from"`
	To        string   `json:"to"`
	ExpiresMs int64    `json:"expires_ms"` // it ends when no client was connected at the destination for so long

	Interrupted string `json:"interrupted,omitempty"` // in the answer to Announce: the readers at the destination that the move will disconnect
}

// Writers lists the programs that can write a volume at one host.
type Writers struct {
	Writers []string `json:"writers"`
	Domain  string   `json:"domain,omitempty"` // the one among them that uses the socket for libvirt
}

// CreateSnapshots is a request for snapshots that belong together.
type CreateSnapshots struct {
	Names []string `json:"names" names:"volume"` // each is VOLUME@SNAPSHOT
}

// Libvirt says how the guests of libvirt reach a host.
type Libvirt struct {
	Socket string `json:"socket"` // absolute path of their NBD socket; empty: there is none
	UID    int    `json:"uid"`    // of the user as whom QEMU runs, who owns the socket
}

// LibvirtEvent is a call of libvirt's hook, with the parts of the domain that belong to scstore.
type LibvirtEvent struct {
	Operation string   `json:"operation"` // migrate, restore, prepare or release
	Domain    string   `json:"domain"`
	Volumes   []string `json:"volumes,omitempty" names:"volume"` // that the domain writes
	Reads     []string `json:"reads,omitempty" names:"volume"`   // its read-only disks, and those beneath overlays
	Cards     []string `json:"cards,omitempty"`                  // the network devices of its ports

	// Only restore and release have these, which bind saved memory to the content of the disks.
	Run         string `json:"run,omitempty"`          // the mark of one run of the domain, which libvirt saves with its memory
	ManagedSave string `json:"managed_save,omitempty"` // identifies the file of virsh managedsave, if there is one
	Unsaved     bool   `json:"unsaved,omitempty"`      // libvirt says that the domain has ended without saving its memory
}

// LibvirtOffer names a disk that is about to be added to a running domain.
type LibvirtOffer struct {
	Export string `json:"export" names:"volume"` // a volume, an image or a snapshot
}

var announceMove = declare(op[with[Announce], Announcement]{
	id: "Announce", route: "POST /v1/announcements", rule: need(operator, InAny).orHost(), job: "announce",
	also: func(ctx context.Context, in with[Announce]) error {
		return caller.Need(ctx, operator, in.Body.Volumes...)
	},
	work: func(ctx context.Context, s Service, in with[Announce], progress progress) (Announcement, error) {
		return s.Announce(ctx, in.Body, progress)
	},
	audit: func(in with[Announce], v Announcement) Change {
		return changed(KindVolume, firstName(in.Body.Volumes), "moves to "+v.To+" with the first write there", "from", v.From, "to", v.To, "volumes", number(len(v.Volumes)))
	},
})

// firstName returns the subject of an event about several names. The others may be in other projects, whose names its
// readers must not see.
func firstName(names []string) string { return commas(names[:min(len(names), 1)]) }

// Announce announces a move of volumes: their exports at the destination become writable, and the first write there hands
// them over. So does the end of the owner's last writing connection. progress, in bytes, may be nil.
func (c Calls) Announce(ctx context.Context, req Announce, progress func(done, total int64)) (Announcement, error) {
	return announceMove.follow(ctx, c, with[Announce]{req}, progress)
}

var cancelAnnouncement = declare(op[named, Announcement]{
	id: "CancelAnnouncement", route: "DELETE /v1/volumes/{name}/announcement", rule: need(operator, InName),
	serve: func(ctx context.Context, s Service, in named) (Announcement, error) {
		return s.CancelAnnouncement(ctx, in.Name)
	},
	audit: func(in named, v Announcement) Change {
		return changed(KindVolume, in.Name, "no longer moves to "+v.To, "to", v.To)
	},
})

// CancelAnnouncement ends the announced move of a volume, and of those that were announced with it.
func (c Calls) CancelAnnouncement(ctx context.Context, name string) (Announcement, error) {
	return cancelAnnouncement.call(ctx, c, named{name})
}

var listWriters = declare(op[named, Writers]{
	id: "VolumeWriters", route: "GET /v1/volumes/{name}/writers", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in named) (Writers, error) { return s.VolumeWriters(ctx, in.Name) },
})

// VolumeWriters names the programs that can write a volume at the host that answers.
func (c Calls) VolumeWriters(ctx context.Context, name string) (Writers, error) {
	return listWriters.call(ctx, c, named{name})
}

var createSnapshots = declare(op[with[CreateSnapshots], List]{
	id: "CreateSnapshots", route: "POST /v1/snapshots", rule: need(operator, InAny).orHost(), job: "snapshots",
	also: func(ctx context.Context, in with[CreateSnapshots]) error {
		return caller.Need(ctx, operator, in.Body.Names...)
	},
	work: func(ctx context.Context, s Service, in with[CreateSnapshots], progress progress) (List, error) {
		return s.CreateSnapshots(ctx, in.Body, progress)
	},
	audit: func(in with[CreateSnapshots], _ List) Change {
		return changed(KindSnapshot, firstName(in.Body.Names), "was created together with others", "snapshots", number(len(in.Body.Names)))
	},
})

// CreateSnapshots creates snapshots of several volumes of one owner, durably. They show one point in the order of all
// writes, as after a loss of power. progress, in bytes, may be nil.
func (c Calls) CreateSnapshots(ctx context.Context, req CreateSnapshots, progress func(done, total int64)) (List, error) {
	return createSnapshots.follow(ctx, c, with[CreateSnapshots]{req}, progress)
}

var setLibvirt = declare(op[with[Libvirt], Libvirt]{
	id: "SetLibvirt", route: "PUT /v1/libvirt", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in with[Libvirt]) (Libvirt, error) {
		return s.SetLibvirt(ctx, in.Body)
	},
	audit: func(_ with[Libvirt], v Libvirt) Change {
		if v.Socket == "" {
			return changed(EventHost, "libvirt", "is no longer served")
		}
		return changed(EventHost, "libvirt", "is served", "socket", v.Socket, "uid", number(v.UID))
	},
})

// SetLibvirt opens the NBD socket for the guests of libvirt, now and at each start of the host. An empty path closes it.
// It is only for users of the host's machine.
func (c Calls) SetLibvirt(ctx context.Context, req Libvirt) (Libvirt, error) {
	return setLibvirt.call(ctx, c, with[Libvirt]{req})
}

var libvirtHook = declare(op[with[LibvirtEvent], none]{
	id: "LibvirtHook", route: "POST /v1/libvirt/hook", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in with[LibvirtEvent]) (none, error) {
		return none{}, s.LibvirtHook(ctx, in.Body)
	},
	unaudited: "the moves that it makes are audited",
})

// LibvirtHook prepares the disks and ports of a domain that libvirt starts or receives at this host, or releases them.
func (c Calls) LibvirtHook(ctx context.Context, req LibvirtEvent) error {
	_, err := libvirtHook.call(ctx, c, with[LibvirtEvent]{req})
	return err
}

var offerToLibvirt = declare(op[with[LibvirtOffer], none]{
	id: "OfferToLibvirt", route: "POST /v1/libvirt/offers", rule: need(admin, InCluster),
	serve: func(ctx context.Context, s Service, in with[LibvirtOffer]) (none, error) {
		return none{}, s.OfferToLibvirt(ctx, in.Body)
	},
	audit: func(in with[LibvirtOffer], _ none) Change {
		return changed(KindVolume, in.Body.Export, "was offered to the guests of libvirt")
	},
})

// OfferToLibvirt lets QEMU's user open an export at this host for ten minutes, so that it can be added to a running domain.
func (c Calls) OfferToLibvirt(ctx context.Context, req LibvirtOffer) error {
	_, err := offerToLibvirt.call(ctx, c, with[LibvirtOffer]{req})
	return err
}
