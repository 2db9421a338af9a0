package e2e_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"scstore/e2e"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

// The tests of this file never take scstore's word for the state of a VM. They keep their own record of what its
// guest must find, and the guest looks for it.

// siteAddresses are those of the hosts of a campus. Site c has the third vote, and runs no VM.
var siteAddresses = map[string]string{"a": hostA, "b": hostB, "c": "198.18.0.1"}

// campus is a world with three sites, whose hosts can be restarted with any release.
type campus struct {
	*world
	t          *testing.T
	program    string // with which hosts start from now on
	namespaces map[string]string
	hosts      map[string]*e2e.Server
	verbs      []string // the commands below scstore vm that were given
}

func newCampus(t *testing.T, program string) *campus {
	t.Helper()
	c := &campus{world: newInternet(t), t: t, program: program, namespaces: map[string]string{}, hosts: map[string]*e2e.Server{}}
	greet(t, c.ns)
	for _, site := range []string{"a", "b", "c"} {
		c.namespaces[site] = c.connect(t, site, siteAddresses[site])
		if site == "a" {
			c.start(site)
			continue
		}
		token := filepath.Join(c.dir, site+".token")
		check(t, os.WriteFile(token, []byte(run(t, c.hosts["a"], "host", "token", "--site", site)), 0o600))
		c.start(site, "--join", "@"+token)
	}
	return c
}

func (c *campus) folder(site string) string { return filepath.Join(c.dir, site) }

// start starts a site's host, and waits until it is a part of the cluster.
func (c *campus) start(site string, flags ...string) {
	c.t.Helper()
	flags = append(flags, "--site", site, "--name", e2e.HostName(site), "--listen", siteAddresses[site]+":7400")
	c.hosts[site] = serveProgramWithin(c.t, c.program, c.namespaces[site]+c.resolving(), c.folder(site), flags...)
	run(c.t, c.hosts[site], "status", "--wait")
}

// do gives a command at the site that runs no VM.
func (c *campus) do(args ...string) string {
	c.t.Helper()
	return c.doAt("c", args...)
}

func (c *campus) doAt(site string, args ...string) string {
	c.t.Helper()
	if args[0] == "vm" {
		c.verbs = append(c.verbs, args[1])
	}
	return run(c.t, c.hosts[site], args...)
}

// checkedDisk is a disk that a guest must find.
type checkedDisk struct {
	volume, serial string
	text           string // at its beginning
	boots          bool   // it has a boot loader there instead
}

// checkedCard is a network card that a guest must find.
type checkedCard struct {
	network string
	address netip.Addr
}

// checkedVM is the test's record of a VM with the guest of shellInit.
type checkedVM struct {
	*campus
	name, site string
	disks      []checkedDisk
	cards      []checkedCard // in their order; the first one leads to the internet
	exposed    string        // the TCP port at which the hosts relay to it
	memory     string        // a text that the guest has kept in its memory; empty after a boot
	checks     int
}

// describe records the disks and the cards that a VM was given. Their order is the test's.
func (v *checkedVM) describe(volumes, networks []string) {
	v.t.Helper()
	vm := vmInfo(v.t, v.do, v.name)
	for _, volume := range volumes {
		i := slices.IndexFunc(vm.Disks, func(d api.VMDisk) bool { return d.Volume == volume })
		v.disks = append(v.disks, checkedDisk{volume: volume, serial: vm.Disks[i].Serial})
	}
	for _, network := range networks {
		i := slices.IndexFunc(vm.Nets, func(n api.VMNet) bool { return n.Network == network })
		v.cards = append(v.cards, checkedCard{network, netip.MustParseAddr(vm.Nets[i].Address)})
	}
}

func (v *checkedVM) expose(port string) {
	v.t.Helper()
	v.exposed = port
	v.do("net", "expose", v.cards[0].network+"/"+v.name+":7000", "--port", port)
}

// shell returns the console once the guest carries out commands. While it boots it drops them.
func (v *checkedVM) shell() *vmConsole {
	v.t.Helper()
	guest, id := attachConsole(v.t, v.folder(v.site), v.name), fmt.Sprint(time.Now().UnixNano())
	again := time.NewTicker(250 * time.Millisecond)
	defer again.Stop()
	for timeout := time.After(bootLimit); ; {
		select {
		case line, open := <-guest.lines:
			if !open {
				v.t.Fatalf("the console of %s has ended", v.name)
			}
			if line.text == "@"+id+" 0" {
				return guest
			}
		case <-again.C:
			guest.say(id + " true")
		case <-timeout:
			v.t.Fatalf("the guest of %s does not answer", v.name)
		}
	}
}

