package uplink

import (
	"bytes"
	"net/netip"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// In nftables every table can drop a packet, whatever the others accept. This file predicts what the rules of another
// program do with the packets of guests. A rule that asks for something which it does not know is taken not to match.

// maxJumps is the kernel's limit.
const maxJumps = 16

// sample is a packet that is forwarded.
type sample struct {
	in, out           string // devices
	inGroup, outGroup uint32
	from, to          netip.Addr // zero: somewhere outside
	state, status     uint32     // of its connection
}

// chains returns the rules of a chain in one table.
type chains func(name string) [][]expr.Any

// verdict returns whether the rules of a chain accept a packet, unless they leave that open.
func (s *sample) verdict(all chains, chain string, depth int) (accepted, decided bool) {
	for _, rule := range all(chain) {
		v := s.apply(rule)
		switch {
		case v == nil:
		case v.Kind == expr.VerdictAccept, v.Kind == expr.VerdictDrop:
			return v.Kind == expr.VerdictAccept, true
		case v.Kind == expr.VerdictReturn:
			return false, false
		case (v.Kind == expr.VerdictJump || v.Kind == expr.VerdictGoto) && depth < maxJumps:
			if accepted, decided = s.verdict(all, v.Chain, depth+1); decided || v.Kind == expr.VerdictGoto {
				return accepted, decided
			}
		}
	}
	return false, false
}

// apply returns the verdict of one rule; nil if it does not match, or has none.
func (s *sample) apply(rule []expr.Any) *expr.Verdict {
	var value []byte // rules of nft and iptables use one register at a time
	for _, e := range rule {
		switch e := e.(type) {
		case *expr.Counter, *expr.Log:
		case *expr.Verdict:
			return e
		case *expr.Reject:
			return &expr.Verdict{Kind: expr.VerdictDrop}
		case *expr.Target:
			if e.Name == "REJECT" {
				return &expr.Verdict{Kind: expr.VerdictDrop}
			}
		case *expr.Bitwise:
			for i := range min(len(value), len(e.Mask), len(e.Xor)) {
				value[i] = value[i]&e.Mask[i] ^ e.Xor[i]
			}
		case *expr.Cmp:
			if e.Op != expr.CmpOpEq && e.Op != expr.CmpOpNeq || bytes.HasPrefix(value, e.Data) != (e.Op == expr.CmpOpEq) {
				return nil
			}
		default:
			if value = s.load(e); value == nil {
				return nil
			}
		}
	}
	return nil
}

// load returns the part of the packet that an expression reads, or nil.
func (s *sample) load(e expr.Any) []byte {
	number := binaryutil.NativeEndian.PutUint32
	switch e := e.(type) {
	case *expr.Meta:
		return map[expr.MetaKey][]byte{
			expr.MetaKeyIIFNAME: padded(s.in), expr.MetaKeyOIFNAME: padded(s.out), expr.MetaKeyIIFGROUP: number(s.inGroup), expr.MetaKeyOIFGROUP: number(s.outGroup),
			expr.MetaKeyNFPROTO: {unix.NFPROTO_IPV4},
		}[e.Key]
	case *expr.Ct:
		return map[expr.CtKey][]byte{expr.CtKeySTATE: number(s.state), expr.CtKeySTATUS: number(s.status)}[e.Key]
	case *expr.Payload:
		if e.Base == expr.PayloadBaseNetworkHeader {
			return map[uint32][]byte{sourceAt: s.from.AsSlice(), destinationAt: s.to.AsSlice()}[e.Offset]
		}
	}
	return nil
}

func padded(device string) []byte {
	b := make([]byte, unix.IFNAMSIZ)
	copy(b, device)
	return b
}

// samples returns the packets that a link needs: a guest's first one, the answer, and one for a public address.
func samples(l Link, outside string) []sample {
	guest := l.Subnet.Addr().Next().Next()
	list := []sample{
		{in: l.Device, inGroup: linkGroup, out: outside, from: guest, state: expr.CtStateBitNEW},
		{in: outside, out: l.Device, outGroup: linkGroup, to: guest, state: expr.CtStateBitESTABLISHED},
	}
	if len(l.Public) > 0 {
		list = append(list, sample{in: outside, out: l.Device, outGroup: linkGroup, to: l.Public[0].Port, state: expr.CtStateBitNEW, status: wasTranslated})
	}
	return list
}
