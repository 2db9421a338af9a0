package api

import (
	"fmt"
	"time"

	"scstore"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// Cluster describes the cluster as known to one host.
type Cluster struct {
	ID      string `json:"id"`
	Site    string `json:"site"` // of the responding host
	Host    string `json:"host"`
	Disk    string `json:"disk"`
	Listen  string `json:"listen"`  // UDP, between hosts; empty without a port
	Problem string `json:"problem"` // one sentence; empty if there is none
	// Unusable is why this host cannot change anything in the cluster now; empty if it can.
	Unusable string  `json:"unusable,omitempty"`
	Sites    []Site  `json:"sites"`    // by name
	Hosts    []Peer  `json:"hosts"`    // by name
	Groups   []Group `json:"groups"`   // by number
	Majority bool    `json:"majority"` // of every group, as known to this host

	Incarnation uint64   `json:"incarnation,omitempty"` // 1, and one more for each recovery
	Survives    Survival `json:"survives"`
}

// Survival says without which single site, and without which single host, a majority would be left now.
type Survival struct {
	Sites  []string `json:"sites"`
	Not    []string `json:"not"`              // the other ones
	Advice string   `json:"advice,omitempty"` // what to do if there are such

	Hosts      []string `json:"hosts"`
	NotHosts   []string `json:"not_hosts"`             // the other ones
	HostAdvice string   `json:"host_advice,omitempty"` // what to do if there are such
}

// Site is a failure domain.
type Site struct {
	Name    string   `json:"name"`
	ID      string   `json:"id"` // so far its name
	Hosts   []string `json:"hosts"`
	Voter   string   `json:"voter,omitempty"` // the first of its hosts that vote
	Volumes int      `json:"volumes"`         // owned by its hosts
}

// Peer is a host of the cluster. Only the list of hosts has its figures, from cpus to free_bytes, and only if it
// answers. Otherwise they are 0 in JSON, and Figures is nil in Go.
type Peer struct {
	Name      string   `json:"name"`
	ID        string   `json:"id"` // that of its disk
	Site      string   `json:"site"`
	Disk      string   `json:"disk"`
	State     string   `json:"state"` // joining, active, removed
	Addresses []string `json:"addresses"`
	Here      bool     `json:"here"`                // it is the responding host
	Reachable bool     `json:"reachable"`           // a connection is open
	Transport string   `json:"transport,omitempty"` // of that connection: udp, or tcp where UDP is blocked
	RTTMs     float64  `json:"rtt_ms,omitempty"`
	SkewMs    float64  `json:"skew_ms,omitempty"` // how far its clock is ahead of the responding host's
	SentBytes uint64   `json:"sent_bytes"`        // to it, in packets with their overhead
	Received  uint64   `json:"received_bytes"`
	LastError string   `json:"last_error,omitempty"`
	Volumes   int      `json:"volumes"` // owned by it

	Encryption Encryption `json:"encryption,omitempty"` // of its data directory, at its last start

	Witness bool        `json:"witness,omitempty"` // it votes, and has no volumes
	Spot    bool        `json:"spot"`              // its provider may take it
	Leaving *HostNotice `json:"leaving,omitempty"`
	AtRisk  *HostNotice `json:"at_risk,omitempty"`
	// Only Scheduling.HostList has these.
	PricePerHour float64            `json:"price_per_hour,omitempty"`
	SiteRTTMs    map[string]float64 `json:"site_rtt_ms,omitempty"` // from it to other sites
	*Figures                        // nil if it does not answer
}

// Group is a group of the log.
type Group struct {
	Number    uint64   `json:"number"`
	Leader    string   `json:"leader,omitempty"` // host; empty if none is known
	Preferred string   `json:"preferred,omitempty"`
	Voters    []string `json:"voters"`
	Applied   uint64   `json:"applied"`
}

// NewToken is a request for a token.
type NewToken struct {
	Site  string        `json:"site"`
	Valid time.Duration `json:"valid_ns"` // default an hour
}

// Token lets one host join.
type Token struct {
	ID        string    `json:"id"` // as in JoinToken
	Text      string    `json:"token"`
	Site      string    `json:"site"`
	ExpiresAt time.Time `json:"expires_at"`
}

// JoinToken describes a token without its secret.
type JoinToken struct {
	ID     string `json:"id"`
	Site   string `json:"site"`
	LeftMs int64  `json:"left_ms"`           // until it expires, at most
	UsedBy string `json:"used_by,omitempty"` // the host that joined with it
}

// HostRemoval is what a removal affected, or would affect.
type HostRemoval struct {
	Host    string   `json:"host"`
	DryRun  bool     `json:"dry_run"`
	Only    []string `json:"only_there"` // volumes whose newest data no other host has
	Records int      `json:"volumes"`    // volumes of which it had a copy

	Dependents []Dependent `json:"dependents,omitempty"` // all that depends on it

	Encryption Encryption `json:"encryption,omitempty"` // of its data directory
	Secrets    []Secret   `json:"secrets,omitempty"`    // what its disk can still open
	Warnings   []string   `json:"warnings,omitempty"`   // about hosts that do not refuse it yet
}

// Refusal returns why the host is not removed without force, or nil. The removal itself takes care of votes, sync copies
// and moves, and NAT connections are not worth a refusal.
func (r HostRemoval) Refusal() error {
	if len(r.Only) > 0 {
		err := fmt.Errorf("remove host %q: it owns, or has the only complete copy of, %s: %w",
			r.Host, plural.Count(len(r.Only), "volume"), scstore.ErrBusy)
		return scstore.Hint(err, "move or promote these volumes first, and export or remove those that are branches (%s); "+
			"scstore host remove HOST --force removes the host anyway, and loses the data that only it has", shell.Some(r.Only))
	}
	for _, d := range r.Dependents {
		if d.Kind == DependsAddress || d.Kind == DependsClient || d.Kind == DependsReader {
			err := fmt.Errorf("remove host %q: it has %v: %w", r.Host, d, scstore.ErrBusy)
			return scstore.Hint(err, "%s; or remove the host anyway with scstore host remove HOST --force", d.Hint)
		}
	}
	return nil
}

// Placement is a volume's policy.
type Placement struct {
	Volume   string   `json:"volume"`
	Sites    []string `json:"sites"`    // with a copy
	Mode     string   `json:"mode"`     // async, lazy, sync
	Failover string   `json:"failover"` // manual, auto
	// CopyCount asks for that many copies, the owner's included, at sites that scstore chooses. A request has it in
	// place of Sites; if it names sites, these count.
	CopyCount int `json:"copy_count,omitempty"`
	// FormerSite keeps a copy too, because the volume has left it for one of Sites. Requests do not set it.
	FormerSite string `json:"former_site,omitempty"`
	// LeavingSites keep their copies until the sites that replace them have theirs. Requests do not set it.
	LeavingSites []string `json:"leaving_sites,omitempty"`
	Inherited    bool     `json:"inherited,omitempty"` // from a folder; requests do not set it
	// With mode sync: after how long a site that lacks an epoch leaves the in-sync set. 0: 5 s; or Never.
	DegradeAfterMs int64 `json:"degrade_after_ms,omitempty"`
	// With failover auto: the owner's lease, 0 for 20 s; and the span of flushed writes that a takeover may lose.
	LeaseMs   int64 `json:"lease_ms,omitempty"`
	MaxLossMs int64 `json:"max_loss_ms,omitempty"`

	Protection *Protection `json:"protection,omitempty"`
	Copies     []CopyInfo  `json:"copies,omitempty"`
	// Warnings list the parts of the policy that have no effect yet.
	Warnings []string `json:"warnings,omitempty"`
	// From names the volume or the folder on which the placement is set. Requests do not set it.
	From string `json:"from,omitempty"`

	// LocalCopies asks for that many copies at the owner's site, the owner's included. Flushes wait for them, and Mode then describes the
	// other sites. CopyCount includes them.
	LocalCopies int `json:"local_copies,omitempty"`
}

// CopyInfo is one host's copy of a volume.
type CopyInfo struct {
	Host     string           `json:"host"`
	Site     string           `json:"site"`
	Position scstore.Position `json:"position"` // complete there
	Current  bool             `json:"current"`  // it is the newest committed one
	Partial  scstore.Position `json:"partial"`  // known there and fetched on read; zero: none
	Owner    bool             `json:"owner"`
	Lazy     bool             `json:"lazy"`               // the placement requires no more than Partial there
	Leftover bool             `json:"leftover,omitempty"` // no placement keeps it up to date
	Map      *Map             `json:"map,omitempty"`      // of a lazy copy
	Received *Received        `json:"received,omitempty"` // nil: nothing, or its host has not answered
	// Silent says that its host does not answer, so the other fields have only what that host reported last.
	Silent bool `json:"silent,omitempty"`
}

// Received counts the bytes that a host has fetched for a volume since its start, and the bytes that it saved.
type Received struct {
	Bytes              int64 `json:"bytes"`
	SavedByHoles       int64 `json:"saved_by_holes_bytes"`
	SavedByLineage     int64 `json:"saved_by_lineage_bytes"` // differences from the blocks' earlier content
	SavedByDigest      int64 `json:"saved_by_digest_bytes"`  // the same content in any volume of the project, or in a public image
	SavedByCompression int64 `json:"saved_by_compression_bytes"`
}

// Map is the state of a lazy copy, as reported by its host.
type Map struct {
	BehindMs     int64  `json:"behind_ms"`         // how long its host has known of a newer position; 0: it has the newest
	HereBytes    int64  `json:"here_bytes"`        // data that the host has
	MissingBytes int64  `json:"missing_bytes"`     // data that are fetched on read, including the base's
	Unknown      string `json:"unknown,omitempty"` // why the other fields are unknown
}

// Where lists the hosts that have a volume's data.
type Where struct {
	Owner     string           `json:"owner"` // host that writes; empty: none
	Site      string           `json:"site"`
	Here      string           `json:"here"` // role of the responding host: owner, replica, lazy, partial, none
	Phase     string           `json:"phase"`
	Fence     scstore.Fence    `json:"fence"`
	Head      scstore.Position `json:"head"` // newest committed position
	Copies    []CopyInfo       `json:"copies"`
	OnlyBytes int64            `json:"only_bytes"`        // data that only the owner has, flushed or not
	OnlyForMs int64            `json:"only_for_ms"`       // for how long; 0 if no other site should have a copy
	Unknown   string           `json:"unknown,omitempty"` // why the two fields above are unknown, or this may be outdated
	// OnlyAtMost says that OnlyBytes is an upper bound: the owner no longer has the position that the best copy shows.
	OnlyAtMost bool `json:"only_at_most,omitempty"`
	// OnlyAtSite says that OnlyBytes counts what no other site has. The local copies of the owner may have it.
	OnlyAtSite bool `json:"only_at_site,omitempty"`
	// OnlyForLonger says that OnlyForMs is a lower bound: the oldest write is from before a restart or a change of the owner.
	OnlyForLonger bool          `json:"only_for_longer,omitempty"`
	Tether        *Tether       `json:"tether,omitempty"`
	Announced     *Announcement `json:"announced,omitempty"` // a move that waits for a write at its destination
	Branches      []string      `json:"branches,omitempty"`  // NAME@diverged-FENCE
	Protection    *Protection   `json:"protection,omitempty"`
	IfLost        *IfLost       `json:"if_lost,omitempty"` // of a volume, or of its VM if it has one
	// BranchHosts has the hosts at which each of Branches can be read.
	BranchHosts map[string][]string `json:"branch_hosts,omitempty"`
	// Kept says why the responding host keeps positions of the volume, the highest priority first.
	Kept []KeptFor `json:"kept,omitempty"`
	// Depends lists the data that hosts lack, and which hosts have them.
	Depends []Dependency `json:"depends,omitempty"`
	// CanSwitchOff says for each site with a copy whether it can be switched off now
	// without losing data, and if not, why.
	CanSwitchOff []SwitchOff `json:"can_switch_off,omitempty"`
}

// Dependency is data that a host lacks of a volume that it owns or serves, or of that
// volume's base.
type Dependency struct {
	Host   string   `json:"host"`   // the host that lacks data
	Volume string   `json:"volume"` // the volume with missing data: this one, an image, VOLUME@SNAPSHOT
	On     []string `json:"on"`     // SITE/HOST, sorted: each of them has the data; empty if none is known
}

// SwitchOff is the answer for one site.
type SwitchOff struct {
	Site   string `json:"site"`
	OK     bool   `json:"ok"`
	Reason string `json:"reason,omitempty"`
}

// Tether describes the data that a new owner still lacks.
type Tether struct {
	Source       string `json:"source"`                // host that has them
	FromBackup   bool   `json:"from_backup,omitempty"` // no host has them: the volume is being restored
	MissingBytes int64  `json:"missing_bytes"`
	EtaMs        int64  `json:"eta_ms,omitempty"` // 0: unknown
}

// Move is a request for a planned hand-off.
type Move struct {
	To           string `json:"to" names:"place"`    // SITE or SITE/HOST
	WaitComplete bool   `json:"wait_complete"`       // transfer all data first
	IfUnused     bool   `json:"if_unused,omitempty"` // refuse while a program can write it at the owner
}

// MoveReport is the result of a hand-off.
type MoveReport struct {
	Volume       string           `json:"volume"`
	From         string           `json:"from"`
	To           string           `json:"to"`
	Position     scstore.Position `json:"position"` // last position of the old owner
	Fence        scstore.Fence    `json:"fence"`    // the new owner's
	PauseMs      float64          `json:"pause_ms"` // from when requests began to wait until the new owner could serve them
	RTTMs        float64          `json:"rtt_ms"`
	TotalMs      float64          `json:"total_ms"`
	MissingBytes int64            `json:"missing_bytes"` // not yet at the new owner
	OnlyAt       string           `json:"only_at,omitempty"`
	Interrupted  string           `json:"interrupted,omitempty"` // names the users that lose their connections

	// Unconfirmed says that the new owner has not reported in time that it serves the volume. It may lack more than
	// MissingBytes, and PauseMs is only a lower bound.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// Promote is a request for a forced promotion.
type Promote struct {
	To     string `json:"to" names:"place"` // SITE or SITE/HOST
	DryRun bool   `json:"dry_run"`
	// LoseEverything: proceed even if no reachable host has any data of the volume.
	LoseEverything bool `json:"lose_everything"`
}

// PromoteReport is the result of a forced promotion, or a preview.
type PromoteReport struct {
	Volume    string           `json:"volume"`
	DryRun    bool             `json:"dry_run"`
	Owner     string           `json:"owner"` // the old owner
	To        string           `json:"to"`
	Position  scstore.Position `json:"position"` // where the history continues
	Head      scstore.Position `json:"head"`     // newest committed position before
	Fence     scstore.Fence    `json:"fence"`
	Epochs    uint64           `json:"lost_epochs"`  // committed, but at no reachable host
	Bytes     *int64           `json:"lost_bytes"`   // in these epochs; null if no reachable host knows
	Extents   *uint64          `json:"lost_extents"` // as above
	Seconds   *float64         `json:"lost_seconds"` // between the newest commit that is kept and the newest one of all
	Anew      bool             `json:"begins_anew"`  // nothing of the volume's own data is kept: it is empty, or equal to its base
	SizeBytes int64            `json:"size_bytes"`
	Unknown   string           `json:"unknown"`   // what no reachable host can know: the owner's open epoch
	Reachable []string         `json:"reachable"` // hosts that answered
	Silent    []string         `json:"silent"`    // hosts that did not

	// Unconfirmed says that the new owner has not reported in time that it serves the volume.
	Unconfirmed bool `json:"unconfirmed,omitempty"`

	// SilentInSync names the hosts of the in-sync set, if none of them has answered. They may have flushed writes that are left out.
	SilentInSync []string `json:"silent_in_sync,omitempty"`

	// Degraded says that flushes now succeed without a site of the placement, although that never lets a copy leave the
	// in-sync set. A dry run does not set it.
	Degraded bool `json:"degraded,omitempty"`

	// Snapshots has the names of the volume's snapshots that lie in the lost epochs.
	Snapshots []string `json:"lost_snapshots,omitempty"`

	// Others has the reports of the other volumes of its VM, which are promoted with it.
	Others   []PromoteReport `json:"others,omitempty"`
	Warnings []string        `json:"warnings,omitempty"` // affinity rules that do not hold at the new host, and a full disk there
}

// PreviewPlacement asks which placement a volume would get.
type PreviewPlacement struct {
	Placement *Placement `json:"placement,omitempty"` // nil: if it inherited its placement again
}
