package vmfile

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// libvirtKnown are the elements of a domain that are used, or say nothing about its guest.
var libvirtKnown = strings.Fields(`name uuid genid title description metadata memory currentMemory vcpu os features clock devices
	on_poweroff on_reboot on_crash resource seclabel pm`)

// libvirt reads a domain.
func (m *Machine) libvirt(domain node) error {
	system := domain.at("os")
	if arch := system.at("type").attr("arch"); !slices.Contains([]string{"", "x86_64", "i686"}, arch) {
		return invalid("a VM for %q, not for x86", arch)
	}
	m.Name, m.Description = domain.text("name"), cmp.Or(domain.text("description"), domain.text("title"))
	m.CPUs = int(amount(cmp.Or(domain.at("vcpu").attr("current"), domain.text("vcpu"), "1"), 1))
	m.MemoryBytes = libvirtMemory(domain)
	m.libvirtPlatform(domain)
	if kernel := system.text("kernel"); kernel != "" {
		m.leave("its kernel %s", kernel)
	}
	for _, e := range domain.Children {
		if name := e.XMLName.Local; !slices.Contains(libvirtKnown, name) {
			m.leave("the settings in <%s>", name)
		}
	}
	m.libvirtDevices(domain.at("devices"))
	return nil
}

// libvirtMemory returns the memory of a domain, which may be given for each of its NUMA cells alone.
func libvirtMemory(domain node) (bytes int64) {
	for _, name := range []string{"memory", "currentMemory"} {
		if text := domain.text(name); text != "" {
			return amount(text, libvirtUnit(domain.at(name).attr("unit")))
		}
	}
	for _, cell := range domain.all("cpu", "numa", "cell") {
		bytes = min(bytes+amount(cell.attr("memory"), libvirtUnit(cell.attr("unit"))), math.MaxInt64/2)
	}
	return bytes
}

func (m *Machine) libvirtPlatform(domain node) {
	system, loader := domain.at("os"), domain.at("os", "loader")
	m.chipset(system.at("type").attr("machine"))
	m.keepUUID(domain.text("uuid"))
	if system.attr("firmware") == "efi" || loader.attr("type") == "pflash" {
		m.Firmware = uefi
	}
	template := system.at("nvram").attr("template") // the firmware enforces Secure Boot only with keys in its variables
	m.SecureBoot = strings.Contains(template, ".ms.") || strings.Contains(template, "secboot") || strings.Contains(loader.Text, ".ms.") ||
		slices.ContainsFunc(system.all("firmware", "feature"), func(f node) bool { return f.attr("name") == "enrolled-keys" && f.attr("enabled") == "yes" })
	if loader.attr("secure") == "yes" && !m.SecureBoot {
		m.leave("Secure Boot, for which it names no keys")
	}
	if len(domain.all("features", "hyperv")) > 0 || strings.Contains(domain.at("metadata", "libosinfo", "os").attr("id"), "microsoft.com/win") {
		m.OS = windows
	}
	if offset := cmp.Or(domain.at("clock").attr("offset"), "utc"); (offset == "localtime") != (m.OS == windows) || offset != "localtime" && offset != "utc" {
		m.leave("the offset %s of its clock: Windows gets local time, all others UTC", offset)
	}
}

// libvirtUnit returns the bytes of a unit; 0 for an unknown one.
func libvirtUnit(unit string) int64 {
	unit = strings.ToLower(cmp.Or(unit, "KiB"))
	base, power := 1024.0, strings.IndexByte("bkmgt", unit[0])
	if unit[1:] == "b" {
		base = 1000
	}
	return int64(math.Pow(base, float64(power)))
}

func (m *Machine) libvirtDevices(devices node) {
	fast := slices.ContainsFunc(devices.all("controller"), func(c node) bool { return c.attr("type") == scsi && strings.HasPrefix(c.attr("model"), virtio) })
	order := func(d node) int64 { return cmp.Or(amount(d.at("boot").attr("order"), 1), math.MaxInt64) }
	slices.SortStableFunc(devices.Children, func(a, b node) int { return cmp.Compare(order(a), order(b)) })
	for _, d := range devices.Children {
		switch name := d.XMLName.Local; name {
		case "disk":
			m.libvirtDisk(d, fast)
		case "interface":
			m.card(cmp.Or(d.at("model").attr("type"), "rtl8139"))
		case "tpm":
			m.TPM = true
		case "channel":
			if target := d.at("target").attr("name"); target != "org.qemu.guest_agent.0" {
				m.leave("the channel %s", target)
			}
		case "emulator", "controller", "serial", "console", "input", "graphics", "video", "memballoon", "rng", "panic": // every VM has these
		default:
			m.leave("the device <%s>", name)
		}
	}
}

// libvirtDisk adds a disk. fast says that its SCSI is that of virtio.
func (m *Machine) libvirtDisk(d node, fast bool) {
	source, target := d.at("source"), d.at("target")
	disk := Disk{Key: target.attr("dev"), File: cmp.Or(source.attr("file"), source.attr("dev")), Format: d.at("driver").attr("type"), bus: sata}
	if kind := cmp.Or(d.attr("device"), "disk"); kind != "disk" {
		if disk.File != "" {
			m.leave("the %s %s", kind, disk.File)
		}
		return
	}
	switch bus := target.attr("bus"); {
	case bus == virtio, bus == "" && strings.HasPrefix(disk.Key, "vd"):
		disk.bus = virtio
	case bus == scsi && fast:
		disk.bus = scsi
	case bus != sata:
		m.leave("the controller of disk %s: it has SATA", disk.Key)
	}
	for _, part := range []string{"readonly", "shareable", "serial", "iotune"} {
		if len(d.all(part)) > 0 {
			m.leave("<%s> of disk %s", part, disk.Key)
		}
	}
	m.Disks = append(m.Disks, disk)
}
