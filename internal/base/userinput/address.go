package userinput

import (
	"fmt"
	"net"
	"net/netip"
	"strings"

	"scstore"
)

// Subnet parses a subnet: its first address, and a length or a netmask. Errors: ErrInvalid.
func Subnet(text string) (netip.Prefix, error) {
	invalid := fmt.Errorf("subnet %q: %w", text, scstore.ErrInvalid)
	first, length, found := strings.Cut(strings.Join(strings.Fields(text), "/"), "/")
	if mask, err := netip.ParseAddr(length); err == nil && mask.Is4() {
		if ones, bits := net.IPMask(mask.AsSlice()).Size(); bits > 0 {
			length = fmt.Sprint(ones)
		}
	}
	p, err := netip.ParsePrefix(first + "/" + length)
	switch {
	case !found || err != nil:
		return p, scstore.Hint(invalid, "write a subnet in CIDR notation, such as 10.20.0.0/24")
	case p != p.Masked():
		return p, scstore.Hint(fmt.Errorf("%s is a host address, not the start of the subnet: %w", first, invalid), "write %s if you mean the subnet of that address", p.Masked())
	}
	return p, nil
}

// Address parses an IP address, with or without the length of its subnet. Errors: ErrInvalid.
func Address(text string) (netip.Addr, error) {
	alone, length, found := strings.Cut(strings.TrimSpace(text), "/")
	a, err := netip.ParseAddr(alone)
	if err == nil && found {
		_, err = netip.ParsePrefix(a.String() + "/" + length)
	}
	if err != nil {
		return a, scstore.Hint(fmt.Errorf("address %q: %w", text, scstore.ErrInvalid), "write an address such as 10.20.0.5")
	}
	return a, nil
}
