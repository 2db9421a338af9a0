package uplink

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/vishvananda/netlink"
)

// Linux forwards a packet if the device on which it arrives has forwarding on. Answers for guests can arrive on any
// device. So on a host that is no router, forwarding is turned on device by device, and a rule for each of these drops
// what is not for a link. net.ipv4.ip_forward stays 0. If somebody sets it, the rules go.
//
// The rules are also the record of what was turned on: they outlast a killed process, and end with the settings at a
// reboot. A rule is there before its device forwards, and until that has ended. All hosts of a machine share them.

const (
	limitTable = "scstore-forwarding"
	linkGroup  = 0x736373 // the device group of links
)

var limitChain = &nftables.Chain{
	Name: "forward", Table: &nftables.Table{Family: nftables.TableFamilyIPv4, Name: limitTable},
	Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
}

func setting(device string) string { return "/proc/sys/net/ipv4/conf/" + device + "/forwarding" }

func forwards(device string) bool {
	now, err := os.ReadFile(setting(device))
	return err != nil || strings.TrimSpace(string(now)) != "0" // a device without IPv4 needs no change
}

func setForwarding(device, value string) error {
	if err := os.WriteFile(setting(device), []byte(value), 0); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("set the forwarding of device %s: %w", device, err)
	}
	return nil
}

// limited returns the indexes of the devices that have a rule, ascending.
func limited(conn *nftables.Conn) (list []int, err error) {
	if _, err := conn.ListTableOfFamily(limitTable, nftables.TableFamilyIPv4); errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	rules, err := conn.GetRules(limitChain.Table, limitChain)
	for _, r := range rules {
		comment, _ := userdata.GetString(r.UserData, userdata.TypeComment)
		if index, err := strconv.Atoi(comment); err == nil {
			list = append(list, index)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(list))), err
}

// limit replaces the rules at once.
func limit(conn *nftables.Conn, devices []int) error {
	if conn.DelTable(conn.AddTable(limitChain.Table)); len(devices) > 0 {
		conn.AddTable(limitChain.Table)
		conn.AddChain(limitChain)
	}
	for _, index := range devices {
		conn.AddRule(&nftables.Rule{
			Table: limitChain.Table, Chain: limitChain, UserData: userdata.AppendString(nil, userdata.TypeComment, strconv.Itoa(index)),
			Exprs: slices.Concat(number(expr.MetaKeyIIF, expr.CmpOpEq, index), number(expr.MetaKeyIIFGROUP, expr.CmpOpNeq, linkGroup),
				number(expr.MetaKeyOIFGROUP, expr.CmpOpNeq, linkGroup), []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}),
		})
	}
	return conn.Flush()
}

// Forward lets the kernel forward the packets of the links, and no others. Call it once their devices exist, and
// regularly: devices come, and firewalls remove rules.
func (k *Kernel) Forward() error {
	if !slices.ContainsFunc(k.links, Link.inKernel) {
		return nil
	}
	for _, l := range k.links {
		if device, err := netlink.LinkByName(l.Device); err == nil && device.Attrs().Group != linkGroup { // else it is not there yet
			if err := netlink.LinkSetGroup(device, linkGroup); err != nil {
				return fmt.Errorf("set the group of device %s: %w", l.Device, err)
			}
		}
	}
	conn := new(nftables.Conn)
	devices, had, err := k.survey(conn)
	if err != nil {
		return err
	}
	if !slices.Equal(had, k.limited) {
		if err := limit(conn, k.limited); err != nil {
			return fmt.Errorf("write table %s of nftables: %w", limitTable, err)
		}
	}
	for _, name := range devices {
		if !forwards(name) {
			err = errors.Join(err, setForwarding(name, "1"))
		}
	}
	return err
}

// survey finds the devices that forward only for links, or not yet. had are those with a rule.
func (k *Kernel) survey(conn *nftables.Conn) (names []string, had []int, err error) {
	all, err := net.Interfaces()
	if err != nil {
		return nil, nil, err
	}
	off := map[int]bool{} // read before the rules, which another host of this machine writes first
	for _, device := range all {
		off[device.Index] = device.Flags&net.FlagLoopback == 0 && !forwards(device.Name)
	}
	if had, err = limited(conn); err != nil {
		return nil, nil, fmt.Errorf("read table %s of nftables: %w", limitTable, err)
	}
	known, router := slices.Concat(had, k.limited), forwards("all")
	k.limited = nil
	for _, device := range all {
		if !router && (off[device.Index] || slices.Contains(known, device.Index)) {
			names, k.limited = append(names, device.Name), append(k.limited, device.Index)
		}
	}
	slices.Sort(k.limited)
	return names, had, nil
}

// endForwarding takes back what Forward has changed, unless another host of this machine has a link.
func (k *Kernel) endForwarding(conn *nftables.Conn) error {
	all, err := netlink.LinkList()
	theirs := func(device netlink.Link) bool {
		return device.Attrs().Group == linkGroup && !slices.ContainsFunc(k.links, func(l Link) bool { return l.Device == device.Attrs().Name })
	}
	if err != nil || slices.ContainsFunc(all, theirs) {
		return err
	}
	devices, _, err := k.survey(conn)
	for _, name := range devices {
		err = errors.Join(err, setForwarding(name, "0"))
	}
	if err != nil {
		return err
	}
	k.limited = nil
	return limit(conn, nil)
}
