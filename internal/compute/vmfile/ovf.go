package vmfile

import (
	"cmp"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"scstore"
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

// ovf reads an envelope with one VM.
func (m *Machine) ovf(envelope node, archive bool) error {
	envelope = modernized(envelope)
	systems := systemsIn(envelope)
	if len(systems) != 1 {
		return scstore.Hint(invalid("an OVF with %d VMs", len(systems)), "export each VM separately")
	}
	system, hardware := systems[0], systems[0].at("VirtualHardwareSection")
	m.Name, m.Description = cmp.Or(system.text("Name"), system.attr("id")), system.text("AnnotationSection", "Annotation")
	m.ovfPlatform(system, hardware)
	m.chooseConfiguration(envelope.all("DeploymentOptionSection", "Configuration"))
	items := m.ovfItems(hardware)
	for _, item := range items {
		switch kind := item.text("ResourceType"); kind {
		case ovfProcessors:
			m.CPUs = int(amount(item.text("VirtualQuantity"), 1))
		case ovfMemory:
			m.MemoryBytes = amount(cmp.Or(item.text("VirtualQuantity"), item.text("Reservation")), ovfUnit(cmp.Or(item.text("AllocationUnits"), item.text("VirtualQuantityUnits"))))
		case ovfCard:
			m.card(item.text("ResourceSubType"))
		case ovfDisk, ovfDisk2:
			m.ovfDisk(envelope, item, archive)
		case ovfSCSI, ovfIDE:
			m.leave("the controller %s: disks have SATA", cmp.Or(item.text("ResourceSubType"), item.text("ElementName")))
		case ovfSATA, ovfUSB, ovfGraphics:
		default:
			if item.text("ResourceSubType") == "vmware.vtpm" {
				m.TPM = true
				continue
			}
			m.leave("the device %s", cmp.Or(item.text("ElementName"), item.text("Caption"), "of type "+kind))
		}
	}
	return nil
}

// modernized gives the elements of drafts of OVF, which oVirt still writes, the names of their types.
func modernized(n node) node {
	if name := n.XMLName.Local; name == "Content" || name == "Section" {
		kind := n.attr("type")
		n.XMLName.Local = strings.TrimSuffix(kind[strings.Index(kind, ":")+1:], "_Type")
	}
	for i := range n.Children {
		n.Children[i] = modernized(n.Children[i])
	}
	return n
}

func systemsIn(n node) []node {
	list := n.all("VirtualSystem")
	for _, collection := range n.all("VirtualSystemCollection") {
		list = append(list, systemsIn(collection)...)
	}
	return list
}

// ovfPlatform reads the extensions of VMware and VirtualBox.
func (m *Machine) ovfPlatform(system, hardware node) {
	box, kind := system.at("Machine"), system.at("OperatingSystemSection")
	if strings.HasPrefix(box.at("Hardware", "Firmware").attr("type"), "EFI") {
		m.Firmware = uefi
	}
	m.keepUUID(box.attr("uuid"))
	if strings.Contains(strings.ToLower(kind.attr("osType")+kind.text("Description")+kind.text("OSType")), windows) {
		m.OS = windows
	}
	for _, c := range slices.Concat(hardware.all("Config"), hardware.all("ExtraConfig")) {
		switch key, value := c.attr("key"), strings.ToLower(c.attr("value")); {
		case key == "firmware" && value == "efi":
			m.Firmware = uefi
		case key == "bootOptions.efiSecureBootEnabled", key == "uefi.secureBoot.enabled":
			m.SecureBoot = value == "true"
		case key != "firmware" && value != "false":
			m.leave("the setting %s", key)
		}
	}
	if len(system.all("ProductSection", "Property")) > 0 {
		m.leave("the properties that it asks for at its deployment: the guest gets no OVF environment")
	}
}

// chooseConfiguration takes the default, unless one was asked for (DSP0243, 9.8).
func (m *Machine) chooseConfiguration(list []node) {
	usual := ""
	for _, c := range list {
		if m.Configurations = append(m.Configurations, c.attr("id")); usual == "" || c.attr("default") == "true" || c.attr("default") == "1" {
			usual = c.attr("id")
		}
	}
	if m.Configuration = cmp.Or(m.Configuration, usual); len(list) > 1 {
		others := slices.DeleteFunc(slices.Clone(m.Configurations), func(id string) bool { return id == m.Configuration })
		m.leave("the configurations %s: it has %s, unless --configuration names another", strings.Join(others, ", "), m.Configuration)
	}
}

// ovfItems returns the devices of the configuration. Items with the same id are one device, and later values win. Those
// that name the bounds of a range are none.
func (m *Machine) ovfItems(hardware node) (list []node) {
	place := map[[2]string]int{}
	for _, item := range slices.Concat(hardware.all("Item"), hardware.all("StorageItem"), hardware.all("EthernetPortItem")) {
		only, bound := strings.Fields(item.attr("configuration")), item.attr("bound")
		if len(only) > 0 && len(m.Configurations) > 0 && !slices.Contains(only, m.Configuration) || bound == "min" || bound == "max" {
			continue
		}
		id := [2]string{item.text("InstanceID"), item.text("ResourceType")} // some writers give all items one id
		if at, known := place[id]; known && id[0] != "" && len(only) > 0 {
			list[at].Children = slices.Concat(item.Children, list[at].Children)
		} else {
			place[id], list = len(list), append(list, item)
		}
	}
	return list
}

// ovfUnit returns the bytes of a unit; 0 for an unknown one. It is a programmatic unit such as "byte * 2^20" (DSP0004,
// annex C), or a word of older writers.
func ovfUnit(unit string) int64 {
	factors := strings.Split(strings.ToLower(strings.Join(strings.Fields(unit), "")), "*")
	bytes := map[string]int64{
		"byte": 1, "b": 1, "kilobyte": 1 << 10, "kb": 1 << 10, "kib": 1 << 10, "kibibyte": 1 << 10, "": mib, "megabyte": mib, "mb": mib, "mib": mib, "mebibyte": mib,
		"gigabyte": 1 << 30, "gb": 1 << 30, "gib": 1 << 30, "gibibyte": 1 << 30,
	}[strings.TrimSuffix(factors[0], "s")]
	for _, factor := range factors[1:] {
		base, power, _ := strings.Cut(factor, "^")
		times, err := strconv.ParseUint(cmp.Or(power, "1"), 10, 6)
		if err != nil {
			return 0
		}
		for range times {
			bytes = amount(base, bytes)
		}
	}
	return bytes
}

// ovfDisk adds a disk. Its file is only used if it is in the folder of the description, which may come from anybody.
func (m *Machine) ovfDisk(envelope, item node, archive bool) {
	with := func(list []node, attr, value string) node {
		return append(slices.DeleteFunc(list, func(n node) bool { return n.attr(attr) != value }), node{})[0]
	}
	disk := Disk{Key: path.Base(item.text("HostResource")), bus: sata}
	ref := cmp.Or(with(envelope.all("DiskSection", "Disk"), "diskId", disk.Key).attr("fileRef"), disk.Key)
	file := with(envelope.all("References", "File"), "id", ref)
	href := cmp.Or(file.attr("href"), with(envelope.all("References", "File"), "id", path.Base(ref)).attr("href"))
	if plain, err := url.PathUnescape(href); err == nil {
		href = plain
	}
	switch {
	case href == "":
		m.leave("the empty disk %s: create a volume, and attach it", disk.Key)
		return
	case !filepath.IsLocal(href) || strings.Contains(href, ":/"):
		disk.Elsewhere = href
	case archive:
		disk.Member = href
	default:
		disk.File = href
	}
	m.Disks = append(m.Disks, disk)
}
