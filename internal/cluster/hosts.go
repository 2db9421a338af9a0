package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster/clusterfile"
	"scstore/internal/cluster/groups"
	"scstore/internal/cluster/listing"
	"scstore/internal/cluster/trust"
	"scstore/internal/cluster/view"
	"scstore/propagate/quicnet/authority"
)

// NewToken creates a token with which one host can join a site, once, until it expires. It
// creates the site if necessary. A ttl of 0 means DefaultTokenTime.
//
// Errors: ErrInvalid; ErrNoSpace; ErrNoMajority, ErrBusy, ErrIndeterminate: there is no
// usable token, retry.
func (c *Cluster) NewToken(ctx context.Context, site meta.SiteID, ttl time.Duration) (authority.Token, error) {
	if ttl == 0 {
		ttl = DefaultTokenTime
	}
	if ttl < time.Second || ttl > MaxTokenTime {
		return authority.Token{}, fmt.Errorf("a token for %v, want 1s to %v: %w", ttl, MaxTokenTime, scstore.ErrInvalid)
	}
	if err := clusterfile.CheckSite(site); err != nil {
		return authority.Token{}, err
	}
	if c.Addr() == "" {
		return authority.Token{}, scstore.Hint(fmt.Errorf("make a token: this host does not listen for other hosts: %w", scstore.ErrInvalid),
			"%s", shell.Host().RestartWith("listen", DefaultListen))
	}
	known := false
	v := &view.View{}
	ctx = retry.Ensure(ctx)
	if err := c.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return authority.Token{}, fmt.Errorf("make a token: %w", err)
	}
	for _, s := range v.Sites {
		known = known || s.Name == site
	}
	pinned, err := c.keys.Authority(), error(nil)
	if v.Authority.Certificate != "" { // This host may not have adopted it yet.
		pinned, err = authority.Parse([]byte(v.Authority.Certificate))
	}
	if err != nil {
		return authority.Token{}, fmt.Errorf("make a token: %w", err)
	}
	token, err := authority.NewToken(pinned, wallclock.Now().Add(ttl), c.joinAddresses(v))
	if err != nil {
		return authority.Token{}, fmt.Errorf("make a token: %w", err)
	}
	if n := c.Incarnation(); n > 1 {
		token.Incarnation = n
	}
	if !known {
		if _, err := c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.SetSite{Name: site}); err != nil {
			return authority.Token{}, fmt.Errorf("make site %q: %w", site, err)
		}
	}
	_, err = c.client.ProposeRetrying(ctx, meta.GroupNamespace, meta.AddToken{
		Hash: meta.TokenHash(token.ID()), Site: site, LeaseMs: ttl.Milliseconds(),
	})
	if err != nil {
		return authority.Token{}, fmt.Errorf("make a token: %w", err)
	}
	return token, nil
}

// Tokens returns the join tokens whose lease has not ended.
func (c *Cluster) Tokens(ctx context.Context) (list []meta.Token, err error) {
	err = c.Read(retry.Ensure(ctx), meta.GroupNamespace, func(s *meta.State) { list = s.Tokens() })
	return list, err
}

// RemoveToken ends the lease of a join token.
func (c *Cluster) RemoveToken(ctx context.Context, t meta.Token) error {
	lease := meta.Lease{Kind: meta.LeaseToken, Token: t.Hash, Renewal: t.Renewal}
	_, err := c.client.ProposeRetrying(retry.Ensure(ctx), meta.GroupNamespace, meta.Expire{Lapses: []meta.Lapse{{Lease: lease}}})
	return err
}

// RemoveSite removes a site without hosts. Errors: ErrBusy.
func (c *Cluster) RemoveSite(ctx context.Context, name meta.SiteID) error {
	_, err := c.client.ProposeRetrying(retry.Ensure(ctx), meta.GroupNamespace, meta.RemoveSite{Name: name})
	return err
}

// joinAddresses returns the addresses through which a host can join: this host first, if it
// can admit others, then the others that can.
func (c *Cluster) joinAddresses(v *view.View) []string {
	var list []string
	if c.keys.Authority().HoldsKey() {
		list = append(list, c.advertise...)
	}
	for _, h := range v.BySeniority() {
		if v.KeepsKey(h.Disk) {
			list = append(list, h.Addresses...)
		}
	}
	list = compact(list)
	return list[:min(len(list), authority.MaxTokenAddresses)]
}

