package vmfile

import (
	"cmp"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
)

var (
	proxmoxLine = regexp.MustCompile(`^([a-z][a-z0-9_-]*):\s*(.*)$`)
	proxmoxDisk = regexp.MustCompile(`^(ide|sata|scsi|virtio)\d+$`)
	proxmoxCard = regexp.MustCompile(`^net\d+$`)

	// proxmoxKnown are the keys that are used, or say nothing about the guest's devices.
	proxmoxKnown = strings.Fields(`name memory cores sockets vcpus bios boot bootdisk scsihw tags onboot startup description
		efidisk0 tpmstate0 machine meta ostype parent smbios1 vmgenid digest`)
	// proxmoxUsual are settings that every VM of scstore has.
	proxmoxUsual = regexp.MustCompile(`^(numa: 0|balloon: 0|agent: .*|serial0: socket|vga: (std|serial0)|tablet: 1|kvm: 1|acpi: 1)$`)
	// proxmoxOptions are those of disks and cards that are used, or do not matter to the guest.
	proxmoxOptions = strings.Fields("file format size media discard iothread ssd aio cache model macaddr")
)

// proxmox reads a configuration, up to its first snapshot.
func (m *Machine) proxmox(text string) error {
	values := map[string]string{}
	var keys, notes []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "[") {
			m.leave("its snapshots and pending changes")
			break
		}
		if note, is := strings.CutPrefix(line, "#"); is {
			notes = append(notes, note)
		} else if match := proxmoxLine.FindStringSubmatch(line); match != nil {
			keys, values[match[1]] = append(keys, match[1]), match[2]
		} else if line != "" {
			return unknown()
		}
	}
	if values["rootfs"] != "" {
		return invalid("it describes a container")
	}
	m.proxmoxSettings(values, cmp.Or(values["description"], strings.Join(notes, "\n")))
	first := append(strings.Split(option(values["boot"], "order"), ";"), values["bootdisk"])
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(uint(slices.Index(first, a)), uint(slices.Index(first, b))) }) // -1 is last
	for _, key := range slices.Compact(keys) {
		switch value := values[key]; {
		case proxmoxDisk.MatchString(key):
			m.proxmoxDisk(key, value, strings.HasPrefix(values["scsihw"], virtio))
		case proxmoxCard.MatchString(key):
			model, _, _ := strings.Cut(value, "=")
			m.card(cmp.Or(option(value, "model"), model))
			m.leaveOptions(key, value)
		case !slices.Contains(proxmoxKnown, key) && !proxmoxUsual.MatchString(key+": "+value):
			m.leave("the setting %s", key)
		}
	}
	return nil
}

func (m *Machine) proxmoxSettings(values map[string]string, description string) {
	const usualOrder, lastOrder = 100, 9999
	m.Name, m.Description = values["name"], description
	if plain, err := url.PathUnescape(description); err == nil {
		m.Description = strings.ToValidUTF8(plain, "")
	}
	m.MemoryBytes = amount(cmp.Or(option(values["memory"], "current"), values["memory"], "512"), mib)
	m.CPUs = int(cmp.Or(amount(values["vcpus"], 1), amount(cmp.Or(values["cores"], "1"), amount(cmp.Or(values["sockets"], "1"), 1))))
	m.Tags = strings.FieldsFunc(values["tags"], func(r rune) bool { return strings.ContainsRune(";, ", r) })
	if values["bios"] == "ovmf" {
		m.Firmware = uefi
	}
	m.chipset(values["machine"])
	m.keepUUID(option(values["smbios1"], "uuid"))
	if strings.Contains(values["smbios1"], ",") {
		m.leave("the texts in smbios1")
	}
	m.SecureBoot, m.TPM = m.Firmware == uefi && option(values["efidisk0"], "pre-enrolled-keys") == "1", values["tpmstate0"] != ""
	if strings.HasPrefix(values["ostype"], "w") {
		m.OS = windows
	}
	if values["onboot"] == "1" {
		m.Autostart = int(min(cmp.Or(amount(option(values["startup"], "order"), 1), usualOrder), lastOrder))
	}
}

// proxmoxDisk adds a disk. fast says that its SCSI is that of virtio.
func (m *Machine) proxmoxDisk(key, value string, fast bool) {
	volume, _, _ := strings.Cut(value, ",")
	volume = cmp.Or(option(value, "file"), volume)
	if option(value, "media") == "cdrom" {
		if volume != "none" {
			m.leave("the cdrom %s", volume)
		}
		return
	}
	m.leaveOptions(key, value)
	disk := Disk{Key: key, Format: cmp.Or(option(value, "format"), "raw"), bus: sata} // volumes without a suffix are block devices
	if suffix := path.Ext(volume); suffix == ".qcow2" || suffix == ".vmdk" {
		disk.Format = suffix[1:]
	}
	if path.IsAbs(volume) {
		disk.File = volume
	} else if !strings.HasPrefix(volume, "-") { // it becomes the argument of a program
		disk.Storage = volume
	}
	switch bus := proxmoxDisk.FindStringSubmatch(key)[1]; {
	case bus == virtio, bus == scsi && fast:
		disk.bus = bus
	case bus != sata:
		m.leave("the controller of disk %s: it has SATA", key)
	}
	m.Disks = append(m.Disks, disk)
}

// leaveOptions lists the options of a device that are not used. The first one says what it is.
func (m *Machine) leaveOptions(key, value string) {
	for _, part := range strings.Split(value, ",")[1:] {
		if name, _, _ := strings.Cut(part, "="); !slices.Contains(proxmoxOptions, name) {
			m.leave("the option %s of %s", part, key)
		}
	}
}

// option returns a part of a value such as "a=1,b=2".
func option(value, name string) string {
	for part := range strings.SplitSeq(value, ",") {
		if rest, is := strings.CutPrefix(part, name+"="); is {
			return rest
		}
	}
	return ""
}
