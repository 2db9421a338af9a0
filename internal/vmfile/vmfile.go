// Package vmfile reads the description of a virtual machine that another program has written: a domain of
// libvirt, a configuration of Proxmox VE, or an OVF, alone or in an OVA. It opens no files.
//
// Devices that scstore lacks are replaced by ones for which every guest has a driver, or are left out. Both
// is listed. All input is untrusted: none causes a panic, and at most MaxBytes of a description are read.
//
// Sources: https://libvirt.org/formatdomain.html; qm.conf(5) of Proxmox VE; DMTF DSP0243 (OVF).
package vmfile

import (
	"archive/tar"
	"bufio"
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/typed"
)

// MaxBytes is the longest description.
const MaxBytes = 4 << 20

const (
	mib     = 1 << 20
	maxSATA = 6 // disks

	uefi, sata, scsi, virtio, e1000e = "uefi", "sata", "scsi", "virtio", "e1000e"
)

// Machine is a description in the terms of scstore.
type Machine struct {
	Name        string `json:"name"` // may be empty
	CPUs        int    `json:"cpus"`
	MemoryBytes int64  `json:"memory_bytes"` // whole MiB
	api.VMSettings
	Disks   []Disk   `json:"disks"` // at least one; it boots from the first
	Cards   int      `json:"cards"`
	LeftOut []string `json:"left_out"`
}

// Disk says where the content of a disk is: at most one of File, Member and Storage is set.
type Disk struct {
	Key     string `json:"key"`               // its name in the description
	File    string `json:"file,omitempty"`    // absolute, or beside the description
	Member  string `json:"member,omitempty"`  // in the same archive
	Storage string `json:"storage,omitempty"` // a volume of Proxmox
	Format  string `json:"format,omitempty"`  // as QEMU calls it; empty: unknown

	bus string // the most similar one of scstore
}

// Read reads a description. Errors: ErrInvalid.
func Read(from io.Reader) (Machine, error) {
	const magicAt, magic = 257, "ustar"
	in := bufio.NewReader(from)
	head, _ := in.Peek(magicAt + len(magic)) // a shorter file is no archive
	archive := len(head) > magicAt && string(head[magicAt:]) == magic
	if from = in; archive {
		members := tar.NewReader(in)
		if first, err := members.Next(); err != nil || !strings.HasSuffix(strings.ToLower(first.Name), ".ovf") {
			return Machine{}, scstore.Hint(invalid("an archive that does not begin with an OVF"), "unpack it, and name the description")
		}
		from = members
	}
	content, err := io.ReadAll(io.LimitReader(from, MaxBytes+1))
	if err != nil {
		return Machine{}, invalid("%v", err)
	}
	text, err := typed.Text(content)
	if err != nil || len(content) > MaxBytes {
		return Machine{}, unknown()
	}
	m := Machine{CPUs: 1, VMSettings: api.VMSettings{Firmware: "bios", NIC: virtio}, LeftOut: []string{}}
	if err := m.parse(text, archive); err != nil {
		return Machine{}, err
	}
	return m, m.finish()
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), scstore.ErrInvalid)
}

func unknown() error {
	return scstore.Hint(invalid("it describes no virtual machine"), "name a domain of libvirt, a configuration of Proxmox, an OVF or an OVA; a disk alone is for scstore image import")
}

func (m *Machine) parse(text string, archive bool) error {
	if !strings.HasPrefix(strings.TrimSpace(text), "<") {
		return m.proxmox(text)
	}
	var root node
	d := xml.NewDecoder(strings.NewReader(text))
	d.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // it is UTF-8 by now
	if err := d.Decode(&root); err != nil {
		return invalid("%v", err)
	}
	switch root.XMLName.Local {
	case "domain":
		return m.libvirt(root)
	case "Envelope":
		return m.ovf(root, archive)
	}
	return unknown()
}

// finish chooses the one bus of all disks, and checks the machine.
func (m *Machine) finish() error {
	switch {
	case len(m.Disks) == 0:
		return invalid("the machine has no disk")
	case m.CPUs < 1 || m.MemoryBytes < 1:
		return invalid("the machine has no valid number of processors, or size of memory")
	}
	m.MemoryBytes, m.DiskBus = (m.MemoryBytes+mib-1)/mib*mib, m.Disks[0].bus
	if m.DiskBus == sata && len(m.Disks) > maxSATA {
		m.DiskBus = scsi
	}
	for _, d := range m.Disks {
		if d.bus != m.DiskBus {
			m.leave("the bus of disk %s: all disks are %s", d.Key, m.DiskBus)
		}
	}
	if m.Firmware == uefi {
		m.leave("the variables of UEFI and Secure Boot: the guest has to boot from EFI/BOOT/BOOTX64.EFI or as Windows does")
	}
	if m.Cards > 0 {
		m.leave("the MAC addresses of its network cards")
	}
	return nil
}

// leave notes a part that is left out, once.
func (m *Machine) leave(format string, args ...any) {
	const most = 100
	what := strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, fmt.Sprintf(format, args...))
	if len(m.LeftOut) < most && !slices.Contains(m.LeftOut, what) {
		m.LeftOut = append(m.LeftOut, what)
	}
}

// card adds a network card of a model. The first one decides for all.
func (m *Machine) card(model string) {
	model = strings.ToLower(model)
	if m.Cards++; m.Cards == 1 && !strings.HasPrefix(model, virtio) {
		m.NIC = e1000e
	}
	if !strings.HasPrefix(model, m.NIC) {
		m.leave("the model %q of a network card: all are %s", model, m.NIC)
	}
}

// amount returns a number of units; 0 if the text is none, or too large.
func amount(text string, unit int64) int64 {
	const most = 1 << 50
	n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	if err != nil || n < 0 || unit < 1 || n > most/unit {
		return 0
	}
	return n * unit
}

// node is an element of XML. Namespaces are ignored, because writers disagree about them.
type node struct {
	XMLName  xml.Name
	Attrs    []xml.Attr `xml:",any,attr"`
	Text     string     `xml:",chardata"`
	Children []node     `xml:",any"`
}

// all returns the elements at the end of a path.
func (n node) all(path ...string) (list []node) {
	if len(path) == 0 {
		return []node{n}
	}
	for _, child := range n.Children {
		if child.XMLName.Local == path[0] {
			list = append(list, child.all(path[1:]...)...)
		}
	}
	return list
}

// at returns the first of them, or an empty one.
func (n node) at(path ...string) node { return append(n.all(path...), node{})[0] }

func (n node) text(path ...string) string { return strings.TrimSpace(n.at(path...).Text) }

func (n node) attr(name string) string {
	for _, a := range n.Attrs {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}
