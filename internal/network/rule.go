package network

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/typed"
)

// opensFrom is the length of the largest subnet that a rule opens, if it is private or has a host. So a rule for
// the whole internet opens none.
const opensFrom = 8

var protocols = map[uint8]string{0: "all", meta.ICMP: "icmp", meta.TCP: "tcp", meta.UDP: "udp"}

// parseRule reads a rule as people write it. Errors: ErrInvalid.
func parseRule(req api.NetRule) (r meta.Rule, err error) {
	r = meta.Rule{Port: req.Port, Group: req.Group}
	if req == (api.NetRule{Port: req.Port, Group: req.Group, SetBy: req.SetBy}) && r.Port != "" && r.Group != "" {
		return r, nil
	}
	if req.Direction != api.RuleIn && req.Direction != api.RuleOut {
		return r, fmt.Errorf("direction %q, want in or out: %w", req.Direction, scstore.ErrInvalid)
	}
	r.Out, r.Deny = req.Direction == api.RuleOut, req.Deny
	if !parseTraffic(&r, req.Traffic) {
		return r, scstore.Hint(fmt.Errorf("traffic %q: %w", req.Traffic, scstore.ErrInvalid), "write tcp/443, udp/5000-5100, tcp, icmp or all")
	}
	r.Peer, err = parsePeer(req.Peer)
	return r, err
}

// parseTraffic reads a protocol with its ports, in either order.
func parseTraffic(r *meta.Rule, text string) bool {
	name, ports, hasPorts := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "/")
	if ports == "tcp" || ports == "udp" {
		name, ports = ports, name
	}
	for number, known := range protocols {
		if name != known {
			continue
		}
		if r.Protocol = number; number != meta.TCP && number != meta.UDP {
			return !hasPorts
		}
		if !hasPorts {
			ports = "1-65535"
		}
		first, last, isRange := strings.Cut(strings.Replace(ports, ":", "-", 1), "-")
		if !isRange {
			last = first
		}
		low, bad := strconv.ParseUint(first, 10, 16)
		high, worse := strconv.ParseUint(last, 10, 16)
		r.Low, r.High = uint16(low), uint16(high)
		return bad == nil && worse == nil && 0 < low && low <= high
	}
	return false
}

// parsePeer reads a subnet or a single address. The empty text is every address of IPv4. Errors: ErrInvalid.
func parsePeer(text string) (netip.Prefix, error) {
	if text == "" {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0), nil
	}
	if a, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	return typed.Subnet(text)
}

func describeRule(r meta.Rule) api.NetRule {
	out := api.NetRule{Port: r.Port, Group: r.Group}
	if r.By > scstore.RankOperator {
		out.SetBy = r.By
	}
	if r.Port != "" && r.Group != "" {
		return out
	}
	out.Direction, out.Traffic, out.Peer, out.Deny, out.Opens = api.RuleIn, protocols[r.Protocol], r.Peer.String(), r.Deny, r.Opens
	if r.Out {
		out.Direction = api.RuleOut
	}
	switch {
	case r.Low == 0, r.Low == 1 && r.High == 1<<16-1:
	case r.Low == r.High:
		out.Traffic += fmt.Sprint("/", r.Low)
	default:
		out.Traffic += fmt.Sprintf("/%d-%d", r.Low, r.High)
	}
	return out
}
