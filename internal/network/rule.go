package network

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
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
	if r.Source = req.Direction == api.RuleSource; r.Source {
		if req.Traffic != "" || req.Deny {
			return r, fmt.Errorf("a rule about sources names only addresses: %w", scstore.ErrInvalid)
		}
		r.Peer, err = parsePeer(req.Peer)
		return r, err
	}
	if req.Direction != api.RuleIn && req.Direction != api.RuleOut {
		return r, fmt.Errorf("direction %q, want in, out or source: %w", req.Direction, scstore.ErrInvalid)
	}
	r.Out, r.Deny = req.Direction == api.RuleOut, req.Deny
	if !parseTraffic(&r, req.Traffic) {
		return r, scstore.Hint(fmt.Errorf("traffic %q: %w", req.Traffic, scstore.ErrInvalid), "write tcp/443, udp/5000-5100, tcp, icmp, icmp/8, icmp/3/4, ip/112 or all")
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
	if name == "ip" {
		number, err := strconv.ParseUint(ports, 10, 8)
		if r.Protocol = uint8(number); err != nil || protocols[r.Protocol] == "" {
			return err == nil
		}
		name, hasPorts = protocols[r.Protocol], false
	}
	if name == "icmp" && hasPorts {
		return parseICMP(r, ports)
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

// parseICMP reads TYPE or TYPE/CODE.
func parseICMP(r *meta.Rule, text string) bool {
	first, second, hasCode := strings.Cut(text, "/")
	kind, bad := strconv.ParseUint(first, 10, 8)
	code, worse := strconv.ParseUint(second, 10, 8)
	r.Protocol, r.Low, r.High = meta.ICMP, uint16(kind<<8), uint16(kind<<8|0xff)
	if hasCode && kind+code > 0 { // type 0 has no other code
		r.Low, r.High = uint16(kind<<8|code), uint16(kind<<8|code)
	}
	return bad == nil && (!hasCode || worse == nil)
}

// parsePeer reads a subnet or a single address. The empty text is every address of IPv4. Errors: ErrInvalid.
func parsePeer(text string) (netip.Prefix, error) {
	if text == "" {
		return netip.PrefixFrom(netip.IPv4Unspecified(), 0), nil
	}
	if a, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	return userinput.Subnet(text)
}

func describeRule(r meta.Rule) api.NetRule {
	out := api.NetRule{Port: r.Port, Group: r.Group}
	if r.By > scstore.RankOperator {
		out.SetBy = r.By
	}
	if r.Port != "" && r.Group != "" {
		return out
	}
	if r.Source {
		out.Direction, out.Peer = api.RuleSource, r.Peer.String()
		return out
	}
	out.Direction, out.Traffic, out.Peer, out.Deny, out.Opens = api.RuleIn, protocols[r.Protocol], r.Peer.String(), r.Deny, r.Opens
	if r.Out {
		out.Direction = api.RuleOut
	}
	switch {
	case out.Traffic == "":
		out.Traffic = fmt.Sprint("ip/", r.Protocol)
	case r.Protocol == meta.ICMP && r.High > r.Low:
		out.Traffic += fmt.Sprint("/", r.Low>>8)
	case r.Protocol == meta.ICMP && r.High > 0:
		out.Traffic += fmt.Sprintf("/%d/%d", r.Low>>8, r.Low&0xff)
	case r.Low == 0, r.Low == 1 && r.High == 1<<16-1:
	case r.Low == r.High:
		out.Traffic += fmt.Sprint("/", r.Low)
	default:
		out.Traffic += fmt.Sprintf("/%d-%d", r.Low, r.High)
	}
	return out
}
