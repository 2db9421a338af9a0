package members

import (
	"bytes"
	"cmp"

	"scstore"
	"scstore/consensus/meta/internal/subject"
)

func compareHashes(a, b subject.TokenHash) int { return bytes.Compare(a[:], b[:]) }

func (o SetCluster) wire(c *subject.Codec) subject.Op {
	o.Cluster.wire(c)
	return o
}

func (k *Cluster) wire(c *subject.Codec) {
	c.Fixed(k.ID[:])
	subject.Number(c, &k.Incarnation)
}

func (o SetSite) wire(c *subject.Codec) subject.Op {
	o.Site.wire(c)
	return o
}

func (s *Site) wire(c *subject.Codec) {
	subject.WireSite(c, &s.Name)
	subject.List(c, &s.Voters, MaxSiteVoters, subject.WireDisk)
}

func (o RemoveSite) wire(c *subject.Codec) subject.Op {
	subject.WireSite(c, &o.Name)
	return o
}

func (o AddHost) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Text(c, &o.Name, subject.MaxSegmentBytes)
	subject.WireSite(c, &o.Site)
	c.Flag(&o.Witness)
	c.Fixed(o.Fingerprint[:])
	subject.List(c, &o.Addresses, MaxAddresses, wireAddress)
	return o
}

func (o UpdateHost) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	c.Flag(&o.Active)
	c.Fixed(o.Fingerprint[:])
	subject.List(c, &o.Addresses, MaxAddresses, wireAddress)
	return o
}

func (o Boot) wire(c *subject.Codec) subject.Op {
	subject.WireDisk(c, &o.Disk)
	subject.Number(c, &o.N)
	c.Fixed(o.Nonce[:])
	return o
}

func (o AddToken) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Hash[:])
	subject.WireSite(c, &o.Site)
	subject.Number(c, &o.LeaseMs)
	return o
}

func (o UseToken) wire(c *subject.Codec) subject.Op {
	c.Fixed(o.Hash[:])
	subject.WireDisk(c, &o.Disk)
	return o
}

func (o AllocReplica) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.Group)
	subject.WireDisk(c, &o.Disk)
	return o
}

func (o FreeReplica) wire(c *subject.Codec) subject.Op {
	subject.Number(c, &o.Group)
	subject.WireDisk(c, &o.Disk)
	return o
}

func (h *Host) wire(c *subject.Codec) {
	subject.WireDisk(c, &h.Disk)
	subject.Text(c, &h.Name, subject.MaxSegmentBytes)
	subject.WireSite(c, &h.Site)
	subject.Octet(c, &h.State)
	c.Flag(&h.Witness)
	c.Fixed(h.Fingerprint[:])
	subject.List(c, &h.Addresses, MaxAddresses, wireAddress)
	subject.Number(c, &h.Boots)
	c.Fixed(h.BootNonce[:])
	subject.Number(c, &h.RemovedAt)
}

func (t *Token) wire(c *subject.Codec) {
	c.Fixed(t.Hash[:])
	subject.WireSite(c, &t.Site)
	subject.Number(c, &t.LeaseMs)
	subject.Number(c, &t.Renewal)
	subject.WireDisk(c, &t.UsedBy)
}

func (g *members) wire(c *subject.Codec) {
	subject.Number(c, &g.Group)
	subject.Number(c, &g.Last)
	subject.List(c, &g.List, MaxMembers, func(c *subject.Codec, m *Member) {
		subject.WireDisk(c, &m.Disk)
		subject.Number(c, &m.Replica)
	})
}

// Wire implements subject.Part.
func (s Subject) Wire(c *subject.Codec) {
	s.cluster.wire(c)
	subject.Table(c, s.sites, MaxSites, cmp.Compare[scstore.SiteID], func(v *Site) scstore.SiteID { return v.Name }, func(c *subject.Codec, v *Site) { v.wire(c) })
	subject.Table(c, s.hosts, subject.MaxHosts, cmp.Compare[scstore.DiskID], func(v *Host) scstore.DiskID { return v.Disk }, func(c *subject.Codec, v *Host) { v.wire(c) })
	subject.Table(c, s.tokens, MaxTokens, compareHashes, func(v *Token) subject.TokenHash { return v.Hash }, func(c *subject.Codec, v *Token) { v.wire(c) })
	subject.Table(c, s.members, MaxGroups, cmp.Compare[scstore.GroupID], func(v *members) scstore.GroupID { return v.Group }, func(c *subject.Codec, v *members) { v.wire(c) })
}

// Check checks the state about the cluster.
func (s Subject) Check() error {
	if s.cluster != (Cluster{}) && (SetCluster{s.cluster}).validate() != nil {
		return subject.Corruptf("cluster %s, incarnation %d", s.cluster.ID, s.cluster.Incarnation)
	}
	names := map[string]bool{}
	for d, h := range s.hosts {
		op := AddHost{Disk: d, Name: h.Name, Site: h.Site, Addresses: h.Addresses}
		removed := h.State == HostRemoved
		switch {
		case op.validate() != nil, h.State < HostJoining, h.State > HostRemoved, h.Boots > subject.MaxCounter, removed != (h.RemovedAt > 0), h.RemovedAt > s.group.Applied:
			return subject.Corruptf("host %q", d)
		case !removed && (s.sites[h.Site] == nil || names[h.Name]):
			return subject.Corruptf("host %q of site %q has no site, or its name twice", h.Name, h.Site)
		}
		if !removed {
			names[h.Name] = true
		}
	}
	for _, site := range s.sites {
		if (SetSite{*site}).validate() != nil {
			return subject.Corruptf("site %q", site.Name)
		}
		for _, d := range site.Voters {
			if h := s.hosts[d]; h == nil || h.Site != site.Name || h.State == HostRemoved {
				return subject.Corruptf("voter %q of site %q is no host of it", d, site.Name)
			}
		}
	}
	for _, t := range s.tokens {
		if subject.ValidateSite(t.Site) != nil {
			return subject.Corruptf("token for site %q", t.Site)
		}
		if err := s.group.CheckLease(t.LeaseMs, t.Renewal); err != nil {
			return err
		}
	}
	for id, g := range s.members {
		if err := g.check(id); err != nil {
			return err
		}
	}
	return nil
}

// check checks the members of a group.
func (g *members) check(id scstore.GroupID) error {
	if id == 0 || id > subject.MaxCounter || g.Last > subject.MaxCounter || !subject.Rising(g.List, func(a, b Member) int { return cmp.Compare(a.Disk, b.Disk) }) {
		return subject.Corruptf("members of group %d", id)
	}
	given := map[uint64]bool{}
	for _, m := range g.List {
		if m.Disk == "" || m.Replica == 0 || m.Replica > g.Last || given[m.Replica] {
			return subject.Corruptf("replica id %d of group %d", m.Replica, id)
		}
		given[m.Replica] = true
	}
	return nil
}

func wireAddress(c *subject.Codec, s *string) { subject.Text(c, s, MaxAddressBytes) }
