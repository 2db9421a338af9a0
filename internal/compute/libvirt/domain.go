package libvirt

import (
	"cmp"
	"context"
	"encoding/xml"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// MaxDomainBytes limits the XML of a domain. libvirt's own protocol carries no longer one.
const MaxDomainBytes = 4 << 20

// Domain has the parts of a domain's XML that concern scstore.
type Domain struct {
	XMLName xml.Name `xml:"domain"`
	ID      string   `xml:"id,attr"` // empty unless it runs
	Name    string   `xml:"name"`
	Run     struct {
		ID string `xml:"id,attr"`
	} `xml:"metadata>scstore-run"`
	Disks []drive `xml:"devices>disk"`
	Cards []struct {
		Type   string `xml:"type,attr"`
		Target target `xml:"target"`
	} `xml:"devices>interface"`
}

type target struct {
	Device string `xml:"dev,attr"`
}

type drive struct {
	Driver struct {
		OnError     string `xml:"error_policy,attr"`
		OnReadError string `xml:"rerror_policy,attr"`
	} `xml:"driver"`
	layer
	Transient *struct{} `xml:"transient"`
	Target    target    `xml:"target"`
	ReadOnly  *struct{} `xml:"readonly"`
}

// layer is the image of a disk, or one of those beneath it.
type layer struct {
	Source struct {
		Protocol string `xml:"protocol,attr"`
		Export   string `xml:"name,attr"`
		File     string `xml:"file,attr"`
		Device   string `xml:"dev,attr"`
		Volume   string `xml:"volume,attr"`
		Host     struct {
			Socket string `xml:"socket,attr"`
		} `xml:"host"`
		Reconnect *struct{} `xml:"reconnect"`
	} `xml:"source"`
	Backing *layer `xml:"backingStore"`
}

// isAt reports whether the layer is an export at one of a host's NBD sockets.
func (l *layer) isAt(sockets []string) bool {
	return l.Source.Protocol == "nbd" && slices.ContainsFunc(sockets, func(s string) bool { return samePath(s, l.Source.Host.Socket) })
}

// maxLayerName limits the name of a layer in a note, in characters.
const maxLayerName = 256

func (l *layer) name() string {
	return fmt.Sprintf("%.*s", maxLayerName, cmp.Or(l.Source.File, l.Source.Device, l.Source.Volume, l.Source.Export))
}

// exportsBeneath returns the exports of a host that lie beneath a layer.
func (l *layer) exportsBeneath(sockets []string) (exports []string) {
	for below := l.Backing; below != nil; below = below.Backing {
		if below.isAt(sockets) {
			exports = append(exports, below.Source.Export)
		}
	}
	return exports
}

// hasLayer reports whether a disk of the domain has a layer with a name.
func (d Domain) hasLayer(name string) bool {
	for _, k := range d.Disks {
		for l := &k.layer; l != nil; l = l.Backing {
			if l.name() == name {
				return true
			}
		}
	}
	return false
}

// waits reports whether the guest is kept from the errors of a lost connection.
func (d drive) waits() bool {
	return d.Source.Reconnect != nil || d.Driver.OnError == "stop" && (d.Driver.OnReadError == "" || d.Driver.OnReadError == "stop")
}

// ParseDomain reads the XML of a domain. Errors: ErrInvalid.
func ParseDomain(b []byte) (d Domain, err error) {
	if len(b) > MaxDomainBytes {
		return d, fmt.Errorf("read the XML of a domain: more than %d bytes: %w", MaxDomainBytes, scstore.ErrInvalid)
	}
	if err := xml.Unmarshal(b, &d); err != nil {
		return d, fmt.Errorf("read the XML of a domain: %v: %w", err, scstore.ErrInvalid)
	}
	return d, nil
}

// disksAt returns the disks that are exports at one of a host's NBD sockets.
func (d Domain) disksAt(sockets []string) []drive {
	return slices.DeleteFunc(slices.Clone(d.Disks), func(k drive) bool { return !k.isAt(sockets) })
}

// samePath reports whether two paths lead to one socket, which does not exist while its host is stopped.
func samePath(a, b string) bool {
	if a == "" || filepath.Base(a) != filepath.Base(b) {
		return false
	}
	x, _ := os.Stat(filepath.Dir(a))
	y, _ := os.Stat(filepath.Dir(b))
	return filepath.Clean(a) == filepath.Clean(b) || os.SameFile(x, y)
}

// cardName matches the devices that package network makes for guests.
var cardName = regexp.MustCompile(`^scs[0-9a-f]+p[0-9a-f]+g$`)

// Event describes a call of the hook to the host with these NBD sockets. It reports false if that has nothing to do.
func (d Domain) Event(operation string, sockets []string) (e api.LibvirtEvent, concerns bool) {
	e = api.LibvirtEvent{Operation: operation, Domain: d.Name, Reads: d.reads(sockets)}
	for _, k := range d.disksAt(sockets) {
		if k.ReadOnly == nil {
			e.Volumes = append(e.Volumes, k.Source.Export)
		}
	}
	if operation == OpRestore || operation == OpRelease {
		e.Run = d.Run.ID
	}
	for _, card := range d.Cards {
		if card.Type == "ethernet" && cardName.MatchString(card.Target.Device) {
			e.Cards = append(e.Cards, card.Target.Device)
		}
	}
	return e, len(e.Volumes)+len(e.Reads)+len(e.Cards) > 0
}

// reads returns the exports of a host that the domain only reads.
func (d Domain) reads(sockets []string) (exports []string) {
	for _, k := range d.Disks {
		if k.ReadOnly != nil && k.isAt(sockets) {
			exports = append(exports, k.Source.Export)
		}
		exports = append(exports, k.exportsBeneath(sockets)...)
	}
	return exports
}

var targetName = regexp.MustCompile(`^(vd|sd)[a-z]{1,3}$`)

// DiskXML returns the element that gives a domain an export as the disk dev, such as vda. Errors: ErrInvalid.
func DiskXML(socket, export, dev string, readOnly bool) (string, error) {
	if !targetName.MatchString(dev) {
		return "", fmt.Errorf("disk name %q: want one like vda for virtio, or sda for SCSI: %w", dev, scstore.ErrInvalid)
	}
	bus, more := "virtio", ""
	if strings.HasPrefix(dev, "sd") {
		bus = "scsi"
	}
	if readOnly {
		more = "  <readonly/>\n"
	}
	return fmt.Sprintf(`<disk type='network' device='disk'>
  <driver name='qemu' type='raw' cache='none' discard='unmap' error_policy='stop' rerror_policy='stop'/>
  <source protocol='nbd' name='%s'>
    <host transport='unix' socket='%s'/>
  </source>
  <target dev='%s' bus='%s'/>
%s</disk>`, escape(export), escape(socket), dev, bus, more), nil
}

// reconnectSeconds is how long the requests of a guest wait for a restart of scstore, before its error policy applies.
const reconnectSeconds = 60

// WithReconnect adds a reconnect delay to the result of DiskXML, if this machine has libvirt 9.2 or later. Unlike the
// error policy, it also holds for a running guest whose disk virsh blockcopy has replaced.
func WithReconnect(ctx context.Context, disk string) string {
	var major, minor int
	version, _ := exec.CommandContext(ctx, "virsh", "--version").Output() // without libvirt it stays 0.0
	_, _ = fmt.Sscanf(string(version), "%d.%d", &major, &minor)
	if major < 9 || major == 9 && minor < 2 {
		return disk
	}
	return strings.Replace(disk, "  </source>", fmt.Sprintf("    <reconnect delay='%d'/>\n  </source>", reconnectSeconds), 1)
}

// CardXML returns the element that connects a domain with a port.
func CardXML(n api.Network, p api.Port) string {
	return fmt.Sprintf(`<interface type='ethernet'>
  <mac address='%s'/>
  <target dev='%sg' managed='no'/>
  <model type='virtio'/>
  <mtu size='%d'/>
</interface>`, escape(p.MAC), escape(strings.TrimSuffix(filepath.Base(p.Device), filepath.Ext(p.Device))), n.MTU)
}

func escape(text string) string {
	var b strings.Builder
	_ = xml.EscapeText(&b, []byte(text)) // a Builder does not fail
	return b.String()
}
