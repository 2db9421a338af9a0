package members

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

// Limits of the state about a cluster.
const (
	MaxSites        = 256
	MaxSiteVoters   = 8
	MaxAddresses    = 16 // of a host
	MaxAddressBytes = 255
	MaxTokens       = 1024
	MaxGroups       = 256
	MaxMembers      = 256 // of a group, and so hosts of a cluster
	MaxEarlyMembers = 64  // the same, below subject.LevelVoters
)

// Cluster identifies a cluster. Incarnation increases when the cluster continues after the
// loss of a majority: members of earlier incarnations are refused.
type Cluster struct {
	ID          scstore.ClusterID
	Incarnation uint64 // from 1
}

// Site is a failure domain, with the disks that vote for it.
type Site struct {
	Name   scstore.SiteID
	Voters []scstore.DiskID // ascending
}

// HostState is the state of a host in the cluster.
type HostState uint8

// The states of a host; stored, never renumber.
const (
	HostJoining HostState = 1 // known, but not a member of groups yet
	HostActive  HostState = 2
	HostRemoved HostState = 3 // its disk id is never used again
)

// Fingerprint identifies a host's key. The state does not look into it.
type Fingerprint [32]byte

// Host is a machine of the cluster.
type Host struct {
	Disk        scstore.DiskID
	Name        string // one segment of a name
	Site        scstore.SiteID
	State       HostState
	Witness     bool // votes, and holds no volumes
	Fingerprint Fingerprint
	Addresses   []string // "host:port", the preferred first
	Boots       uint64   // number of its latest registered start
	BootNonce   [16]byte // random, new at each start
	RemovedAt   uint64   // State.Applied at that time; 0: not removed
	Spot        bool     // see SetSpot
	Mark        Mark
}

// Token admits one host to a site, once, until its lease ends.
type Token struct {
	Hash    subject.TokenHash
	Site    scstore.SiteID
	LeaseMs int64          // remaining time (Lease)
	Renewal uint64         // see Lease
	UsedBy  scstore.DiskID // empty: unused
}

// members are the Raft replica ids of one group. No id is used twice.
type members struct {
	Group scstore.GroupID
	Last  uint64
	List  []Member // ascending by disk
}

// Member is a disk's membership in a group.
type Member struct {
	Disk    scstore.DiskID
	Replica uint64 // Raft's replica id, from 1
}

// SetCluster sets the cluster's id, or increases its incarnation. Repeating it has no
// effect. Errors: ErrInvalid for another cluster or a lower incarnation.
type SetCluster struct{ Cluster }

// SetSite creates a site or sets its voters, which must be hosts of the site. Errors:
// ErrNotFound (a voter), ErrNoSpace.
type SetSite struct{ Site }

// RemoveSite removes a site without hosts. If the site does not exist, this is no error.
// Errors: ErrBusy.
type RemoveSite struct{ Name scstore.SiteID }

// AddHost adds a host in state joining. Repeating it has no effect. Errors: ErrNotFound (the
// site), ErrExists (the name, or the disk under another name), ErrInvalid for a disk that
// was removed, ErrNoSpace.
type AddHost struct {
	Disk        scstore.DiskID
	Name        string
	Site        scstore.SiteID
	Witness     bool
	Fingerprint Fingerprint
	Addresses   []string
}

// UpdateHost sets a host's addresses and fingerprint, and makes it active if requested.
// Errors: ErrNotFound, ErrFenced for a disk that was removed.
type UpdateHost struct {
	Disk        scstore.DiskID
	Active      bool
	Fingerprint Fingerprint
	Addresses   []string
}

// Boot registers a start of a host. N is one more than at its last start. Nonce is random
// and new at each start. So a proposal may be repeated, but a host that was copied, or
// restored from a snapshot, is detected: it must not vote twice. Errors: ErrNotFound,
// ErrFenced for an N that another start has registered, ErrFenced for a disk that was
// removed.
type Boot struct {
	Disk  scstore.DiskID
	N     uint64
	Nonce [16]byte
}

