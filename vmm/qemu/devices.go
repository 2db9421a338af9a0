package qemu

import (
	"cmp"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"scstore/consensus/meta"
	"scstore/vmm"
)

// Names in QEMU.
const (
	peripheral = "/machine/peripheral" // has the devices, by id
	cdDrive    = "cd-device"
	cdNode     = "cd"
	diskPrefix = "disk"
	bridge     = "slots" // of q35, whose own bus takes no devices while it runs
)

func nodeName(disk int) string   { return fmt.Sprint(diskPrefix, disk) }
func netName(card int) string    { return fmt.Sprint("net", card) }
func cpuName(core uint32) string { return fmt.Sprint("cpu", core) }
func memoryModule(n int) string  { return fmt.Sprint("memory", n) }

// deviceID names the device in front of one of the above.
func deviceID(name string) string { return name + "-device" }

// backend is a kind of thing behind devices: its option, and the monitor's commands for it.
type backend struct{ option, add, remove string }

// device is a device that a process can gain while it runs.
type device struct {
	options
	name   string
	kind   backend
	behind options // nil: nothing
}

// devices returns those of a process.
func (h *Hypervisor) devices(s *vmm.Spec, accel string) (list []device) {
	cpuType, _, _ := strings.Cut(cpuOf(s.Hardware(), accel), ",")
	for core := s.CPUs; core < s.CPUs+s.AddedCPUs; core++ {
		list = append(list, device{name: cpuName(core), options: options{"driver": cpuType + "-x86_64-cpu", "socket-id": 0, "core-id": core, "thread-id": 0}})
	}
	for i, size := range s.AddedMemory {
		name := memoryModule(i)
		list = append(list, device{
			options{"driver": "pc-dimm", "memdev": name, "slot": i}, name,
			backend{"-object", "object-add", "object-del"}, options{"qom-type": "memory-backend-ram", "id": name, "size": size},
		})
	}
	for _, d := range s.Disks {
		list = append(list, h.disk(s, d))
	}
	for _, n := range s.Nets {
		list = append(list, h.card(s, n))
	}
	for _, d := range list {
		if d.options["id"] = deviceID(d.name); d.options["addr"] != nil && s.Hardware().IsQ35() {
			d.options["bus"] = bridge
		}
	}
	return list
}

func (h *Hypervisor) disk(s *vmm.Spec, d vmm.Disk) device {
	name := nodeName(d.Number)
	// Without a geometry QEMU reads it from the disk, which a VM that arrives cannot do yet.
	o := options{"drive": name, "bootindex": d.Number + 1, "cyls": 16383, "heads": 16, "secs": 63}
	switch {
	case s.Bus == meta.VMSATA && d.ReadOnly && d.Number < vmm.MaxSATA && s.Hardware().Revision >= vmm.Modular:
		// The guest has a driver for this bus, and UEFI cannot leave it off, as it does IDE before a kernel that it was given.
		o = options{"driver": "ide-cd", "bus": fmt.Sprint("sata.", d.Number), "drive": name}
	case d.CD, s.Bus == meta.VMSATA && d.ReadOnly: // disks on SATA cannot be read-only
		o = options{"driver": "ide-cd", "bus": "ide.0", "drive": name, "bootindex": vmm.MaxCards + 2} // UEFI turns on only drives that may boot
	case s.Bus == meta.VMSATA:
		o["driver"], o["bus"] = "ide-hd", fmt.Sprint("sata.", d.Number)
	case s.Bus == meta.VMSCSI:
		o["driver"], o["bus"], o["scsi-id"] = "scsi-hd", "scsi.0", d.Number
	default:
		o["driver"], o["addr"] = "virtio-blk-pci", fmt.Sprintf("%#x", d.Slot)
	}
	if d.Serial != "" {
		o["serial"] = d.Serial
	}
	node := h.export(name, d.Export, d.ReadOnly)
	if d.Export == "" {
		node = options{"driver": "file", "node-name": name, "filename": seedName, "read-only": true}
	}
	return device{o, name, backend{option: "-blockdev", add: "blockdev-add"}, node} // closeExports removes it
}

func (h *Hypervisor) card(s *vmm.Spec, n vmm.Net) device {
	name := netName(n.Number)
	o := options{"driver": "e1000e", "netdev": name, "mac": n.MAC, "romfile": "", "addr": fmt.Sprintf("%#x", n.Slot)}
	if s.NIC != meta.VME1000E {
		o["driver"], o["host_mtu"] = "virtio-net-pci", n.MTU
	}
	local, remote := cmp.Or(n.Socket, name+".sock"), cmp.Or(n.Host, "nowhere.sock")
	if h.o.ServeDisks != nil {
		local, remote = filepath.Base(local), filepath.Base(remote) // see linkCards
	}
	return device{o, name, backend{"-netdev", "netdev_add", "netdev_del"}, options{
		"type": "dgram", "id": name,
		"local": options{"type": "unix", "path": local}, "remote": options{"type": "unix", "path": remote},
	}}
}

// export describes a node that is an export of this host's NBD server.
func (h *Hypervisor) export(node, export string, readOnly bool) options {
	server := options{"type": "unix", "path": h.o.NBDAddress}
	if h.o.ServeDisks != nil {
		server["path"] = disksName
	} else if h.o.NBDNetwork != "unix" {
		host, port, _ := net.SplitHostPort(h.o.NBDAddress) // it was checked when the host began to listen
		server = options{"type": "inet", "host": host, "port": port}
	}
	return options{
		"driver": "nbd", "node-name": node, "server": server, "export": export, "reconnect-delay": reconnectDelay,
		"discard": "unmap", "cache": options{"direct": true}, "read-only": readOnly,
	}
}
