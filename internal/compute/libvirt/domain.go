package libvirt

import (
	"encoding/xml"
	"fmt"
	"os"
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
	Name    string   `xml:"name"`
	Disks   []drive  `xml:"devices>disk"`
	Cards   []struct {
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
	Source struct {
		Protocol string `xml:"protocol,attr"`
		Export   string `xml:"name,attr"`
		Host     struct {
			Socket string `xml:"socket,attr"`
		} `xml:"host"`
		Reconnect *struct{} `xml:"reconnect"`
	} `xml:"source"`
	Target   target    `xml:"target"`
	ReadOnly *struct{} `xml:"readonly"`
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
	return slices.DeleteFunc(slices.Clone(d.Disks), func(k drive) bool {
		return k.Source.Protocol != "nbd" || !slices.ContainsFunc(sockets, func(s string) bool { return samePath(s, k.Source.Host.Socket) })
	})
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
	e = api.LibvirtEvent{Operation: operation, Domain: d.Name}
	for _, k := range d.disksAt(sockets) {
		if k.ReadOnly == nil {
			e.Volumes = append(e.Volumes, k.Source.Export)
		}
	}
	for _, card := range d.Cards {
		if card.Type == "ethernet" && cardName.MatchString(card.Target.Device) {
			e.Cards = append(e.Cards, card.Target.Device)
		}
	}
	return e, len(e.Volumes)+len(e.Cards) > 0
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