// AddToken creates a join token. Repeating it has no effect. Errors: ErrNotFound (the
// site), ErrExists, ErrNoSpace.
type AddToken struct {
	Hash    subject.TokenHash
	Site    scstore.SiteID
	LeaseMs int64
}

// UseToken uses a join token for a disk. The same disk may repeat it. Errors: ErrInvalid,
// with separate codes for a token that is unknown or has expired, and for one that another
// disk has used.
type UseToken struct {
	Hash subject.TokenHash
	Disk scstore.DiskID
}

// AllocReplica makes a disk a member of a group. Result.Number is its Raft replica id;
// repeating it returns the same id. Errors: ErrNotFound (no such host), ErrFenced for a
// disk that was removed, ErrNoSpace.
type AllocReplica struct {
	Group scstore.GroupID
	Disk  scstore.DiskID
}

// FreeReplica ends a disk's membership in a group. Its replica id is never used again.
type FreeReplica struct {
	Group scstore.GroupID
	Disk  scstore.DiskID
}

func (o SetCluster) validate() error {
	if o.ID == (scstore.ClusterID{}) || o.Incarnation == 0 || o.Incarnation > subject.MaxCounter {
		return fmt.Errorf("cluster %s, incarnation %d: %w", o.ID, o.Incarnation, scstore.ErrInvalid)
	}
	return nil
}

func (o SetSite) validate() error {
	if len(o.Voters) > MaxSiteVoters {
		return fmt.Errorf("%d voters, want at most %d: %w", len(o.Voters), MaxSiteVoters, scstore.ErrInvalid)
	}
	for _, d := range o.Voters {
		if err := subject.ValidateDisk(d); err != nil {
			return err
		}
	}
	return subject.ValidateAll(subject.ValidateSite(o.Name), subject.ValidateRising("voters", o.Voters))
}

func (o RemoveSite) validate() error { return subject.ValidateSite(o.Name) }

func (o AddHost) validate() error {
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), subject.ValidateSegment("host", o.Name), subject.ValidateSite(o.Site), validateAddresses(o.Addresses))
}

func (o UpdateHost) validate() error {
	return subject.ValidateAll(subject.ValidateDisk(o.Disk), validateAddresses(o.Addresses))
}

func validateAddresses(list []string) error {
	if len(list) > MaxAddresses {
		return fmt.Errorf("%d addresses, want at most %d: %w", len(list), MaxAddresses, scstore.ErrInvalid)
	}
	for _, a := range list {
		if a == "" || len(a) > MaxAddressBytes || strings.ContainsFunc(a, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
			return fmt.Errorf("address %q: %w", a, scstore.ErrInvalid)
		}
	}
	return nil
}

func (o Boot) validate() error {
	if o.N == 0 || o.N > subject.MaxCounter {
		return fmt.Errorf("start number %d: %w", o.N, scstore.ErrInvalid)
	}
	return subject.ValidateDisk(o.Disk)
}

func (o AddToken) validate() error {
	return subject.ValidateAll(subject.ValidateSite(o.Site), subject.ValidateLease(o.LeaseMs))
}

func (o UseToken) validate() error { return subject.ValidateDisk(o.Disk) }

func (o AllocReplica) validate() error { return validateMember(o.Group, o.Disk) }

func (o FreeReplica) validate() error { return validateMember(o.Group, o.Disk) }

func validateMember(g scstore.GroupID, d scstore.DiskID) error {
	if g == 0 || g > subject.MaxCounter {
		return fmt.Errorf("group %d has no members: %w", g, scstore.ErrInvalid)
	}
	return subject.ValidateDisk(d)
}

func (o SetCluster) apply(s *State) subject.Result {
	if s.cluster != (Cluster{}) && (s.cluster.ID != o.ID || s.cluster.Incarnation > o.Incarnation) {
		return subject.Result{Code: subject.CodeOtherCluster, Number: s.cluster.Incarnation}
	}
	s.cluster = o.Cluster
	return subject.Result{Code: subject.CodeOK, Number: o.Incarnation}
}

