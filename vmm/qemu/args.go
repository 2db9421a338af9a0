package qemu

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"scstore/consensus/meta"
	"scstore/vmm"
)

const (
	// program is the emulator for the guests' architecture.
	program = "qemu-system-x86_64"
	// reconnectDelay is how many seconds the guest's requests wait for a host that restarts.
	reconnectDelay = 300

	monitorName = "qmp.sock"
	consoleName = "console.sock"
	screenName  = "vnc.sock"
	agentName   = "agent.sock"
	kernelName  = "kernel"
	initrdName  = "initrd"
	seedName    = "seed.iso"
)

// common are the arguments of every process.
func (c confinement) common(accel, machine, cpu string) []string {
	args := []string{"-accel", accel, "-M", machine, "-cpu", cpu, "-nodefaults", "-no-user-config", "-display", "none"}
	if c.sandbox {
		args = append(args, "-sandbox", sandbox)
	}
	return args
}

// arguments returns the command line of a VM. Paths without a slash are in its folder.
func (h *Hypervisor) arguments(s *vmm.Spec, host *abilities) ([]string, error) {
	model := s.Hardware()
	if err := (vmm.Guest{Model: s.CPUModel}).Fits(host.Accel); err != nil {
		return nil, err
	}
	smp, memory := fmt.Sprint(s.CPUs), fmt.Sprintf("%dK", (s.MemoryBytes+oddBytes(model))>>10)
	mostCPUs, mostMemory := s.Room()
	if mostCPUs > s.CPUs {
		smp += fmt.Sprintf(",sockets=1,cores=%d,maxcpus=%[1]d", mostCPUs)
	}
	if mostMemory > s.MemoryBytes {
		memory += fmt.Sprintf(",slots=%d,maxmem=%dK", vmm.MaxModules, mostMemory>>10)
	}
	args := append(host.common(host.Name, machineOf(model), cpuOf(model, host.Name)),
		"-name", "guest="+escape(s.Name), "-smp", smp, "-m", memory, "-no-shutdown",
		"-chardev", "socket,id=monitor,server=on,wait=off,path="+monitorName, "-mon", "chardev=monitor,mode=control",
		"-chardev", "socket,id=events,server=on,wait=off,path="+eventsName, "-mon", "chardev=events,mode=control",
		"-chardev", "socket,id=console,server=on,wait=off,path="+consoleName, "-serial", "chardev:console",
		"-device", "pvpanic", "-action", "panic=pause", "-object", "rng-random,id=random,filename=/dev/urandom")
	if len(s.AddedMemory) > 0 { // the block that QEMU would make, but before those of the modules: see once.go
		args = append(args, "-object", options{"qom-type": "memory-backend-ram", "id": baseBlock, "size": s.MemoryBytes + oddBytes(model)}.String(), "-M", "memory-backend="+baseBlock)
	}
	args = append(args, h.builtIn(s)...)
	for _, d := range h.devices(s, host.Name) {
		if d.behind != nil {
			args = append(args, d.kind.option, d.behind.String())
		}
		args = append(args, "-device", d.String())
	}
	if s.Arriving {
		args = append(args, "-S", "-incoming", "defer")
	}
	if s.Kernel != nil {
		args = append(args, "-kernel", kernelName, "-append", s.Kernel.Arguments)
		if s.Kernel.Initrd != nil {
			args = append(args, "-initrd", initrdName)
		}
	}
	firmware, err := h.firmware(s)
	return append(args, firmware...), err
}

// builtIn returns the arguments for the devices that stay while a process runs. They share slot 2.
func (h *Hypervisor) builtIn(s *vmm.Spec) []string {
	if !vmm.Equipped(s.CPUModel) {
		return []string{"-device", "virtio-rng-pci,rng=random,addr=2"}
	}
	model, clock := s.Hardware(), "utc"
	if model.Has(vmm.Windows) {
		clock = "localtime"
	}
	args := []string{
		"-uuid", uuid(s.ID[:]), "-rtc", "base=" + clock + ",clock=host,driftfix=slew",
		"-device", "VGA,addr=2.0,multifunction=on", "-vnc", "unix:" + screenName, "-usb", "-device", "usb-tablet",
		"-device", "virtio-rng-pci,rng=random,addr=2.1",
		"-device", "virtio-serial-pci,addr=2.2,max_ports=2", "-chardev", "socket,id=agent,server=on,wait=off,path=" + agentName,
		"-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0",
		"-device", "virtio-balloon-pci,id=balloon,addr=2.3,guest-stats-polling-interval=5",
	}
	if model.IsQ35() {
		args = append(args, "-device", "pcie-pci-bridge,addr=3,id="+bridge)
	}
	if model.Revision >= vmm.Modular {
		sum := sha256.Sum256(binary.BigEndian.AppendUint64(s.ID[:], s.Generation))
		args = append(args, "-device", "vmgenid,guid="+uuid(sum[:16]))
	}
	if model.Has(vmm.TPM) {
		args = append(args, "-chardev", fmt.Sprint("socket,id=tpm,fd=", tpmDescriptor), "-tpmdev", "emulator,id=tpm,chardev=tpm", "-device", "tpm-crb,tpmdev=tpm")
	}
	switch s.Bus {
	case meta.VMSCSI:
		args = append(args, "-device", "virtio-scsi-pci,id=scsi,addr=2.4")
	case meta.VMSATA:
		args = append(args, "-device", "ich9-ahci,id=sata,addr=2.4")
	}
	if s.HostName != "" {
		args = append(args, "-smbios", fmt.Sprintf("type=1,serial=ds=nocloud;h=%s;i=%s", escape(s.HostName), s.ID))
	}
	drive := options{"driver": "ide-cd", "id": cdDrive, "bus": "ide.1", "bootindex": vmm.MaxCards + 1}
	if s.Boot == meta.VMCDROM && s.Kernel == nil {
		drive["bootindex"] = 0
	}
	if s.CD != "" {
		drive["drive"] = cdNode
		args = append(args, "-blockdev", h.export(cdNode, s.CD, true).String())
	}
	return append(args, "-device", drive.String())
}

func uuid(b []byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// options are those of a device, or of what is behind it, for the monitor and the command line.
type options map[string]any

// String returns the form for the command line.
func (o options) String() string { return strings.Join(o.flat(""), ",") }

func (o options) flat(prefix string) (list []string) {
	for _, key := range slices.Sorted(maps.Keys(o)) {
		if inner, nested := o[key].(options); nested {
			list = append(list, inner.flat(prefix+key+".")...)
		} else {
			list = append(list, prefix+key+"="+escape(fmt.Sprint(o[key])))
		}
	}
	return list
}

// escape doubles commas, which end a value in QEMU's options.
func escape(s string) string { return strings.ReplaceAll(s, ",", ",,") }
