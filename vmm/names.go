package vmm

import (
	"slices"

	"scstore/consensus/meta"
)

// Linux names the disks in the order of the bus when it boots, and gives a disk that comes later the first free name.
// So after a disk was detached, the names of the others change at the next boot.

// named returns the disks that have such a name.
func (s Spec) named() []Disk {
	return slices.DeleteFunc(slices.Clone(s.Disks), func(d Disk) bool { return d.CD || d.ReadOnly && s.Bus == meta.VMSATA })
}

func (s Spec) freeName() (n int) {
	for named := s.named(); slices.ContainsFunc(named, func(d Disk) bool { return d.Number+d.Shift == n }); {
		n++
	}
	return n
}

// Rebooted returns the process after its guest has booted again.
func (s Spec) Rebooted() Spec {
	named := s.named()
	s.Disks = slices.Clone(s.Disks)
	for i, d := range s.Disks {
		s.Disks[i].Shift = -d.Number
		for _, other := range named {
			if s.Bus == "" && other.Slot < d.Slot || s.Bus != "" && other.Number < d.Number {
				s.Disks[i].Shift++
			}
		}
	}
	return s
}

// DeviceOf returns the name that a Linux guest has for an export; empty if it has none.
func (s Spec) DeviceOf(export string) string {
	for _, d := range s.named() {
		if d.Export == export {
			return DeviceName(s.Bus, d.Number+d.Shift)
		}
	}
	return ""
}

// DeviceName returns the nth name that Linux has for the disks of a bus, such as /dev/vda for 0.
func DeviceName(bus string, n int) (name string) {
	for ; n >= 0; n = n/26 - 1 {
		name = string(rune('a'+n%26)) + name
	}
	if bus == "" {
		return "/dev/vd" + name
	}
	return "/dev/sd" + name
}
