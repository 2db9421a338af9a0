package api

import (
	"slices"
	"time"

	"scstore"
)

// SpaceQuery selects what is counted.
type SpaceQuery struct {
	Name string `query:"name" names:"volume" doc:"only this volume or image, or everything in FOLDER/; a slash alone selects all names, without the figures of hosts"`
	Here bool   `query:"here" doc:"only at the host that answers"`
}

// Space says what takes the space of the hosts. What could not be counted is unknown, and never zero.
type Space struct {
	Hosts     []HostSpace     `json:"hosts"`     // by name; only without a name, and for readers of the cluster
	Projects  []ProjectSpace  `json:"projects"`  // by name; only those that were counted whole
	Volumes   []VolumeSpace   `json:"volumes"`   // by name, then by host
	Snapshots []SnapshotSpace `json:"snapshots"` // by volume, the oldest first
}

// SpaceUse divides stored data by the reason to keep them. Each byte counts once. The data of a base count for the base.
type SpaceUse struct {
	LiveBytes     int64 `json:"live_bytes"`     // the present content
	SnapshotBytes int64 `json:"snapshot_bytes"` // older data that snapshots, or the bases of clones, show
	HeldBytes     int64 `json:"held_bytes"`     // older data that only copies or readers need, and data without a name
	HistoryBytes  int64 `json:"history_bytes"`  // older data that restore points show, and no snapshot
	TrashBytes    int64 `json:"trash_bytes"`    // all data of removed volumes that are still kept
}

// Bytes returns the sum.
func (u SpaceUse) Bytes() int64 {
	return u.LiveBytes + u.SnapshotBytes + u.HeldBytes + u.HistoryBytes + u.TrashBytes
}

// Add adds another use.
func (u *SpaceUse) Add(more SpaceUse) {
	u.LiveBytes += more.LiveBytes
	u.SnapshotBytes += more.SnapshotBytes
	u.HeldBytes += more.HeldBytes
	u.HistoryBytes += more.HistoryBytes
	u.TrashBytes += more.TrashBytes
}

// HostSpace is the space of one host.
type HostSpace struct {
	Host    string     `json:"host"`
	Site    string     `json:"site"`
	Use     *SpaceUse  `json:"use,omitempty"`     // of all its volumes and copies
	Disk    *DiskSpace `json:"disk,omitempty"`    // the file system of its folder
	Unknown string     `json:"unknown,omitempty"` // why use or disk is missing
}

// DiskSpace is the space of a host's file system.
type DiskSpace struct {
	TotalBytes int64 `json:"total_bytes"`
	FreeBytes  int64 `json:"free_bytes"`
	// ReclaimableBytes are removed and overwritten data, and files that are kept for reuse. Guests can use them in
	// addition to the free bytes.
	ReclaimableBytes int64 `json:"reclaimable_bytes"`
	// AvailableBytes is about what guests can still write: both of these, without the host's reserve.
	AvailableBytes int64 `json:"available_bytes"`
	// ReservedBytes is the part of that which accepted moves, copies and other commands still need.
	ReservedBytes int64 `json:"reserved_bytes,omitempty"`
	// RoomBytes is the most data that a further command may bring, if the host gives up its caches, its trash and its
	// spare copies. Releases up to 0.4 do not say it.
	RoomBytes *int64 `json:"room_bytes,omitempty"`
	// NoInodes says that the file system takes no more files. Then its free bytes count as neither available nor as room.
	NoInodes bool `json:"no_inodes,omitempty"`
}

// ProjectSpace is the space of a project at all hosts.
type ProjectSpace struct {
	Name         string   `json:"name"`
	Use          SpaceUse `json:"use"`                     // without the unknown hosts
	UnknownHosts []string `json:"unknown_hosts,omitempty"` // have data of it that were not counted
}

// VolumeSpace is the space of a volume, an image or a branch at one host.
type VolumeSpace struct {
	Name    string           `json:"name"` // its id if it has none: it was removed, or is being made
	ID      scstore.VolumeID `json:"id"`
	Host    string           `json:"host"`
	Use     *SpaceUse        `json:"use,omitempty"`
	Unknown string           `json:"unknown,omitempty"`  // why use is missing
	Kept    []KeptFor        `json:"kept,omitempty"`     // why the host has it, the highest priority first
	InTrash bool             `json:"in_trash,omitempty"` // it was removed, and had this name
	BaseOf  string           `json:"base_of,omitempty"`  // if it has no name: a clone at this host for which it stays
}

// SnapshotSpace says what the removal of one snapshot would free. Data that it shares with another one count for neither.
type SnapshotSpace struct {
	Name      string     `json:"name"` // VOLUME@SNAPSHOT
	CreatedAt *time.Time `json:"created_at,omitempty"`
	HasClones bool       `json:"has_clones"` // clones or branches are based on its content
	Frees     Freed      `json:"frees"`
}

// Freed is the space that a removal makes reclaimable.
type Freed struct {
	Bytes        int64     `json:"bytes"`                   // at once, at all hosts that are not unknown
	LaterBytes   int64     `json:"later_bytes"`             // more, once copies, readers and restore points do not need them
	Hosts        []FreedAt `json:"hosts,omitempty"`         // the parts of these sums, by host
	UnknownHosts []string  `json:"unknown_hosts,omitempty"` // have data of it that were not counted
	// TrashHosts are former owners that may have writes which no other host has. These go to the trash, and keep the
	// volume's data at that host.
	TrashHosts []string `json:"trash_hosts,omitempty"`
}

// FreedAt is the part of Freed at one host.
type FreedAt struct {
	Host       string `json:"host"`
	Bytes      int64  `json:"bytes"`
	LaterBytes int64  `json:"later_bytes"`
}

// AddAt adds bytes at one host.
func (f *Freed) AddAt(at FreedAt) {
	f.Bytes, f.LaterBytes = f.Bytes+at.Bytes, f.LaterBytes+at.LaterBytes
	if i := slices.IndexFunc(f.Hosts, func(o FreedAt) bool { return o.Host == at.Host }); i >= 0 {
		f.Hosts[i].Bytes += at.Bytes
		f.Hosts[i].LaterBytes += at.LaterBytes
	} else if at.Bytes+at.LaterBytes > 0 {
		f.Hosts = append(f.Hosts, at)
	}
}

// Add adds what the removal of another volume's data frees.
func (f *Freed) Add(more Freed) {
	for _, at := range more.Hosts {
		f.AddAt(at)
	}
	f.UnknownHosts = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.UnknownHosts, more.UnknownHosts))))
	f.TrashHosts = slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.TrashHosts, more.TrashHosts))))
}

// KeptFor is one reason for which a host keeps positions of a volume.
type KeptFor struct {
	Reason string `json:"reason"`
	// Priority says what goes when the host is short of space: first cache, then spare, and last the old position of a slow follower.
	Priority  string           `json:"priority"`
	Host      string           `json:"host,omitempty"` // the other host for which they are kept
	Whole     bool             `json:"whole"`          // with all their blocks; otherwise as maps
	Positions int              `json:"positions"`      // how many
	Newest    scstore.Position `json:"newest"`
}
