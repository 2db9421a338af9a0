package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet"
	"scstore/propagate/quicnet/authority"
)

// joinFormat is the version of the messages between a joining host and the cluster.
const joinFormat = 1

// ask is the payload of a join request, in JSON.
type ask struct {
	Format    int         `json:"format"`
	Site      meta.SiteID `json:"site,omitempty"` // empty: the token's
	Addresses []string    `json:"addresses"`
	// Port is the port on which it listens on all of its addresses; empty if Addresses are
	// complete.
	Port    string `json:"port,omitempty"`
	Witness bool   `json:"witness,omitempty"`
	// Level is the highest feature level that the host knows. Releases up to 0.5 send none.
	Level meta.Level `json:"level,omitempty"`
}

// membership is the reply, in JSON.
type membership struct {
	Format int                 `json:"format"`
	Site   meta.SiteID         `json:"site"`
	Seen   string              `json:"seen,omitempty"` // the IP address of the request
	Known  clusterfile.Known   `json:"known"`
	Groups []clusterfile.Group `json:"groups"` // with its replica ids
}

// parseAsk parses a join request's payload. Errors: ErrInvalid, ErrVersion.
func parseAsk(b []byte) (ask, error) {
	var a ask
	if err := parseJoin(b, &a, func() int { return a.Format }); err != nil {
		return ask{}, err
	}
	if a.Site != "" {
		if err := clusterfile.CheckSite(a.Site); err != nil {
			return ask{}, err
		}
	}
	if len(a.Addresses) == 0 || len(a.Addresses) >= meta.MaxAddresses {
		return ask{}, fmt.Errorf("%d addresses, want 1 to %d: %w", len(a.Addresses), meta.MaxAddresses-1, scstore.ErrInvalid)
	}
	for _, address := range a.Addresses {
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" || len(address) > meta.MaxAddressBytes {
			return ask{}, fmt.Errorf("address %.80q, want host:port: %w", address, scstore.ErrInvalid)
		}
	}
	if len(a.Port) > 5 {
		return ask{}, fmt.Errorf("port %.80q: %w", a.Port, scstore.ErrInvalid)
	}
	return a, nil
}

// parseMembership parses the cluster's reply. Errors: ErrInvalid, ErrVersion.
func parseMembership(b []byte) (membership, error) {
	var m membership
	if err := parseJoin(b, &m, func() int { return m.Format }); err != nil {
		return membership{}, err
	}
	if err := clusterfile.CheckSite(m.Site); err != nil {
		return membership{}, err
	}
	if !clusterfile.Complete(m.Groups) || len(m.Known.Hosts) == 0 {
		return membership{}, fmt.Errorf("not the hosts and groups of a cluster: %w", scstore.ErrInvalid)
	}
	return m, nil
}

// parseJoin parses either message.
func parseJoin(b []byte, into any, format func() int) error {
	err := json.Unmarshal(b, into)
	switch {
	case format() > joinFormat:
		return fmt.Errorf("join of format %d, this host knows up to %d: %w", format(), joinFormat, scstore.ErrVersion)
	case err != nil || format() < 1:
		return fmt.Errorf("not a join: %w", scstore.ErrInvalid)
	}
	return nil
}

// join asks the hosts in the token to admit this one, and stores their reply. A member passes its keys, and others nil.
func (c *Cluster) join(
	ctx context.Context, token authority.Token, keys *authority.Keys, conn net.PacketConn, listen string,
) (*authority.Keys, error) {
	old := c.file.Get()
	host := cmp.Or(c.o.Host, old.Host, machineName())
	a := ask{Format: joinFormat, Site: cmp.Or(c.o.Site, old.Site), Witness: c.o.Witness || old.Witness, Level: meta.MaxLevel}
	var fixed bool
	if a.Addresses, fixed = c.findable(listen, conn.LocalAddr(), &old, token.Addresses); anyHost(listen) && !fixed {
		_, a.Port, _ = net.SplitHostPort(conn.LocalAddr().String())
	}
	payload, err := json.Marshal(a)
	if err != nil {
		return nil, fmt.Errorf("encode a join: %w", err)
	}
	var joined quicnet.Joined
	for _, name := range c.joinNames(host) {
		c.log.Info("joining", "cluster", token.Cluster.String(), "host", name, "through", token.Addresses)
		joined, err = quicnet.Join(ctx, quicnet.JoinOptions{
			Token: token, Dir: c.keysDir(), Disk: c.o.Disk, Host: name, Payload: payload, Conn: conn, Logger: c.log,
			Keys: keys, Again: old.Format > 0 && token.Incarnation > old.Incarnation,
			Keep: func(incarnation uint64, b []byte) error { return c.keepMembership(token, name, listen, incarnation, b) },
		})
		if !errors.Is(err, scstore.ErrExists) {
			break
		}
	}
	switch {
	case errors.Is(err, scstore.ErrUnreachable):
		return nil, scstore.Hint(err, "check that this host can reach the addresses in the token over UDP or TCP, or make a token at another host")
	case errors.Is(err, scstore.ErrInvalid):
		return nil, scstore.Hint(err, "create a new token with scstore host token on a host of the cluster")
	case errors.Is(err, scstore.ErrExists):
		return nil, scstore.Hint(err, "give this host another name: %s", shell.Host().Command("--name NAME --join TOKEN"))
	case errors.Is(err, scstore.ErrFenced):
		return nil, scstore.Hint(err, "join again with an empty data directory")
	case errors.Is(err, scstore.ErrDenied):
		return nil, scstore.Hint(err, "remove a host with scstore host remove, then join with the same token")
	case err != nil:
		return nil, err
	}
	return joined.Keys, c.file.Change(func(p *clusterfile.Content) { p.Token = token.ID().String() })
}

