package uplink

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"scstore"
)

const (
	sourceAt, destinationAt = 12, 16 // in the header of IPv4
	wasTranslated           = 1 << 5 // IPS_DST_NAT
)

// Link is a network whose uplink is a device of the kernel.
type Link struct {
	Device string
	Subnet netip.Prefix
	Public []Translation
}

// Translation is a public address of this host with the address of its port.
type Translation struct{ Public, Port netip.Addr }

// Kernel is this host's table in nftables. Not safe for concurrent use.
type Kernel struct {
	Table   string // its name
	links   []Link // that it has
	limited []int  // devices whose forwarding it has turned on
}

// Check returns why the kernel cannot lead guests to the outside. Errors: ErrInvalid.
func (k *Kernel) Check() error {
	conn, err := nftables.New()
	var chains []*nftables.Chain
	if err == nil {
		chains, err = conn.ListChains()
	}
	if err != nil {
		return fmt.Errorf("this process cannot use nftables: %v: %w", err, scstore.ErrInvalid)
	}
	if err := unix.Access(setting("all"), unix.W_OK); err != nil && !forwards("all") { // as in a container
		return fmt.Errorf("this process cannot turn on forwarding: %v: %w", err, scstore.ErrInvalid)
	}
	for _, c := range chains {
		forwards := c.Hooknum != nil && *c.Hooknum == *nftables.ChainHookForward && (c.Table.Family == nftables.TableFamilyIPv4 || c.Table.Family == nftables.TableFamilyINet)
		if forwards && c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop {
			return fmt.Errorf("the host's firewall drops forwarded packets, in chain %s of table %s: %w", c.Name, c.Table.Name, scstore.ErrInvalid)
		}
	}
	return nil
}

// Set replaces the table at once, unless it is as wanted. Without links there is none. Open connections keep
// their translation. It calls Forward, and takes that back with the last link.
func (k *Kernel) Set(links []Link) error {
	if slices.EqualFunc(links, k.links, func(a, b Link) bool {
		return a.Device == b.Device && a.Subnet == b.Subnet && slices.Equal(a.Public, b.Public)
	}) {
		return nil
	}
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	if len(links) == 0 {
		if err := k.endForwarding(conn); err != nil {
			return err
		}
	}
	table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: k.Table}
	conn.DelTable(conn.AddTable(table)) // whether it exists or not
	if len(links) > 0 {
		fill(conn, conn.AddTable(table), links)
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write table %s of nftables: %w", k.Table, err)
	}
	k.links = links
	return k.Forward()
}

// Lost reports whether another program has removed the table, as a firewall does that loads its rules. Then the
// next Set writes it again.
func (k *Kernel) Lost() bool {
	if len(k.links) == 0 {
		return false
	}
	conn, err := nftables.New()
	if err == nil {
		_, err = conn.ListTableOfFamily(k.Table, nftables.TableFamilyIPv4)
	}
	if err != nil {
		k.links = nil
	}
	return err != nil
}

// fill adds the chains. Only answers, and packets for a public address, are forwarded to a link.
func fill(conn *nftables.Conn, table *nftables.Table, links []Link) {
	chain := func(name string, kind nftables.ChainType, hook *nftables.ChainHook, priority *nftables.ChainPriority) func(...[]expr.Any) {
		c := conn.AddChain(&nftables.Chain{Name: name, Table: table, Type: kind, Hooknum: hook, Priority: priority})
		return func(parts ...[]expr.Any) {
			conn.AddRule(&nftables.Rule{Table: table, Chain: c, Exprs: slices.Concat(parts...)})
		}
	}
	in := chain("in", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	out := chain("out", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	forward := chain("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
	accept, drop := []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	for _, l := range links {
		from, to := device(expr.MetaKeyIIFNAME, expr.CmpOpEq, l.Device), device(expr.MetaKeyOIFNAME, expr.CmpOpEq, l.Device)
		leaves := device(expr.MetaKeyOIFNAME, expr.CmpOpNeq, l.Device)
		for _, t := range l.Public {
			in(address(destinationAt, netip.PrefixFrom(t.Public, 32)), translate(expr.NATTypeDestNAT, t.Port))
			out(address(sourceAt, netip.PrefixFrom(t.Port, 32)), leaves, translate(expr.NATTypeSourceNAT, t.Public))
		}
		out(address(sourceAt, l.Subnet), leaves, []expr.Any{&expr.Masq{}})
		forward(from, connection(expr.CtKeySTATE, expr.CtStateBitINVALID), drop) // it would leave untranslated
		forward(to, connection(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept)
		forward(to, connection(expr.CtKeySTATUS, wasTranslated), accept)
		forward(to, drop)
	}
}

func device(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: padded}}
}

func masked(mask []byte, op expr.CmpOp, value []byte) []expr.Any {
	return []expr.Any{&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: mask, Xor: make([]byte, 4)}, &expr.Cmp{Op: op, Register: 1, Data: value}}
}

func address(at uint32, p netip.Prefix) []expr.Any {
	load := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: 4}
	return append([]expr.Any{load}, masked(net.CIDRMask(p.Bits(), 32), expr.CmpOpEq, p.Addr().AsSlice())...)
}

// connection matches a connection that has one of some bits.
func connection(key expr.CtKey, bits uint32) []expr.Any {
	return append([]expr.Any{&expr.Ct{Key: key, Register: 1}}, masked(binaryutil.NativeEndian.PutUint32(bits), expr.CmpOpNeq, make([]byte, 4))...)
}

func translate(kind expr.NATType, to netip.Addr) []expr.Any {
	return []expr.Any{&expr.Immediate{Register: 1, Data: to.AsSlice()}, &expr.NAT{Type: kind, Family: unix.NFPROTO_IPV4, RegAddrMin: 1}}
}
