package blueprint

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// Network is a network without its ports.
type Network struct {
	Name     string       `json:"name"`
	Subnet   netip.Prefix `json:"subnet"`
	MTU      uint16       `json:"mtu"`
	Kernel   bool         `json:"kernel,omitempty"`
	Gateway  bool         `json:"gateway,omitempty"`
	Isolated bool         `json:"isolated,omitempty"`
	VNI      uint32       `json:"vni"`      // that is part of its Ethernet addresses
	Commands []byte       `json:"commands"` // its name servers, its routes, and the rules of its groups
}

// NetworkOf describes a network.
func NetworkOf(n *meta.Network) Network {
	ops := []meta.Op{meta.SetNameservers{Network: n.Name, Servers: n.Nameservers}}
	if !n.Kernel {
		ops = append(ops, meta.SetRouting{Network: n.Name, Routing: n.Routing})
	}
	commands := append(EncodeOps(ops...), encodeRules(n, isOfGroup)...)
	return Network{n.Name, n.Subnet, n.MTU, n.Kernel, n.Gateway, n.Isolated(), cmp.Or(n.CopyOf.VNI, n.VNI), commands}
}

// RuleIDs identifies the rules of its groups.
func (n Network) RuleIDs() (ids []string) {
	ops, _ := DecodeOps(n.Commands) // PutNetwork returns the error
	for _, op := range ops {
		if op, is := op.(meta.SetRuleWide); is {
			ids = append(ids, ruleID(op.Rule))
		}
	}
	return ids
}

// ruleID leaves out what depends on who has added a rule. It is stored, so it must not change.
func ruleID(r meta.Rule) string {
	sum := sha256.Sum256(fmt.Appendln(nil, r.Group, r.Out, r.Deny, r.Protocol, r.Low, r.High, r.Peer, r.Source))
	return hex.EncodeToString(sum[:8])
}

// PutNetwork creates a network whose ports get the Ethernet addresses that they had, since many guests find their cards by
// these. One that exists gets the gateway, the name servers, the routes and the rules of n, and keeps its ports.
// It loses only those rules that are among the former ones, which are RuleIDs.
// Precondition: the namespace has meta.LevelHistory.
func (b Builder) PutNetwork(ctx context.Context, n Network, former []string) error {
	stored, err := DecodeOps(n.Commands)
	if err != nil {
		return err
	}
	var now meta.Network
	if err := b.Log.View(meta.GroupNamespace, func(s *meta.State) { now, _ = s.Network(n.Name) }); err != nil {
		return err
	}
	var ops []meta.Op
	if now.Name == "" {
		ops, err = append(ops, meta.SetOriginal{Network: n.Name, VNI: n.VNI}), b.createNetwork(ctx, n)
	} else if now.Gateway != n.Gateway {
		ops = append(ops, meta.SetGateway{Network: n.Name, On: n.Gateway})
	}
	if err != nil {
		return err
	}
	for _, op := range stored { // whatever the stored commands say, they change only this network
		switch op := op.(type) {
		case meta.SetNameservers:
			ops = append(ops, meta.SetNameservers{Network: n.Name, Servers: op.Servers})
		case meta.SetRouting:
			ops = append(ops, meta.SetRouting{Network: n.Name, Routing: op.Routing})
		case meta.SetRuleWide:
			ops = append(ops, addRule(ctx, n.Name, op.Rule))
		}
	}
	obsolete := map[string]bool{}
	for _, id := range former {
		obsolete[id] = true
	}
	for _, id := range n.RuleIDs() {
		delete(obsolete, id)
	}
	for _, r := range now.Rules {
		if isOfGroup(r) && obsolete[ruleID(r)] {
			ops = append(ops, meta.SetRuleWide{Network: n.Name, Rule: r, Remove: true})
		}
	}
	return b.propose(ctx, meta.GroupNamespace, ops...)
}

func (b Builder) createNetwork(ctx context.Context, n Network) error {
	req := api.CreateNetwork{Name: n.Name, Subnet: n.Subnet.String(), MTU: int(n.MTU), Gateway: n.Gateway, Isolated: n.Isolated}
	if n.Kernel {
		req.Overlay = api.OverlayKernel
	}
	_, err := b.Networks.CreateNetwork(ctx, req)
	return err
}

// isOfGroup reports whether a rule belongs to the network rather than to a port or to OpenStack.
func isOfGroup(r meta.Rule) bool {
	return r.Port == "" && !strings.HasPrefix(r.Group, api.ManagedGroups)
}

// addRule returns the operation that adds a rule. Only an admin of the cluster can let guests reach hosts.
func addRule(ctx context.Context, network string, r meta.Rule) meta.Op {
	r.Opens = r.Opens && caller.NeedCluster(ctx, scstore.RoleAdmin) == nil
	return meta.SetRuleWide{Network: network, Rule: r}
}