// Removal is the result of RemoveHost, or a preview.
type Removal struct {
	Host    string
	Disk    meta.HostID
	Site    meta.SiteID
	DryRun  bool
	Records int // volumes and images of which it had data
	Voters  int // of the namespace, afterwards

	ExposesAuthority bool // its disk may have the key of the present authority

	Record    meta.Host // from before the removal
	Unaware   []string  // hosts that accept it until they have caught up with the log
	Untracked []string  // hosts of earlier releases, which accept any certificate of the authority
}

// RemoveHost removes a host from the cluster for good: from every group, with everything
// that is known about its data. All other hosts refuse it from then on. It proceeds
// whatever depends on the host; a dry run changes nothing. Another call finishes an
// interrupted removal.
//
// Errors: ErrNotFound; ErrInvalid for this host itself; ErrBusy if no other host can vote
// in its place; ErrNoMajority, ErrIndeterminate: it may be partly done.
func (c *Cluster) RemoveHost(ctx context.Context, name string, dryRun bool) (Removal, error) {
	ctx = retry.Ensure(ctx)
	r, err := c.examine(ctx, name)
	if err != nil {
		return Removal{}, fmt.Errorf("remove host %q: %w", name, err)
	}
	if r.DryRun = dryRun; dryRun {
		return r, nil
	}
	if err := c.remove(ctx, r.Disk); err != nil {
		return Removal{}, fmt.Errorf("remove host %q: %w", name, err)
	}
	c.log.Info("host removed", "host", name, "host_id", string(r.Disk), "site", string(r.Site))
	r.Unaware = c.trust.Unaware(ctx, r.Disk)
	return r, nil
}

// ReplaceAuthority is trust.Manager.Replace.
func (c *Cluster) ReplaceAuthority(ctx context.Context, dryRun bool, waiting func([]trust.Laggard)) (trust.Replacement, error) {
	return c.trust.Replace(ctx, dryRun, waiting)
}

// examine describes the removal of a host.
func (c *Cluster) examine(ctx context.Context, name string) (Removal, error) {
	v := &view.View{}
	if err := c.Read(ctx, meta.GroupNamespace, v.Read); err != nil {
		return Removal{}, err
	}
	h, ok := v.ByName(name)
	switch {
	case !ok:
		return Removal{}, scstore.Hint(fmt.Errorf("no such host: %w", scstore.ErrNotFound), "see scstore host ls")
	case h.Disk == c.disk:
		return Removal{}, scstore.Hint(fmt.Errorf("a host cannot remove itself: %w", scstore.ErrInvalid), "run the command on another host")
	}
	r := Removal{Host: h.Name, Disk: h.Disk, Site: h.Site, Record: h, Unaware: c.trust.Away(h.Disk)}
	r.ExposesAuthority = listing.MayHoldAuthority(h) && (h.State != meta.HostRemoved || h.RemovedAt > v.Authority.DecidedAt)
	for _, other := range v.Untracked() {
		if other.Disk != h.Disk {
			r.Untracked = append(r.Untracked, other.Name)
		}
	}
	for _, g := range VolumeGroupIDs() {
		if err := c.Read(ctx, g, func(s *meta.State) {
			for _, record := range s.Records() {
				if slices.ContainsFunc(s.Replicas(record.ID), func(held meta.Replica) bool { return held.Disk == h.Disk }) {
					r.Records++
				}
			}
		}); err != nil {
			return Removal{}, err
		}
	}
	r.Voters = c.voters.CountWithout(v, h.Disk)
	return r, nil
}

// remove removes a disk from everything. The groups come first, because their next
// decisions must not depend on it. The namespace is last, so that a repeated call still
// finds an interrupted removal by name.
func (c *Cluster) remove(ctx context.Context, d meta.HostID) error {
	for _, g := range groups.All() {
		if err := c.voters.Remove(ctx, g, d); err != nil {
			return err
		}
	}
	for _, g := range append(VolumeGroupIDs(), meta.GroupNamespace) {
		if _, err := c.client.ProposeRetrying(ctx, g, meta.RemoveDisk{Disk: d}); err != nil {
			return err
		}
	}
	return c.refresh()
}
