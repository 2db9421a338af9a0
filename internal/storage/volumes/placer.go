package volumes

import (
	"context"

	"scstore"
	"scstore/consensus/meta"
)

// Placer chooses hosts, by the rules of a volume and of its VM if it has one.
type Placer interface {
	// Destination returns the best host at the place that a query names, for a move or for a new volume.
	// Errors: ErrNotFound, ErrInvalid, ErrNoSpace, ErrUnreachable.
	Destination(ctx context.Context, q HostQuery) (meta.HostID, error)
	// HostsForCopy ranks the hosts that may have a copy of an image, without those of one site. That may be empty.
	HostsForCopy(ctx context.Context, q HostQuery, except meta.SiteID) ([]meta.Host, error)
	// NewOwner returns the host for a promote, and the affinity rules that do not hold there. It returns no host and no error
	// if the named place has only the present owner. Errors: as Destination.
	NewOwner(ctx context.Context, q HostQuery, loss Loss) (meta.HostID, []string, error)

	// *placement.Placer has the others, and says more.
	Allows(host meta.HostID, id scstore.VolumeID) error
	Confirm(ctx context.Context, host meta.HostID) error
	CheckSites(id scstore.VolumeID, g meta.GroupID, name string, sites []meta.SiteID) error
	BeginCreation(here meta.HostID, name string, sites []meta.SiteID, isVM bool) (end func(), err error)
}

// HostQuery asks for a host for a volume.
type HostQuery struct {
	Name      string           // whose rules hold
	Volume    scstore.VolumeID // zero if it does not exist yet
	Group     meta.GroupID
	To        string // only hosts at this SITE or SITE/HOST; empty: all
	DataBytes int64  // that a host without a copy needs
}

// Loss is what a promote has found out about the hosts of a volume.
type Loss struct {
	NewestAt     string        // the name of the host with the newest copy
	Silent       []meta.HostID // the hosts that have not answered
	OwnerAnswers bool
}
