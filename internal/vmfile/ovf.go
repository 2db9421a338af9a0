package vmfile

import (
	"cmp"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// The types of resources (CIM_ResourceAllocationSettingData).
const (
	ovfProcessors = "3"
	ovfMemory     = "4"
	ovfIDE        = "5"
	ovfSCSI       = "6"
	ovfCard       = "10"
	ovfDisk       = "17"
	ovfSATA       = "20"
	ovfUSB        = "23"
	ovfGraphics   = "24"
	ovfDisk2      = "31" // of OVF 2
)

// ovf reads an envelope with one machine.
func (m *Machine) ovf(envelope node, archive bool) error {
	systems := envelope.all("VirtualSystem")
	if len(systems) != 1 {
		return invalid("an OVF with several machines, or none")
	}
	system, hardware := systems[0], systems[0].at("VirtualHardwareSection")
	m.Name, m.Description = cmp.Or(system.text("Name"), system.attr("id")), system.text("AnnotationSection", "Annotation")
	if strings.HasPrefix(system.at("Machine", "Hardware", "Firmware").attr("type"), "EFI") || // VirtualBox
		slices.ContainsFunc(hardware.all("Config"), func(c node) bool { return c.attr("key") == "firmware" && c.attr("value") == "efi" }) { // VMware
		m.Firmware = uefi
	}
	items := slices.Concat(hardware.all("Item"), hardware.all("StorageItem"), hardware.all("EthernetPortItem"))
	for _, item := range items {
		switch kind := item.text("ResourceType"); kind {
		case ovfProcessors:
			m.CPUs = int(amount(item.text("VirtualQuantity"), 1))
		case ovfMemory:
			m.MemoryBytes = amount(item.text("VirtualQuantity"), ovfUnit(item.text("AllocationUnits")))
		case ovfCard:
			m.card(item.text("ResourceSubType"))
		case ovfDisk, ovfDisk2:
			if err := m.ovfDisk(envelope, item, archive); err != nil {
				return err
			}
		case ovfSCSI, ovfIDE:
			m.leave("the controller %s: disks have SATA", cmp.Or(item.text("ResourceSubType"), item.text("ElementName")))
		case ovfSATA, ovfUSB, ovfGraphics:
		default:
			m.leave("the device %s", cmp.Or(item.text("ElementName"), item.text("Caption"), "of type "+kind))
		}
	}
	return nil
}

// ovfUnit returns the bytes of a unit; 0 for an unknown one.
func ovfUnit(unit string) int64 {
	return map[string]int64{
		"byte": 1, "byte*2^10": 1 << 10, "kilobytes": 1 << 10, "": mib, "byte*2^20": mib, "megabytes": mib, "byte*2^30": 1 << 30, "gigabytes": 1 << 30,
	}[strings.ToLower(strings.ReplaceAll(unit, " ", ""))]
}

// ovfDisk adds a disk. Its file must be in the folder of the description, which may come from anybody.
func (m *Machine) ovfDisk(envelope, item node, archive bool) error {
	with := func(list []node, attr, value string) node {
		return append(slices.DeleteFunc(list, func(n node) bool { return n.attr(attr) != value }), node{})[0]
	}
	disk := Disk{Key: path.Base(item.text("HostResource")), bus: sata}
	ref := with(envelope.all("DiskSection", "Disk"), "diskId", disk.Key).attr("fileRef")
	href := with(envelope.all("References", "File"), "id", cmp.Or(ref, disk.Key)).attr("href")
	if plain, err := url.PathUnescape(href); err == nil {
		href = plain
	}
	switch {
	case href == "":
		m.leave("the empty disk %s: create a volume, and attach it", disk.Key)
		return nil
	case !filepath.IsLocal(href) || strings.Contains(href, "://"):
		return invalid("disk %q is at %q, not beside the description", disk.Key, href)
	case archive:
		disk.Member = href
	default:
		disk.File = href
	}
	m.Disks = append(m.Disks, disk)
	return nil
}
