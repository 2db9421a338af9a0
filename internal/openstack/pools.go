package openstack

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
)

// pool is the record of a subnet pool: addresses from which subnets are cut.
type pool struct {
	head
	Prefixes          []netip.Prefix
	Default, Min, Max int // bits of its subnets
}

func getPool(c *call, id string) (pool, error) { return c.pools.get(c, id) }

// fromPool returns a subnet of a pool: the one that is asked for, or the first free one.
func (c *call) fromPool(id string, asked netip.Prefix, bits int) (netip.Prefix, error) {
	of, err := getPool(c, id)
	all, unread := c.allSubnets()
	used := convert(where(all, func(s segment) bool { return s.Pool == id }), segment.prefix)
	if err = cmp.Or(err, unread); err != nil {
		return asked, err
	}
	if bits = cmp.Or(bits, of.Default); asked.IsValid() {
		bits = asked.Bits()
	}
	if bits < of.Min || bits > of.Max {
		return asked, bad("The subnets of this pool have %d to %d bits.", of.Min, of.Max)
	}
	for _, whole := range where(of.Prefixes, func(whole netip.Prefix) bool { return whole.Bits() <= bits }) {
		if whole.Contains(asked.Addr()) && !slices.ContainsFunc(used, asked.Overlaps) {
			return asked, nil
		}
		for p := netip.PrefixFrom(whole.Addr(), bits); !asked.IsValid() && whole.Contains(p.Addr()); {
			other, taken := find(used, p.Overlaps)
			if !taken {
				return p, nil
			}
			p = netip.PrefixFrom(lastOf(netip.PrefixFrom(p.Addr(), min(bits, other.Bits()))).Next(), bits)
		}
	}
	return asked, conflict("The pool has no room for that subnet.")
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

func (c *call) describePool(p pool) any {
	return poolBody{standard: c.standard(p.head), Prefixes: p.Prefixes, Default: p.Default, Min: p.Min, Max: p.Max, Version: 4}
}

func listPools(c *call) ([]any, error) { return shown(c, c.pools.all(), c.describePool), nil }

func showPool(c *call, id string) (any, error) {
	p, err := getPool(c, id)
	return c.describePool(p), err
}

func (c *call) changePool(p *pool, body json.RawMessage) error {
	req := struct {
		common
		Prefixes []netip.Prefix `json:"prefixes"`
		Default  number         `json:"default_prefixlen"`
		Min      number         `json:"min_prefixlen"`
		Max      number         `json:"max_prefixlen"`
	}{Prefixes: p.Prefixes, Default: number(p.Default), Min: number(p.Min), Max: number(p.Max)}
	if err := decode(body, &req); err != nil {
		return err
	}
	p.Prefixes, p.Min, p.Max, p.Default = convert(req.Prefixes, netip.Prefix.Masked), int(req.Min), int(req.Max), int(cmp.Or(req.Default, req.Min))
	switch {
	case len(p.Prefixes) == 0, len(p.Prefixes) > MaxTags, slices.ContainsFunc(p.Prefixes, func(p netip.Prefix) bool { return !p.Addr().Is4() }):
		return bad("A pool has 1 to %d prefixes of IPv4.", MaxTags)
	case p.Min < 0 || p.Default < p.Min || p.Max < p.Default || p.Max > 32:
		return bad("It must hold that min_prefixlen <= default_prefixlen <= max_prefixlen <= 32.")
	}
	return req.apply(c, &p.head)
}

func createPool(c *call, body json.RawMessage) (string, error) {
	p := pool{head: c.newHead(""), Min: 8, Max: 32}
	if err := c.changePool(&p, body); err != nil {
		return "", err
	}
	return p.ID, c.pools.add(c, p)
}

func updatePool(c *call, body json.RawMessage) error {
	p, err := owned(c, getPool, c.id())
	if err == nil {
		_, err = c.pools.update(c, p, func(p *pool) error { return c.changePool(p, body) })
	}
	return err
}

func deletePool(c *call, id string) error {
	if _, err := owned(c, getPool, id); err != nil {
		return err
	}
	if slices.ContainsFunc(c.networks.all(), func(n network) bool {
		return slices.ContainsFunc(n.subnets(), func(s subnet) bool { return s.Pool == id })
	}) {
		return conflict("The pool has subnets.")
	}
	return c.pools.remove(c, id)
}