func (o SetSite) apply(s *State) subject.Result {
	for _, d := range o.Voters {
		if h := s.hosts[d]; h == nil || h.Site != o.Name || h.State == HostRemoved {
			return subject.Result{Code: subject.CodeNoHost}
		}
	}
	if s.sites[o.Name] == nil && len(s.sites) >= MaxSites {
		return subject.Result{Code: subject.CodeLimit}
	}
	s.sites[o.Name] = &Site{Name: o.Name, Voters: slices.Clone(o.Voters)}
	return subject.Result{Code: subject.CodeOK}
}

func (o RemoveSite) apply(s *State) subject.Result {
	for _, h := range s.hosts {
		if h.Site == o.Name && h.State != HostRemoved {
			return subject.Result{Code: subject.CodeSiteInUse}
		}
	}
	delete(s.sites, o.Name)
	return subject.Result{Code: subject.CodeOK}
}

func (o AddHost) apply(s *State) subject.Result {
	known := s.hosts[o.Disk]
	switch {
	case known != nil && known.State == HostRemoved:
		return subject.Result{Code: subject.CodeDiskRemoved}
	case s.sites[o.Site] == nil:
		return subject.Result{Code: subject.CodeNoSite}
	case known != nil && (known.Name != o.Name || known.Site != o.Site):
		return subject.Result{Code: subject.CodeHostTaken}
	}
	for _, h := range s.hosts {
		if h.Name == o.Name && h.Disk != o.Disk && h.State != HostRemoved {
			return subject.Result{Code: subject.CodeHostTaken}
		}
	}
	if known == nil {
		if !s.makeRoomForHost() {
			return subject.Result{Code: subject.CodeLimit}
		}
		s.hosts[o.Disk] = &Host{
			Disk: o.Disk, Name: o.Name, Site: o.Site, State: HostJoining, Witness: o.Witness,
			Fingerprint: o.Fingerprint, Addresses: slices.Clone(o.Addresses),
		}
	}
	return subject.Result{Code: subject.CodeOK}
}

// makeRoomForHost forgets the host that was removed first, if necessary.
func (s *State) makeRoomForHost() bool {
	if len(s.hosts) < subject.MaxHosts {
		return true
	}
	var oldest *Host
	for _, h := range s.hosts {
		if h.State == HostRemoved && (oldest == nil || cmp.Or(cmp.Compare(h.RemovedAt, oldest.RemovedAt), cmp.Compare(h.Disk, oldest.Disk)) < 0) {
			oldest = h
		}
	}
	if oldest == nil {
		return false
	}
	delete(s.hosts, oldest.Disk)
	return true
}

// present returns a host that was not removed.
func (s *State) present(d scstore.DiskID) (*Host, subject.Code) {
	h := s.hosts[d]
	switch {
	case h == nil:
		return nil, subject.CodeNoHost
	case h.State == HostRemoved:
		return nil, subject.CodeDiskRemoved
	}
	return h, subject.CodeOK
}

