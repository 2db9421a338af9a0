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
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

// MaxBytes is the longest description.
const MaxBytes = 4 << 20

const (
	mib     = 1 << 20
	maxSATA = 6 // disks

	uefi, sata, scsi, virtio, e1000e = "uefi", "sata", "scsi", "virtio", "e1000e"
	pc, q35, windows                 = "pc", "q35", "windows"
)

// Machine is a description in the terms of scstore.
type Machine struct {
	Name        string `json:"name"` // may be empty
	CPUs        int    `json:"cpus"`
	MemoryBytes int64  `json:"memory_bytes"` // whole MiB
	api.VMSettings
	Disks []Disk `json:"disks"` // at least one; it boots from the first
	UUID  string `json:"uuid,omitempty"`
	// Configurations are the sizes that an OVF offers, of which Configuration was read.
	Configurations []string `json:"configurations,omitempty"`
	Configuration  string   `json:"configuration,omitempty"`
	Cards          int      `json:"cards"`
	LeftOut        []string `json:"left_out"`
}

// Disk says where the content of a disk is: at most one of File, Member and Storage is set.
type Disk struct {
	Key     string `json:"key"`               // its name in the description
	File    string `json:"file,omitempty"`    // absolute, or beside the description
	Member  string `json:"member,omitempty"`  // in the same archive
	Storage string `json:"storage,omitempty"` // a volume of Proxmox
	// Elsewhere is a URL, or a path outside of the folder of an OVF. It is not read: the user has to name the file.
	Elsewhere string `json:"elsewhere,omitempty"`
	Format    string `json:"format,omitempty"` // as QEMU calls it; empty: unknown

	bus string // the most similar one of scstore
}

// Read reads a description. configuration chooses among those of an OVF; empty: its default. Errors: ErrInvalid.
func Read(from io.Reader, configuration string) (Machine, error) {
	from, archive, err := description(from)
	if err != nil {
		return Machine{}, err
	}
	content, err := io.ReadAll(io.LimitReader(from, MaxBytes+1))
	if err != nil {
		return Machine{}, invalid("%v", err)
	}
	text, err := userinput.Text(content)
	if err != nil || len(content) > MaxBytes {
		return Machine{}, unknown()
	}
	m := Machine{CPUs: 1, Firmware: "bios", NIC: virtio, LeftOut: []string{}, Configuration: configuration}
	if err := m.parse(text, archive); err != nil {
		return Machine{}, err
	}
	for i, d := range m.Disks {
		if in, _ := from.(inArchive); d.Member != "" {
			m.Disks[i].Member = path.Join(in.folder, d.Member)
		}
	}
	if configuration != "" && !slices.Contains(m.Configurations, configuration) {
		return Machine{}, scstore.Hint(invalid("it has no configuration %q", configuration), "the available configurations are: %s", cmp.Or(strings.Join(m.Configurations, ", "), "none"))
	}
	return m, m.finish()
}

// description returns the description in a file, which may be an archive. The standard wants it first there, but tar
// puts it anywhere. A file that can seek is not read for that.
func description(from io.Reader) (_ io.Reader, archive bool, err error) {
	const magicAt, magic, gzipMagic, maxMembers = 257, "ustar", "\x1f\x8b", 1024
	in := bufio.NewReader(from)
	head, _ := in.Peek(magicAt + len(magic)) // a shorter file is no archive
	var members *tar.Reader
	switch seeker, seeks := from.(io.Seeker); {
	case bytes.HasPrefix(head, []byte(gzipMagic)):
		unpacked, err := gzip.NewReader(in)
		if err != nil {
			return nil, false, unknown()
		}
		members = tar.NewReader(unpacked)
	case len(head) <= magicAt || string(head[magicAt:]) != magic:
		return in, false, nil
	case seeks && rewind(seeker):
		members = tar.NewReader(from)
	default:
		members = tar.NewReader(in)
	}
	for range maxMembers {
		member, err := members.Next()
		if err != nil {
			break
		}
		if name := path.Base(member.Name); strings.EqualFold(path.Ext(name), ".ovf") && !strings.HasPrefix(name, "._") { // macOS adds those
			return inArchive{members, path.Dir(member.Name)}, true, nil
		}
	}
	return nil, false, scstore.Hint(invalid("an archive without an OVF"), "unpack the archive, and import the file that defines the VM")
}

// inArchive is a description with its folder in an archive.
type inArchive struct {
	io.Reader
	folder string
}

func rewind(s io.Seeker) bool {
	_, err := s.Seek(0, io.SeekStart)
	return err == nil
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), scstore.ErrInvalid)
}

func unknown() error {
	return scstore.Hint(invalid("it describes no virtual machine"), "give a libvirt domain, a Proxmox configuration, an OVF or an OVA; to import only a disk, use scstore image import")
}

func (m *Machine) parse(text string, archive bool) error {
	if !strings.HasPrefix(strings.TrimSpace(text), "<") {
		return m.proxmox(text)
	}
	var root node
	d := xml.NewDecoder(strings.NewReader(text))
	d.Entity = xml.HTMLEntity                                                          // descriptions have them
	d.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // it is UTF-8 by now
	if err := d.Decode(&root); err != nil {
		return invalid("%v", err)
	}
	switch root.XMLName.Local {
	case "domain":
		return m.libvirt(root)
	case "domstatus", "domainsnapshot": // of libvirt's own folders
		return m.libvirt(root.at("domain"))
	case "Envelope":
		return m.ovf(root, archive)
	}
	return unknown()
}

// finish chooses the one bus of all disks, and checks the VM.
func (m *Machine) finish() error {
	switch {
	case len(m.Disks) == 0:
		return invalid("the VM has no disk")
	case m.CPUs < 1 || m.MemoryBytes < 1:
		return invalid("the VM has no valid number of processors, or size of memory")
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
	m.finishFirmware()
	if m.Cards > 0 {
		m.leave("the MAC addresses of its network cards")
	}
	return nil
}

// finishFirmware leaves out what needs other firmware, or another chipset than the guest knows.
func (m *Machine) finishFirmware() {
	if m.Firmware == uefi {
		m.leave("the variables of UEFI: the usual boot loaders are found without them")
	}
	if m.SecureBoot && (m.Firmware != uefi || m.Machine == pc) {
		m.SecureBoot = false
		m.leave("Secure Boot: it needs UEFI and q35")
	}
	switch {
	case m.TPM && m.Firmware != uefi:
		m.TPM = false
		m.leave("its TPM: it needs UEFI")
	case m.TPM:
		m.leave("the contents of its TPM: it gets a new one, so have the recovery keys of encrypted disks at hand")
	}
}

// chipset sets the machine type from QEMU's name for one.
func (m *Machine) chipset(name string) {
	if m.Machine = pc; strings.Contains(name, q35) {
		m.Machine = q35
	}
}

// keepUUID keeps a UUID that is one.
func (m *Machine) keepUUID(text string) {
	text = strings.Trim(text, "{}")
	if b, err := hex.DecodeString(strings.ReplaceAll(text, "-", "")); err == nil && len(b) == 16 && !bytes.Equal(b, make([]byte, 16)) {
		m.UUID = text
	} else if text != "" {
		m.leave("the UUID %s", text)
	}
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
