package uplink

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"scstore"
)

const (
	sourceAt, destinationAt = 12, 16 // in the header of IPv4
	wasTranslated           = 1 << 5 // IPS_DST_NAT
)

// Link is a network whose uplink is a device of the kernel.
type Link struct {
	Device string // empty: it is in user space, so its public addresses lead nowhere, not to this host either
	Subnet netip.Prefix
	Public []Translation
}

// Translation is a public address of this host with the address of its port.
type Translation struct{ Public, Port netip.Addr }

// Kernel is this host's table in nftables. Not safe for concurrent use.
type Kernel struct {
	Table   string // its name
	links   []Link // that it has
	unknown bool   // the table may be any
	limited []int  // devices whose forwarding it has turned on
}

// Check returns why the kernel cannot lead guests to the outside. Errors: ErrInvalid.
func (k *Kernel) Check() error {
	conn, err := nftables.New()
	if err == nil {
		_, err = conn.ListTables()
	}
	if err != nil {
		return fmt.Errorf("this process cannot use nftables: %v: %w", err, scstore.ErrInvalid)
	}
	if err := unix.Access(setting("all"), unix.W_OK); err != nil && !forwards("all") { // as in a container
		return fmt.Errorf("this process cannot turn on forwarding: %v: %w", err, scstore.ErrInvalid)
	}
	return nil
}

// Set replaces the table at once, unless it is as wanted. Without links there is none. Open connections keep
// their translation. It calls Forward, and takes that back with the last link.
func (k *Kernel) Set(links []Link) error {
	if !k.unknown && slices.EqualFunc(links, k.links, func(a, b Link) bool {
		return a.Device == b.Device && a.Subnet == b.Subnet && slices.Equal(a.Public, b.Public)
	}) {
		return nil
	}
	conn, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}
	if !slices.ContainsFunc(links, Link.inKernel) {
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
	k.links, k.unknown = links, false
	return k.Forward()
}

func (l Link) inKernel() bool { return l.Device != "" }

// Close takes the forwarding back and leaves the table, so that connections outlast a restart. Without it the host
// would take their packets for its own, and reset them.
func (k *Kernel) Close() error {
	if !slices.ContainsFunc(k.links, Link.inKernel) {
		return nil
	}
	return k.endForwarding(new(nftables.Conn))
}

// Inherit makes the next Set replace a table that an earlier process has left, even by none.
func (k *Kernel) Inherit() {
	if _, err := new(nftables.Conn).ListTableOfFamily(k.Table, nftables.TableFamilyIPv4); err == nil && len(k.links) == 0 {
		k.unknown = true
	}
}

// Has reports whether the table keeps a public address from this host's own servers.
func (k *Kernel) Has(public netip.Addr) bool {
	return slices.ContainsFunc(k.links, func(l Link) bool {
		return slices.ContainsFunc(l.Public, func(t Translation) bool { return t.Public == public })
	})
}

// Lost reports whether another program has removed the table or put an older one in its place, as a firewall does that
// loads its rules. Then the next Set writes it again.
func (k *Kernel) Lost() bool {
	if len(k.links) > 0 {
		table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: k.Table}
		rules, _ := new(nftables.Conn).GetRules(table, &nftables.Chain{Name: stampChain}) // without the table there are none
		k.unknown = k.unknown || len(rules) != 1 || !bytes.Equal(rules[0].UserData, stamp(k.links))
	}
	return k.unknown
}

// stampChain has one rule, whose comment tells for which links the table is. A saved ruleset keeps comments.
const stampChain = "version"

func stamp(links []Link) []byte {
	return userdata.AppendString(nil, userdata.TypeComment, fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, links))))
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
	local := chain("local", nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest)
	out := chain("out", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	forward := chain("forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter)
	input := chain("input", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityFilter)
	conn.AddRule(&nftables.Rule{Table: table, Chain: conn.AddChain(&nftables.Chain{Name: stampChain, Table: table}), UserData: stamp(links), Exprs: []expr.Any{&expr.Counter{}}})
	accept, drop := []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}}, []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	only := func(at uint32, a netip.Addr) []expr.Any { return address(at, netip.PrefixFrom(a, 32)) }
	for _, l := range links {
		for _, t := range l.Public {
			if input(only(destinationAt, t.Public), drop); l.inKernel() {
				in(only(destinationAt, t.Public), translate(expr.NATTypeDestNAT, t.Port))
				local(only(destinationAt, t.Public), translate(expr.NATTypeDestNAT, t.Port))
				out(only(sourceAt, t.Port), translate(expr.NATTypeSourceNAT, t.Public))
			}
		}
	}
	links = slices.DeleteFunc(slices.Clone(links), func(l Link) bool { return !l.inKernel() })
	for _, l := range links { // a guest without a public address reaches one at this host under that address
		for _, t := range l.Public {
			out(number(expr.MetaKeyIIFGROUP, expr.CmpOpEq, linkGroup), only(destinationAt, t.Port), translate(expr.NATTypeSourceNAT, t.Public))
		}
	}
	for _, l := range links {
		from, to := device(expr.MetaKeyIIFNAME, expr.CmpOpEq, l.Device), device(expr.MetaKeyOIFNAME, expr.CmpOpEq, l.Device)
		out(address(sourceAt, l.Subnet), device(expr.MetaKeyOIFNAME, expr.CmpOpNeq, l.Device), []expr.Any{&expr.Masq{}})
		forward(from, connection(expr.CtKeySTATE, expr.CtStateBitINVALID), drop) // it would leave untranslated
		forward(to, connection(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept)
		forward(to, connection(expr.CtKeySTATUS, wasTranslated), accept)
		forward(to, drop)
	}
}

func number(key expr.MetaKey, op expr.CmpOp, n int) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: binaryutil.NativeEndian.PutUint32(uint32(n))}}
}

func device(key expr.MetaKey, op expr.CmpOp, name string) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: op, Register: 1, Data: padded(name)}}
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