func (o UpdateHost) apply(s *State) subject.Result {
	h, code := s.present(o.Disk)
	if h == nil {
		return subject.Result{Code: code}
	}
	h.Fingerprint, h.Addresses = o.Fingerprint, slices.Clone(o.Addresses)
	if o.Active {
		h.State = HostActive
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o Boot) apply(s *State) subject.Result {
	h, code := s.present(o.Disk)
	switch {
	case h == nil:
		return subject.Result{Code: code}
	case o.N == h.Boots && o.Nonce == h.BootNonce:
		return subject.Result{Code: subject.CodeOK, Number: h.Boots}
	case o.N <= h.Boots:
		return subject.Result{Code: subject.CodeStaleBoot, Number: h.Boots}
	}
	h.Boots, h.BootNonce = o.N, o.Nonce
	return subject.Result{Code: subject.CodeOK, Number: o.N}
}

func (o AddToken) apply(s *State) subject.Result {
	known := s.tokens[o.Hash]
	switch {
	case known != nil && known.Site == o.Site:
		return subject.Result{Code: subject.CodeOK}
	case known != nil:
		return subject.Result{Code: subject.CodeIDTaken}
	case s.sites[o.Site] == nil:
		return subject.Result{Code: subject.CodeNoSite}
	case len(s.tokens) >= MaxTokens:
		return subject.Result{Code: subject.CodeLimit}
	}
	s.tokens[o.Hash] = &Token{Hash: o.Hash, Site: o.Site, LeaseMs: o.LeaseMs, Renewal: s.group.Applied}
	return subject.Result{Code: subject.CodeOK}
}

func (o UseToken) apply(s *State) subject.Result {
	t := s.tokens[o.Hash]
	switch {
	case t == nil:
		return subject.Result{Code: subject.CodeNoToken}
	case t.UsedBy == o.Disk:
		return subject.Result{Code: subject.CodeOK}
	case t.UsedBy != "":
		return subject.Result{Code: subject.CodeTokenUsed}
	}
	t.UsedBy = o.Disk
	return subject.Result{Code: subject.CodeOK}
}

func compareMember(m Member, d scstore.DiskID) int { return cmp.Compare(m.Disk, d) }

func (o AllocReplica) apply(s *State) subject.Result {
	if h, code := s.present(o.Disk); h == nil {
		return subject.Result{Code: code}
	}
	g := s.members[o.Group]
	if g == nil {
		if len(s.members) >= MaxGroups {
			return subject.Result{Code: subject.CodeLimit}
		}
		g = &members{Group: o.Group}
		s.members[o.Group] = g
	}
	m, i := subject.Find(g.List, o.Disk, compareMember)
	switch {
	case m != nil:
		return subject.Result{Code: subject.CodeOK, Number: m.Replica}
	case len(g.List) >= s.maxMembers() || g.Last >= subject.MaxCounter:
		return subject.Result{Code: subject.CodeLimit}
	}
	g.Last++
	g.List = slices.Insert(g.List, i, Member{Disk: o.Disk, Replica: g.Last})
	return subject.Result{Code: subject.CodeOK, Number: g.Last}
}

func (o FreeReplica) apply(s *State) subject.Result {
	if g := s.members[o.Group]; g != nil {
		g.free(o.Disk)
	}
	return subject.Result{Code: subject.CodeOK}
}

func (g *members) free(d scstore.DiskID) {
	if m, i := subject.Find(g.List, d, compareMember); m != nil {
		g.List = slices.Delete(g.List, i, i+1)
	}
}

// Cluster returns the cluster's id and incarnation, zero before SetCluster.
func (s *State) Cluster() Cluster { return s.cluster }

// Sites returns the sites by name.
func (s *State) Sites() []Site {
	var list []Site
	for _, name := range subject.SortedBy(s.sites, cmp.Compare[scstore.SiteID]) {
		site := *s.sites[name]
		site.Voters = slices.Clone(site.Voters)
		list = append(list, site)
	}
	return list
}

// Hosts returns the hosts by disk id, including removed ones.
func (s *State) Hosts() []Host {
	var list []Host
	for _, d := range subject.SortedBy(s.hosts, cmp.Compare[scstore.DiskID]) {
		h, _ := s.Host(d)
		list = append(list, h)
	}
	return list
}

// Host returns the host with this disk.
func (s *State) Host(d scstore.DiskID) (Host, bool) {
	h := s.hosts[d]
	if h == nil {
		return Host{}, false
	}
	host := *h
	host.Addresses = slices.Clone(h.Addresses)
	return host, true
}

// Members returns a group's members by disk id.
func (s *State) Members(g scstore.GroupID) []Member {
	if m := s.members[g]; m != nil {
		return slices.Clone(m.List)
	}
	return nil
}

// Tokens returns the join tokens whose lease has not ended, by hash.
func (s *State) Tokens() []Token {
	var list []Token
	for _, h := range subject.SortedBy(s.tokens, compareHashes) {
		list = append(list, *s.tokens[h])
	}
	return list
}
