package undelete

import (
	"encoding/json"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/schedules"
	"scstore/internal/network"
	"scstore/internal/storage/history"
)

// memo is meta.MemoRemovedVM. It is stored as JSON, so the names of its fields there must not change. Records are in the
// form of the log's commands, which every later release reads.
type memo struct {
	history.Label
	Commands []byte     `json:"commands"` // the definition, the scheduler's policy, and the settings
	Cards    []cardMemo `json:"cards,omitempty"`
}

// cardMemo is the port of a network card.
type cardMemo struct {
	Network string           `json:"network"`
	VNI     uint32           `json:"vni"` // a later network of this name is another one
	Port    string           `json:"port"`
	Address string           `json:"address"`
	Volume  scstore.VolumeID `json:"volume"`
	Rules   []byte           `json:"rules,omitempty"` // of the port, and of its groups
	Public  string           `json:"public,omitempty"`
}

// removedVM is a memo that was read.
type removedVM struct {
	memo
	record   meta.VM
	policy   schedules.Policy
	settings []meta.Setting
}

func encodeOps(ops []meta.Op) (b []byte) {
	for _, op := range ops {
		b = meta.Command{Op: op}.AppendTo(b)
	}
	return b
}

func decodeOps(b []byte) (ops []meta.Op, err error) {
	for len(b) > 0 {
		var c meta.Command
		if c, b, err = meta.ParseCommand(b); err != nil {
			return nil, err
		}
		ops = append(ops, c.Op)
	}
	return ops, nil
}

func cardMemoOf(c network.Card) cardMemo {
	groups := map[string]bool{}
	for _, r := range c.Network.Rules {
		groups[r.Group] = groups[r.Group] || r.Port == c.Port.Name
	}
	var ops []meta.Op
	for _, r := range c.Network.Rules {
		if r.Port == c.Port.Name || r.Port == "" && groups[r.Group] {
			ops = append(ops, meta.SetRuleWide{SetRule: meta.SetRule{Network: c.Network.Name, Rule: r}})
		}
	}
	m := cardMemo{Network: c.Network.Name, VNI: c.Network.VNI, Port: c.Port.Name, Address: c.Network.Addr(c.Port).String(), Volume: c.Port.Volume, Rules: encodeOps(ops)}
	if c.Public.IsValid() {
		m.Public = c.Public.String()
	}
	return m
}

// card returns what network.Networks.CopyRules needs.
func (m cardMemo) card() (network.Card, error) {
	c := network.Card{Network: meta.Network{Name: m.Network}, Port: meta.Port{Name: m.Port}}
	ops, err := decodeOps(m.Rules)
	for _, op := range ops {
		if op, ok := op.(meta.SetRuleWide); ok {
			c.Network.Rules = append(c.Network.Rules, op.Rule)
		}
	}
	return c, err
}

// decodeMemo returns nil for a text that is no memo.
func decodeMemo(text string) *removedVM {
	vm := &removedVM{}
	if json.Unmarshal([]byte(text), &vm.memo) != nil {
		return nil
	}
	ops, _ := decodeOps(vm.Commands) // after an error it has no disks
	for _, op := range ops {
		switch op := op.(type) {
		case meta.ChangeVM:
			vm.record = op.VM
		case meta.SetVMLayout:
			vm.record.Layout = op.Layout
		case meta.SetVMIdentity:
			vm.record.Identity = op.Identity
		case schedules.SetPolicyBy:
			vm.policy = op.Policy
		case meta.SetSetting:
			vm.settings = append(vm.settings, op.Field)
		}
	}
	if len(vm.record.Disks) == 0 {
		return nil
	}
	return vm
}
