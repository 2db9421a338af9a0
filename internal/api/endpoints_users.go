package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"scstore"
)

// UserKind says how something uses a volume. Later releases may add kinds.
type UserKind string

// The kinds of users.
const (
	UserVM     UserKind = "vm"     // a VM of scstore has it as a disk
	UserCD     UserKind = "cd"     // a VM of scstore has the image in its drive
	UserDomain UserKind = "domain" // a guest of libvirt
	UserQEMU   UserKind = "qemu"   // any other QEMU
	UserDevice UserKind = "device" // a block device of scstore nbd attach
	UserNBD    UserKind = "nbd"    // any other NBD client
	UserMount  UserKind = "mount"  // a program that has it open in a mount
	UserExport UserKind = "export" // a running export
	UserBackup UserKind = "backup" // a running backup
)

// VolumeUser is one user of a volume, an image, a snapshot or a restore point.
type VolumeUser struct {
	Kind  UserKind `json:"kind"`
	Name  string   `json:"name"`            // for people, as in: libvirt domain "web" (pid 812)
	Guest string   `json:"guest,omitempty"` // the name of the VM or the domain
	UUID  string   `json:"uuid,omitempty"`  // of a domain
	State string   `json:"state,omitempty"` // of a VM; "starting" for a domain that has not opened its disks yet
	Host  string   `json:"host,omitempty"`  // at which it is; empty for a VM without one

	Volume      scstore.VolumeID  `json:"volume_id"`
	Snapshot    string            `json:"snapshot,omitempty"` // or restore point; empty: the present content
	Writes      bool              `json:"writes"`             // it can write; NBD does not say whether a client means to
	Connections int               `json:"connections"`        // over NBD; a guest that is idle may have none
	Position    *scstore.Position `json:"position,omitempty"` // that it reads, if that is fixed
}

// String names the user and its host.
func (u VolumeUser) String() string {
	text := u.Name
	if u.Host != "" {
		text += " at host " + u.Host
	}
	if u.Snapshot != "" {
		text += " (reading @" + u.Snapshot + ")"
	}
	return text
}

// MaxNamedUsers limits the users that one message names.
const MaxNamedUsers = 8

// NameUsers names the first users of a list, each once.
func NameUsers(list []VolumeUser) string {
	var names []string
	for _, u := range list {
		names = append(names, u.String())
	}
	slices.Sort(names)
	if names = slices.Compact(names); len(names) > MaxNamedUsers {
		names = append(names[:MaxNamedUsers], fmt.Sprintf("and %d more", len(names)-MaxNamedUsers))
	}
	return strings.Join(names, ", ")
}

// Using has the calls by which hosts find and end the uses at other hosts.
type Using interface {
	// LocalUsers lists the users at this host, apart from its VMs, which the log knows.
	LocalUsers(ctx context.Context, q UserQuery) ([]VolumeUser, error)
	// Disconnect ends the NBD connections at this host to something that was removed by force.
	Disconnect(ctx context.Context, req Disconnect) error
}

// UserQuery selects users.
type UserQuery struct {
	Volume string `query:"volume_id" doc:"only the users of the volume or image with this id, and of its snapshots"`
	NBD    bool   `query:"nbd" doc:"leave out the programs that use a mount, which take longer to find"`
	Export string `query:"export" doc:"instead, the guests that have opened an export under this name; the state lost marks those that have lost it"`
}

// Disconnect names what was removed.
type Disconnect struct {
	Volume   scstore.VolumeID `json:"volume_id"`
	Snapshot string           `json:"snapshot,omitempty"` // empty: the volume with all its snapshots and restore points
}

var listLocalUsers = declare(op[UserQuery, []VolumeUser]{
	id: "LocalUsers", route: "GET /v1/uses", rule: need(reader, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in UserQuery) ([]VolumeUser, error) { return s.LocalUsers(ctx, in) },
})

// LocalUsers lists the guests, programs and jobs that use volumes at the host that answers, without its own VMs. List and
// Get show the users at all hosts.
func (c Calls) LocalUsers(ctx context.Context, q UserQuery) ([]VolumeUser, error) {
	return listLocalUsers.call(ctx, c, q)
}

var disconnectUsers = declare(op[with[Disconnect], none]{
	id: "Disconnect", route: "POST /v1/uses/disconnect", rule: need(admin, InCluster).orHost(),
	serve: func(ctx context.Context, s Service, in with[Disconnect]) (none, error) {
		if err := needHost(ctx); err != nil {
			return none{}, err
		}
		return none{}, s.Disconnect(ctx, in.Body)
	},
	unaudited: "it is a step of a removal",
})

// Disconnect ends the NBD connections to something that the calling host has removed by force.
func (c Calls) Disconnect(ctx context.Context, req Disconnect) error {
	return disconnectUsers.do(ctx, c, with[Disconnect]{req})
}

type showUsersKey struct{}

// ShowUsers marks the context of a List or a Get whose answer shall have the users. That takes a request to every host,
// which the calls that scstore makes for itself do without.
func ShowUsers(ctx context.Context) context.Context {
	return context.WithValue(ctx, showUsersKey{}, true)
}

// ShowsUsers reports whether ShowUsers has marked a context.
func ShowsUsers(ctx context.Context) bool { return ctx.Value(showUsersKey{}) != nil }
