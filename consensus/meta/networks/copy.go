package networks

import (
	"cmp"

	"scstore/consensus/meta/internal/subject"
)

// Original is the network of which another one is a copy. Guests of the copy see its names and Ethernet addresses,
// because many of them find their cards by these.
type Original struct {
	Name string // empty for a network that was restored from a backup, and is an ordinary one otherwise
	VNI  uint32
}

// CopyNetwork creates an isolated network with the addresses of another one, and without its ports, rules, peers and
// gateway. Errors: ErrNotFound, ErrExists, ErrNoSpace.
type CopyNetwork struct {
	Name, Of    string
	CreatedAtMs int64
}

// Kind returns the number of the operation in the log.
func (CopyNetwork) Kind() subject.OpKind { return 168 }

func (o CopyNetwork) validate() error {
	return subject.ValidateAll(validateLabel("network", o.Name), validateLabel("network", o.Of), subject.ValidateTime(o.CreatedAtMs))
}

func (o CopyNetwork) apply(s *State) subject.Result {
	of := s.networks[o.Of]
	if of == nil {
		return subject.Result{Code: subject.CodeNoNetwork}
	}
	r := CreateIsolated{CreateNetwork{Name: o.Name, Subnet: of.Subnet, MTU: of.MTU, CreatedAtMs: o.CreatedAtMs}}.apply(s)
	if r.Code == subject.CodeOK {
		s.networks[o.Name].CopyOf = Original{of.Name, cmp.Or(of.CopyOf.VNI, of.VNI)}
	}
	return r
}

func (o CopyNetwork) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Name, MaxLabelBytes)
	subject.Text(c, &o.Of, MaxLabelBytes)
	subject.Number(c, &o.CreatedAtMs)
	return o
}

// SetOriginal makes a new network a copy of one that is only in a backup. Errors: ErrNotFound; ErrBusy if it has ports.
type SetOriginal struct {
	Network string
	Original
}

// Kind returns the number of the operation in the log.
func (SetOriginal) Kind() subject.OpKind { return 172 }

func (o SetOriginal) validate() error {
	return subject.ValidateAll(validateLabel("network", o.Network), validateLabel("network", cmp.Or(o.Name, o.Network)))
}

func (o SetOriginal) apply(s *State) subject.Result {
	switch n := s.networks[o.Network]; {
	case n == nil:
		return subject.Result{Code: subject.CodeNoNetwork}
	case len(n.Ports) > 0:
		return subject.Result{Code: subject.CodeStale}
	default:
		n.CopyOf = o.Original
	}
	return subject.Result{Code: subject.CodeOK}
}

func (o SetOriginal) wire(c *subject.Codec) subject.Op {
	subject.Text(c, &o.Network, MaxLabelBytes)
	subject.Text(c, &o.Name, MaxLabelBytes)
	subject.Word(c, &o.VNI)
	return o
}
