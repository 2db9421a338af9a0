package rules

import (
	"encoding/json"

	"scstore"
	"scstore/consensus/meta"
)

// Machine is what a restore point remembers of a VM: meta.RestorePoint.Machine. It is stored as JSON, so the names of its
// fields there must not change.
type Machine struct {
	Disks     []scstore.VolumeID `json:"disks"` // in the guest's order
	Variables scstore.VolumeID   `json:"variables,omitzero"`
	Seed      scstore.VolumeID   `json:"seed,omitzero"`

	CPUs        uint32 `json:"cpus"`
	MemoryBytes int64  `json:"memory_bytes"`
	CPUModel    string `json:"cpu_model"`
	Firmware    string `json:"firmware,omitempty"`
	Bus         string `json:"bus,omitempty"`
	NIC         string `json:"nic,omitempty"`
}

// MachineOf describes a VM as it is now.
func MachineOf(vm *meta.VM) Machine {
	m := Machine{
		Variables: vm.Variables, Seed: vm.Seed, CPUs: vm.CPUs, MemoryBytes: vm.MemoryBytes, CPUModel: vm.CPUModel, Firmware: vm.Firmware, Bus: vm.Bus, NIC: vm.NIC,
	}
	for _, d := range vm.Disks {
		m.Disks = append(m.Disks, d.Volume)
	}
	return m
}

// Volumes returns the disks, then the variables of UEFI and the seed.
func (m Machine) Volumes() (ids []scstore.VolumeID) {
	ids = append(ids, m.Disks...)
	for _, id := range []scstore.VolumeID{m.Variables, m.Seed} {
		if !id.IsZero() {
			ids = append(ids, id)
		}
	}
	return ids
}

// Hardware returns what the content of the disks depends on.
func (m Machine) Hardware() meta.VMHardware {
	return meta.VMHardware{CPUModel: m.CPUModel, Firmware: m.Firmware, Bus: m.Bus, NIC: m.NIC}
}

// Encode returns the stored form.
func (m Machine) Encode() string {
	text, _ := json.Marshal(m) // it has only numbers, texts and ids
	return string(text)
}

// DecodeMachine is the reverse of Encode. It returns false for the point of a volume that was no VM's first disk.
func DecodeMachine(text string) (m Machine, ok bool) {
	ok = json.Unmarshal([]byte(text), &m) == nil && len(m.Disks) > 0
	return m, ok
}