// joinNames returns the names to try until one is free: the one that the user chose;
// otherwise the machine's, that name with a small number, and that name with a part of the
// disk's id, which is unique.
func (c *Cluster) joinNames(host string) []string {
	names := []string{host}
	if c.o.Host != "" {
		return names
	}
	for _, suffix := range []string{"-2", "-3", "-4", "-" + c.o.Disk.String()[24:]} {
		names = append(names, host[:min(len(host), authority.MaxHostBytes-len(suffix))]+suffix)
	}
	return names
}

// keepMembership stores the cluster's reply before the keys (I1).
func (c *Cluster) keepMembership(token authority.Token, host, listen string, incarnation uint64, b []byte) error {
	m, err := parseMembership(b)
	if err != nil {
		return err
	}
	old := c.file.Get()
	recovered := old.Format > 0 && incarnation > old.Incarnation
	if recovered {
		if err := setLogAside(c.o.Dir, old.Incarnation); err != nil {
			return err
		}
	} else if old.Format > 0 && !slices.EqualFunc(old.Groups, m.Groups, func(a, b clusterfile.Group) bool {
		return a.Replica == b.Replica || old.Stage == clusterfile.StageMember && a.Replica < b.Replica // it has lost its vote meanwhile
	}) {
		return scstore.Hint(fmt.Errorf("the cluster gave this disk other replica ids than it has: %w", scstore.ErrFenced),
			"join again with an empty data directory")
	}
	for i := range m.Groups {
		m.Groups[i].NonVoting, m.Groups[i].Alone = true, false
	}
	return c.file.Change(func(p *clusterfile.Content) {
		next := clusterfile.Content{
			Stage: clusterfile.StageJoining, Cluster: clusterfile.ID(token.Cluster), Incarnation: incarnation,
			Disk: clusterfile.ID(c.o.Disk), Site: m.Site, Host: host, Listen: listen, Seen: m.Seen,
			Boot: p.Boot, Groups: m.Groups, Known: m.Known, Witness: c.o.Witness || p.Witness,
		}
		if recovered {
			next.Advertise, next.Advertised = p.Advertise, p.Advertised
		} else if p.Stage == clusterfile.StageMember {
			next.Stage, next.Groups, next.Advertise, next.Advertised = p.Stage, p.Groups, p.Advertise, p.Advertised
			next.Known = p.Known.Merge(m.Known)
		}
		*p = next
	})
}

// joiner admits hosts; see quicnet.Joiner.
type joiner struct{ c *Cluster }

// Join adds a host to the namespace if its token is valid (I7).
func (j joiner) Join(ctx context.Context, r quicnet.JoinRequest) (quicnet.JoinReply, error) {
	b, err := j.c.admit(ctx, r)
	if retry.Repeatable(err) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		err = fmt.Errorf("%v: %w", err, scstore.ErrBusy) // the host tries another address
	}
	return quicnet.JoinReply{Membership: b}, err
}

