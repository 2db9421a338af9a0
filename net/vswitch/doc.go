// Package vswitch decides about each Ethernet frame of the tenants' networks: deliver it to a port
// of this host, send it to another host, answer it, or drop it. It has no I/O. A Table has all
// ports and their places. An Inspector takes a frame and returns a Verdict.
//
// An ordinary switch learns the places of VMs from the frames that it sees, and sends frames
// for unknown destinations to all ports. Between sites that wastes bandwidth, and after a move of
// a VM the learned place is wrong. Here the replicated state has the place of every port. So
// nothing is learned, and only ports that share addresses get copies of a frame.
//
// Machines also ask questions by broadcast: ARP, IPv6 neighbour discovery, DHCP. Their own host
// answers these. It also answers DNS and pings at the network's service address.
//
// Invariants:
//
//	I1 A frame passes only if its source is the port's own: its Ethernet address, and its IPv4
//	   address or the IPv6 link-local address that belongs to the Ethernet address. Its
//	   further Sources count too, but for the addresses of other ports of its network.
//	I2 A frame reaches only ports and uplinks of the network from which it came, and ports of its peers.
//	I3 A frame from another host is forwarded at most once, so it never circles while hosts
//	   have different tables.
//
// Sources: RFC 826 (ARP), RFC 4861 (neighbour discovery), RFC 4862 (link-local addresses),
// RFC 5227 (announcements), RFC 2131 (DHCP), RFC 1191 (path MTU).
package vswitch
