// Package blueprint stores the definition of a VM outside the log, and creates a VM from it again. The trash and backups use it.
//
// Its types are stored as JSON, so the names of their fields there must not change. Records are in the form of the log's
// commands, which every later release reads.
package blueprint

import (
	"path"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/network"
)

// Blueprint is a VM without the content of its disks.
type Blueprint struct {
	Commands []byte `json:"commands"` // the definition, the scheduler's policy, and the settings
	Cards    []Card `json:"cards,omitempty"`
}

// Card is the port of a network card.
type Card struct {
	Network string           `json:"network"`
	VNI     uint32           `json:"vni"` // a later network of this name is another one
	Port    string           `json:"port"`
	Address string           `json:"address"`
	MAC     string           `json:"mac,omitempty"`
	Volume  scstore.VolumeID `json:"volume"`
	Rules   []byte           `json:"rules,omitempty"` // of the port, and of its groups
	Public  string           `json:"public,omitempty"`
	Exposed bool             `json:"exposed,omitempty"`
}

// Machine is a blueprint that was read.
type Machine struct {
	Record   meta.VM
	Cards    []Card
	policy   schedules.Policy
	settings []meta.Setting
}

// Of returns the blueprint of a VM. names is the state of the namespace.
func Of(vm *meta.VM, cards []network.Card, names *meta.State) Blueprint {
	rules := rulesOf(vm.Name, names.Schedules().Policy(vm.Name), names.Settings().Fields(meta.SettingsOfVM(vm.Name)))
	b := Blueprint{Commands: EncodeOps(append(meta.Definition(vm), rules...)...)}
	for _, c := range cards {
		b.Cards = append(b.Cards, cardOf(c))
	}
	return b
}

// rulesOf returns the operations that give the VM with a name a policy of the scheduler, and settings.
func rulesOf(name string, p schedules.Policy, settings []meta.Setting) (ops []meta.Op) {
	if p.Name = name; !p.IsZero() {
		ops = append(ops, schedules.SetPolicyBy{Policy: p})
	}
	for _, f := range settings {
		ops = append(ops, meta.SetSetting{Of: meta.SettingsOfVM(name), Field: f})
	}
	return ops
}

// EncodeOps returns the stored form of some operations.
func EncodeOps(ops ...meta.Op) (b []byte) {
	for _, op := range ops {
		b = meta.Command{Op: op}.AppendTo(b)
	}
	return b
}

// DecodeOps is the reverse of EncodeOps.
func DecodeOps(b []byte) (ops []meta.Op, err error) {
	for len(b) > 0 {
		var c meta.Command
		if c, b, err = meta.ParseCommand(b); err != nil {
			return nil, err
		}
		ops = append(ops, c.Op)
	}
	return ops, nil
}

func cardOf(c network.Card) Card {
	groups := map[string]bool{}
	for _, r := range c.Network.Rules {
		groups[r.Group] = groups[r.Group] || r.Port == c.Port.Name
	}
	out := Card{Network: c.Network.Name, VNI: c.Network.VNI, Port: c.Port.Name, Address: c.Network.Addr(c.Port).String(), MAC: c.MAC(), Volume: c.Port.Volume, Exposed: c.Exposed}
	out.Rules = encodeRules(&c.Network, func(r meta.Rule) bool { return r.Port == c.Port.Name || r.Port == "" && groups[r.Group] })
	if c.Public.IsValid() {
		out.Public = c.Public.String()
	}
	return out
}

func encodeRules(n *meta.Network, wanted func(meta.Rule) bool) (b []byte) {
	for _, r := range n.Rules {
		if wanted(r) {
			b = append(b, EncodeOps(meta.SetRuleWide{Network: n.Name, Rule: r})...)
		}
	}
	return b
}

func decodeRules(b []byte) (list []meta.Rule, err error) {
	ops, err := DecodeOps(b)
	for _, op := range ops {
		if op, ok := op.(meta.SetRuleWide); ok {
			list = append(list, op.Rule)
		}
	}
	return list, err
}

// Read returns the VM of a blueprint; nil if it has none that this release understands.
func (b Blueprint) Read() *Machine {
	m := &Machine{Cards: slices.Clone(b.Cards)}
	ops, _ := DecodeOps(b.Commands) // after an error it has no disks
	for _, op := range ops {
		switch op := op.(type) {
		case meta.ChangeVM:
			m.Record = op.VM
		case meta.SetVMLayout:
			m.Record.Layout = op.Layout
		case meta.SetVMIdentity:
			m.Record.Identity = op.Identity
		case schedules.SetPolicyBy:
			m.policy = op.Policy
		case meta.SetSetting:
			m.settings = append(m.settings, op.Field)
		}
	}
	if len(m.Record.Disks) == 0 {
		return nil
	}
	return m
}

// WithVolumes returns a VM that has other volumes in place of its own. Its guest sees the same serial numbers.
func WithVolumes(source *meta.VM, others map[scstore.VolumeID]scstore.VolumeID) meta.VM {
	vm := source.Clone()
	vm.Seed, vm.Variables, vm.Disks, vm.Identity.Serials, vm.Layout.UUIDSerials = others[source.Seed], others[source.Variables], nil, nil, nil
	for _, d := range source.Disks {
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: others[d.Volume], Made: d.Made})
		vm.Identity.Serials = append(vm.Identity.Serials, meta.VMSerial{Disk: others[d.Volume], Of: source.Identity.SerialOf(d.Volume)})
		if slices.Contains(source.Layout.UUIDSerials, d.Volume) {
			vm.Layout.UUIDSerials = append(vm.Layout.UUIDSerials, others[d.Volume])
		}
	}
	return vm
}

// Renamed returns the name of a volume whose VM, or which itself, comes back under another name.
func Renamed(volume, was, is string) string {
	if suffix, ok := strings.CutPrefix(volume, was); ok && (suffix == "" || suffix[0] == '.') {
		return is + suffix
	} else if was != is {
		return is + "." + path.Base(volume)
	}
	return volume
}
