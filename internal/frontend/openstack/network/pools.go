package network

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"

	"scstore/internal/frontend/openstack/cloud"
	"scstore/internal/frontend/openstack/seq"
)

// pool is the record of a subnet pool: addresses from which subnets are cut.
type pool struct {
	cloud.Head
	Prefixes          []netip.Prefix
	Default, Min, Max int // bits of its subnets
}

// poolTable has the records.
var poolTable = &cloud.Table[pool]{Kind: "Subnet Pool"}

func getPool(c *cloud.Call, id string) (pool, error) { return poolTable.Get(c, id) }

// fromPool returns a subnet of a pool: the one that is asked for, or the first free one.
func fromPool(c *cloud.Call, id string, asked netip.Prefix, bits int) (netip.Prefix, error) {
	of, err := getPool(c, id)
	all, unread := allSubnets(c)
	used := seq.Map(seq.Where(all, func(s Subnet) bool { return s.Pool == id }), Subnet.prefix)
	if err = cmp.Or(err, unread); err != nil {
		return asked, err
	}
	if bits = cmp.Or(bits, of.Default); asked.IsValid() {
		bits = asked.Bits()
	}
	if bits < of.Min || bits > of.Max {
		return asked, cloud.Bad("The subnets of this pool have %d to %d bits.", of.Min, of.Max)
	}
	for _, whole := range seq.Where(of.Prefixes, func(whole netip.Prefix) bool { return whole.Bits() <= bits }) {
		if whole.Contains(asked.Addr()) && !slices.ContainsFunc(used, asked.Overlaps) {
			return asked, nil
		}
		for p := netip.PrefixFrom(whole.Addr(), bits); !asked.IsValid() && whole.Contains(p.Addr()); {
			other, taken := seq.Find(used, p.Overlaps)
			if !taken {
				return p, nil
			}
			p = netip.PrefixFrom(lastOf(netip.PrefixFrom(p.Addr(), min(bits, other.Bits()))).Next(), bits)
		}
	}
	return asked, cloud.Conflict("The pool has no room for that subnet.")
}

type poolBody struct {
	standard
	Prefixes  []netip.Prefix `json:"prefixes"`
	Default   int            `json:"default_prefixlen"`
	Min       int            `json:"min_prefixlen"`
	Max       int            `json:"max_prefixlen"`
	Version   int            `json:"ip_version"`
	Shared    bool           `json:"shared"`
	IsDefault bool           `json:"is_default"`
	Quota     *int           `json:"default_quota"`
	Scope     *string        `json:"address_scope_id"`
}

func describePool(c *cloud.Call, p pool) any {
	return poolBody{standard: standardOf(c, p.Head), Prefixes: p.Prefixes, Default: p.Default, Min: p.Min, Max: p.Max, Version: 4}
}

func listPools(c *cloud.Call) ([]any, error) {
	return shown(c, poolTable.All(c), cloud.Bind(c, describePool)), nil
}

func showPool(c *cloud.Call, id string) (any, error) {
	p, err := getPool(c, id)
	return describePool(c, p), err
}

func changePool(c *cloud.Call, p *pool, body json.RawMessage) error {
	req := struct {
		cloud.Common
		Prefixes []netip.Prefix `json:"prefixes"`
		Default  cloud.Number   `json:"default_prefixlen"`
		Min      cloud.Number   `json:"min_prefixlen"`
		Max      cloud.Number   `json:"max_prefixlen"`
	}{Prefixes: p.Prefixes, Default: cloud.Number(p.Default), Min: cloud.Number(p.Min), Max: cloud.Number(p.Max)}
	if err := cloud.Decode(body, &req); err != nil {
		return err
	}
	p.Prefixes, p.Min, p.Max, p.Default = seq.Map(req.Prefixes, netip.Prefix.Masked), int(req.Min), int(req.Max), int(cmp.Or(req.Default, req.Min))
	switch {
	case len(p.Prefixes) == 0, len(p.Prefixes) > cloud.MaxTags, slices.ContainsFunc(p.Prefixes, func(p netip.Prefix) bool { return !p.Addr().Is4() }):
		return cloud.Bad("A pool has 1 to %d prefixes of IPv4.", cloud.MaxTags)
	case p.Min < 0 || p.Default < p.Min || p.Max < p.Default || p.Max > 32:
		return cloud.Bad("It must hold that min_prefixlen <= default_prefixlen <= max_prefixlen <= 32.")
	}
	return req.Apply(c, &p.Head)
}

func createPool(c *cloud.Call, body json.RawMessage) (string, error) {
	p := pool{Head: c.NewHead(""), Min: 8, Max: 32}
	if err := changePool(c, &p, body); err != nil {
		return "", err
	}
	return p.ID, poolTable.Add(c, p)
}

func updatePool(c *cloud.Call, body json.RawMessage) error {
	p, err := cloud.Owned(c, getPool, c.ID())
	if err == nil {
		_, err = poolTable.Update(c, p, func(p *pool) error { return changePool(c, p, body) })
	}
	return err
}

func deletePool(c *cloud.Call, id string) error {
	if _, err := cloud.Owned(c, getPool, id); err != nil {
		return err
	}
	if slices.ContainsFunc(networkTable.All(c), func(n networkRecord) bool {
		return slices.ContainsFunc(n.subnetRecords(), func(s subnetRecord) bool { return s.Pool == id })
	}) {
		return cloud.Conflict("The pool has subnets.")
	}
	return poolTable.Remove(c, id)
}