func (c *Cluster) admit(ctx context.Context, r quicnet.JoinRequest) ([]byte, error) {
	a, err := parseAsk(r.Payload)
	if err != nil {
		return nil, err
	}
	seen := ""
	if from, err := netip.ParseAddrPort(r.Addr); err == nil && a.Port != "" {
		seen = from.Addr().Unmap().String()
		a.Addresses = compact(append(a.Addresses, net.JoinHostPort(seen, a.Port)))
	}
	site, before, renewed, err := c.checkJoin(ctx, r, a)
	if err != nil {
		return nil, err
	}
	disk, fingerprint := r.Disk.Disk(), listing.Admitted(before, r.Key)
	ops := []meta.Op{
		meta.UseToken{Hash: meta.TokenHash(r.Token), Disk: disk},
		meta.AddHost{Disk: disk, Name: r.Host, Site: site, Witness: a.Witness, Fingerprint: fingerprint, Addresses: a.Addresses},
	}
	if renewed {
		ops = append(ops, meta.UpdateHost{Disk: disk, Fingerprint: fingerprint, Addresses: a.Addresses})
	}
	for _, op := range ops {
		if _, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, op); err != nil {
			return nil, err
		}
	}
	m := membership{Format: joinFormat, Site: site, Seen: seen}
	for _, g := range groups.All() {
		result, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.AllocReplica{Group: g, Disk: disk})
		if result.Code == meta.CodeLimit { // another host took the last place meanwhile
			return nil, fmt.Errorf("another host has joined meanwhile: %w", scstore.ErrBusy)
		}
		if err != nil {
			return nil, err
		}
		m.Groups = append(m.Groups, clusterfile.Group{Group: g, Replica: result.Number})
	}
	if err := c.refresh(); err != nil {
		return nil, err
	}
	m.Known = c.view.Load().ForJoiner()
	return json.Marshal(m)
}

// checkJoin checks a request before anything is changed, so that a refusal has no effect.
// It returns the record that the host has already, if any. renewed: that host has a new token.
func (c *Cluster) checkJoin(
	ctx context.Context, r quicnet.JoinRequest, a ask,
) (site meta.SiteID, known meta.Host, renewed bool, err error) {
	disk := r.Disk.Disk()
	var tokens []meta.Token
	v := &view.View{}
	if err := c.Read(retry.Begin(ctx, joinPatience, nil), meta.GroupNamespace, func(s *meta.State) {
		tokens = s.Tokens()
		v.Read(s)
	}); err != nil {
		return "", known, false, err
	}
	i := slices.IndexFunc(tokens, func(t meta.Token) bool { return t.Hash == meta.TokenHash(r.Token) })
	if i < 0 {
		return "", known, false, meta.Result{Code: meta.CodeNoToken}.Err()
	}
	token := tokens[i]
	known, isKnown := v.Hosts[disk]
	same, nameTaken := v.ByName(r.Host)
	switch {
	case token.UsedBy != "" && token.UsedBy != disk:
		return "", known, false, meta.Result{Code: meta.CodeTokenUsed}.Err()
	case c.highestLevel() > cmp.Or(a.Level, meta.LevelTies):
		return "", known, false, fmt.Errorf("the cluster uses newer features, so upgrade this host first: %w", scstore.ErrVersion)
	case isKnown && known.State == meta.HostRemoved:
		return "", known, false, meta.Result{Code: meta.CodeDiskRemoved}.Err()
	case a.Site != "" && a.Site != token.Site:
		return "", known, false, fmt.Errorf("the token is for site %q, not for %q: %w", token.Site, a.Site, scstore.ErrInvalid)
	case nameTaken && same.Disk != disk && same.State != meta.HostRemoved:
		return "", known, false, fmt.Errorf("a host of site %q has the name %q: %w", same.Site, r.Host, scstore.ErrExists)
	case isKnown && (known.Name != r.Host || known.Site != token.Site):
		return "", known, false, fmt.Errorf("this disk is host %q of site %q: %w", known.Name, known.Site, scstore.ErrExists)
	case isKnown && token.UsedBy == disk && !listing.HasKey(known, r.Key):
		return "", known, false, fmt.Errorf("the token was used by this disk with another key: %w", scstore.ErrInvalid)
	}
	if v.Replica(meta.GroupNamespace, disk) == 0 {
		err = c.permitMember(ctx, len(v.Members[meta.GroupNamespace]))
	}
	return token.Site, known, isKnown && token.UsedBy == "", err
}

// highestLevel returns the highest feature level of the groups that this host follows. A host that does not know it would halt while it
// catches up.
func (c *Cluster) highestLevel() (level meta.Level) {
	for _, g := range groups.All() {
		_ = c.View(g, func(s *meta.State) { level = max(level, s.Level()) }) // The joining host's own replica checks the level too.
	}
	return level
}

// permitMember lets a cluster with this many hosts take one more. Errors: ErrDenied if it is full; those of Raise.
func (c *Cluster) permitMember(ctx context.Context, hosts int) error {
	switch {
	case hosts >= meta.MaxMembers:
		return fmt.Errorf("the cluster has %d hosts, which is the limit: %w", hosts, scstore.ErrDenied)
	case hosts >= meta.MaxEarlyMembers:
		if _, err := c.Raise(ctx, meta.GroupNamespace, meta.LevelVoters); err != nil {
			return fmt.Errorf("more than %d hosts need this release on all hosts: %w", meta.MaxEarlyMembers, err)
		}
	}
	return nil
}