// check lets the guest check itself. The first card comes first: nothing may be sent to a guest before it has
// asked for its address, because that could wake a part of the host that would have slept on.
func (v *checkedVM) check() {
	v.t.Helper()
	v.checks++
	guest, text := v.shell(), fmt.Sprintf("%s-check-%d", v.name, v.checks)
	defer func() { _ = guest.conn.Close() }()
	guest.do(`[ "$(cat /run/memory 2>/dev/null)" = "%s" ] && echo %s >/run/memory`, v.memory, text)
	v.memory = text
	v.checkCards(guest)
	v.checkInternet(guest)
	v.checkDisks(guest, text)
	testkit.Eventually(v.t, "the guest's agent answers", func() bool { return vmInfo(v.t, v.do, v.name).Guest != nil })
}

// dhcpScript configures a card from its lease. Only the first card gets the default route and the name server.
const dhcpScript = `#!/bin/sh\n[ $1 = bound ] || exit 0\necho $ip >/run/lease\nip addr replace $ip/$mask dev $interface\n` +
	`[ $interface != $(head -n 1 /run/cards) ] || { ip route replace default via $router; echo nameserver $dns >/etc/resolv.conf; }\n`

// checkCards takes the cards in their order on the PCI bus. Their names follow the order in which the driver has found
// them, which can differ if a card is plugged in while the driver loads.
func (v *checkedVM) checkCards(guest *vmConsole) {
	v.t.Helper()
	guest.do(`mkdir -p /etc && printf '%s' >/run/dhcp && chmod +x /run/dhcp`, dhcpScript)
	guest.do(`wait_for '[ $(ls /sys/class/net | grep -c eth) = %d ]'`, len(v.cards))
	guest.do(`for card in /sys/class/net/eth*; do readlink $card; done | sort | sed 's,.*/,,' >/run/cards`)
	for i, card := range v.cards {
		guest.do(`rm -f /run/lease; card=$(sed -n %dp /run/cards); ip link set $card up && udhcpc -i $card -n -q -t 30 -T 1 -s /run/dhcp; cat /run/lease; grep -qxF %s /run/lease`, i+1, card.address)
	}
}

func (v *checkedVM) checkInternet(guest *vmConsole) {
	v.t.Helper()
	guest.do(`wait_for 'nslookup -type=a www.example.org | grep -F %s'`, farServer)
	guest.do(`nc -w 30 %s 7000 -e sh -c 'head -c %d >/run/seen'; cat /run/seen; grep -qwF %s /run/seen`, farServer, addressBytes, siteAddresses[v.site])
	guest.do(`pidof nc >/dev/null || (nc -ll -p 7000 -e cat &); wait_for 'netstat -ltn | grep :7000'`)
	for _, site := range []string{v.site, "c"} {
		conn := dialFrom(v.t, v.ns, net.JoinHostPort(siteAddresses[site], v.exposed))
		talk(v.t, conn, uint64(v.checks))
		check(v.t, conn.Close())
	}
}

// checkDisks reads each disk's text past the guest's cache, and replaces it.
func (v *checkedVM) checkDisks(guest *vmConsole, text string) {
	v.t.Helper()
	guest.do(`wait_for '[ $(cat /sys/block/vd?/ro | grep -c 0) = %d ]'`, len(v.disks))
	for i := range v.disks {
		d := &v.disks[i]
		if d.boots {
			guest.do(`grep -qx %s /sys/block/vda/serial`, d.serial)
			continue
		}
		guest.do(`d=/dev/$(grep -lx %s /sys/block/vd?/serial | cut -d/ -f4); found=$(dd if=$d bs=4k count=1 iflag=direct 2>/dev/null | tr -d '\0'); echo "$found"; [ "$found" = "%s" ]`, d.serial, d.text)
		d.text = text + "-" + d.volume
		guest.do(`printf %s | dd of=$d bs=4k conv=sync,fsync 2>/dev/null`, d.text)
	}
}
