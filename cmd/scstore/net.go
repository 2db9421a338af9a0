package main

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/compute/libvirt"
)

func newNet(e *environ) *cobra.Command {
	return group("net", "networks of virtual machines and containers across sites",
		newNetCreate(e), newNetList(e), newNetInfo(e), newNetRemove(e), newNetAttach(e), newNetDetach(e),
		newNetQEMU(e), newNetExpose(e), newNetUnexpose(e), newNetFlows(e), newNetSet(e), newNetRule(e), newNetAddress(e))
}

func newNetCreate(e *environ) *cobra.Command {
	var req api.CreateNetwork
	cmd := &cobra.Command{
		Use:   "create NETWORK --subnet CIDR [--gateway]",
		Short: "create a network",
		Long: `Create a network that all hosts of the cluster share. Its ports reach each other as if they
were on one switch, wherever they are, and no port of another network.

Each port gets an address of the subnet, which it keeps when it moves to another host. The
first address is that of the network's service: DHCP, DNS for PORT.NETWORK.internal, pings.

With --gateway, that address is also the ports' router: each host leads the ports that it has
to the internet, and answers for all names and for the time (NTP). They never reach hosts or
private ranges, unless a rule opens them. The network "default" is created in this way when
it gets its first port.

With --overlay kernel, the kernel carries frames between network devices of hosts at one
site. That is many times faster, but not encrypted: use it only where nobody else can reach
UDP port 4789 of the hosts. Between sites, frames are always encrypted.`,
		Args: exactArgs("NETWORK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Subnet == "" {
				return usageError(cmd, "--subnet CIDR is needed")
			}
			req.Name = args[0]
			return e.withClient(func(c *api.Client) error {
				n, err := c.CreateNetwork(cmd.Context(), req)
				if err != nil {
					return err
				}
				e.message("network %q: %s, MTU %d", n.Name, n.Subnet, n.MTU)
				e.tellExit(n)
				return e.print(n, nil)
			})
		},
	}
	cmd.Flags().StringVar(&req.Subnet, "subnet", "", "IPv4 subnet of the ports, such as 10.20.0.0/24")
	cmd.Flags().BoolVar(&req.Gateway, "gateway", false, "give its ports the internet, by NAT at their hosts")
	cmd.Flags().BoolVar(&req.Isolated, "isolated", false, "other networks, and the hosts, may use the same subnet")
	cmd.Flags().StringVar(&req.Overlay, "overlay", api.OverlayQUIC, "how frames travel inside a site: quic or kernel")
	cmd.Flags().IntVar(&req.MTU, "mtu", 0, "largest packet of the ports in bytes (default 1350, which fits paths of 1460 bytes)")
	return cmd
}

func newNetList(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the networks",
		Args:  noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Networks(cmd.Context())
			if err != nil {
				return err
			}
			return e.print(struct {
				Networks []api.Network `json:"networks"`
			}{list}, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tSUBNET\tMTU\tPORTS\tEXPOSED")
				for _, n := range list {
					fmt.Fprintf(w, "%s\t%s\t%d\t%d\t%s\n", n.Name, n.Subnet, n.MTU, len(n.Ports), exposedText(n.Exposed))
				}
			})
		}),
	}
}

func newNetInfo(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "info NETWORK",
		Short: "show a network and its ports",
		Args:  exactArgs("NETWORK"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			n, err := c.Network(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.message("network %q: %s, MTU %d, service at %s, domain %s, VXLAN identifier %d", n.Name, n.Subnet, n.MTU, n.Service, n.Domain, n.VNI)
			if e.tellExit(n); len(n.DNS) > 0 {
				e.message("its guests ask the name servers %s", strings.Join(n.DNS, ", "))
			}
			e.tellRouting(n)
			for _, p := range n.Paths {
				if p.MTU < n.MTU {
					e.message("warning: the path to host %s carries packets of %d bytes at most", p.Host, p.MTU)
				}
			}
			for _, x := range n.Exposed {
				if x.Problem != "" {
					e.message("warning: port %d is not open at this host: %s", x.Listen, x.Problem)
				}
			}
			return e.print(n, func(w io.Writer) { printPorts(w, n.Ports) })
		}),
	}
}

func printPorts(w io.Writer, ports []api.Port) {
	fmt.Fprintln(w, "PORT\tADDRESS\tMAC\tHOST\tNETNS\tDEVICE")
	for _, p := range ports {
		device := p.Device
		if p.Gateway {
			device = "for exposed ports"
		}
		if p.Problem != "" {
			device = "none: " + p.Problem
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s/%s\t%s\t%s\n", p.Name, p.Address, p.MAC, p.Site, p.Host, orDash(p.Netns), device)
	}
}

func newNetRemove(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "rm NETWORK",
		Short: "remove a network without ports",
		Args:  exactArgs("NETWORK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.withClient(func(c *api.Client) error { return c.RemoveNetwork(cmd.Context(), args[0]) })
		},
	}
}

func newNetAttach(e *environ) *cobra.Command {
	var req api.AttachPort
	cmd := &cobra.Command{
		Use:   "attach NETWORK PORT",
		Short: "create a port at this host",
		Long: `Create a port at the host that the command uses, and a network device for it. The device is
up and has the port's address. It exists as long as the port is there and the host serves,
and comes back when the host does.

With --disk, the port is for the virtual machine with that volume. It is always at the host
that owns the volume, so a move of the volume moves it too. scstore net qemu prints the
options for QEMU.

With --move, a port that is elsewhere moves and keeps its address and its MAC address. The
device at the other host is removed, and open connections continue here if the program that
has them moved too.`,
		Args: exactArgs("NETWORK", "PORT"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p, err := c.AttachPort(cmd.Context(), args[0], args[1], req)
			if err != nil {
				return err
			}
			return e.print(p, func(w io.Writer) { printPorts(w, []api.Port{p}) })
		}),
	}
	cmd.Flags().StringVar(&req.Netns, "netns", "", "put the device into this network namespace: a name (ip netns), a process in it, or a path")
	cmd.Flags().StringVar(&req.Disk, "disk", "", "the port is for the virtual machine with this volume")
	cmd.Flags().StringVar(&req.Address, "ip", "", "address of the port (default the lowest free one)")
	cmd.Flags().BoolVar(&req.Move, "move", false, "take the port from where it is")
	return cmd
}

func newNetDetach(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "detach NETWORK PORT",
		Short: "remove a port, at whichever host it is",
		Args:  exactArgs("NETWORK", "PORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.withClient(func(c *api.Client) error { return c.DetachPort(cmd.Context(), args[0], args[1]) })
		},
	}
}

func newNetQEMU(e *environ) *cobra.Command {
	xml := false
	cmd := &cobra.Command{
		Use:   "qemu NETWORK PORT",
		Short: "print the options of qemu for a port of a virtual machine",
		Long: `Print the options that connect a virtual machine with its port (scstore net attach --disk),
quoted for a shell. Either may be restarted without the other.

With --libvirt, print the <interface> element for a domain (see scstore libvirt setup).`,
		Args: exactArgs("NETWORK", "PORT"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			n, err := c.Network(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			for _, p := range n.Ports {
				if p.Name == args[1] && p.Machine {
					if xml {
						return e.printXML(libvirt.CardXML(n, p))
					}
					options := qemuNetOptions(n, p)
					return e.print(struct {
						Options []string `json:"options"`
					}{options}, func(w io.Writer) { fmt.Fprintln(w, strings.Join(shell.QuoteAll(options), " ")) })
				}
			}
			return scstore.Hint(fmt.Errorf("port %q of a virtual machine in network %q: %w", args[1], n.Name, scstore.ErrNotFound),
				"create it with scstore net attach --disk VOLUME")
		}),
	}
	cmd.Flags().BoolVar(&xml, "libvirt", false, "print the <interface> element for libvirt instead")
	return cmd
}

// qemuNetOptions returns the arguments that connect a QEMU VM with its port.
func qemuNetOptions(n api.Network, p api.Port) []string {
	id := strings.TrimSuffix(filepath.Base(p.Device), filepath.Ext(p.Device))
	return []string{
		"-netdev", fmt.Sprintf("stream,id=%s,server=on,addr.type=unix,addr.path=%s", id, qemuEscape(p.Device)),
		"-device", fmt.Sprintf("virtio-net-pci,netdev=%s,mac=%s,host_mtu=%d", id, p.MAC, n.MTU),
	}
}

func newNetExpose(e *environ) *cobra.Command {
	var req api.Exposed
	keyFile := ""
	cmd := &cobra.Command{
		Use:   "expose [NETWORK/]PORT:TCPPORT --port N",
		Short: "make a TCP port reachable from outside",
		Long: `Listen on a TCP port at every host of the cluster, and relay connections to a port of a
network, wherever it is. Connections stay open when the port moves.

Anybody who can reach a host can connect, unless --from names the clients, or a firewall
rule of the port denies their address. PORT may also be a virtual machine. With
--proxy-protocol each connection begins with the client's address, for servers that
understand it (PROXY protocol, version 2).

With --name, that name in the DNS points at the hosts of the port's site that answer, or at
all others if none does. It needs the primary server of its zone, and a key for updates
(RFC 2136). Repeat the command to change --from or the name.`,
		Args: exactArgs("PORT:TCPPORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, target, found := strings.Cut(args[0], ":")
			n, err := strconv.ParseUint(target, 10, 16)
			if !found || err != nil || n == 0 || req.Listen == 0 {
				return usageError(cmd, fmt.Sprintf("%q: want PORT:TCPPORT, such as web1:80, and --port", args[0]))
			}
			req.Port, req.Target = name, uint16(n)
			if network, port, inNetwork := strings.Cut(name, "/"); inNetwork {
				req.Network, req.Port = network, port
			}
			if (req.Name == "") != (req.Server == "") || (req.Name == "") != (keyFile == "") {
				return usageError(cmd, "--name, --dns-server and --dns-key belong together")
			}
			if keyFile != "" {
				if req.Key, err = userinput.TextFile(keyFile, maxKeysBytes); err != nil {
					return fmt.Errorf("--dns-key: %w", err)
				}
			}
			return e.withClient(func(c *api.Client) error {
				if p, err := findPort(cmd.Context(), c, name); err == nil {
					req.Network, req.Port = p.Network, p.Port
				} else if !errors.Is(err, scstore.ErrNotFound) { // else the host says what is missing
					return err
				}
				x, err := c.Expose(cmd.Context(), req)
				if err != nil {
					return err
				}
				if x.Problem != "" {
					e.message("warning: not open at this host: %s", x.Problem)
				}
				e.message("port %d of every host leads to %s:%d in network %q", x.Listen, x.Port, x.Target, x.Network)
				return e.print(x, nil)
			})
		},
	}
	cmd.Flags().Uint16Var(&req.Listen, "port", 0, "TCP port on which the hosts listen")
	cmd.Flags().StringSliceVar(&req.From, "from", nil, "an address or subnet of clients that may connect; repeat it for more (default all)")
	cmd.Flags().StringVar(&req.Name, "name", "", "a name in the DNS to keep pointing at the hosts")
	cmd.Flags().StringVar(&req.Server, "dns-server", "", "HOST[:PORT] that takes updates of that name")
	cmd.Flags().StringVar(&keyFile, "dns-key", "", "file with the key for them, as tsig-keygen prints it")
	cmd.Flags().BoolVar(&req.Proxy, "proxy-protocol", false, "begin each connection with the client's address")
	return cmd
}

func newNetUnexpose(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "unexpose N",
		Short: "stop listening on a TCP port, and end its connections",
		Args:  exactArgs("N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			listen, err := strconv.ParseUint(args[0], 10, 16)
			if err != nil {
				return usageError(cmd, fmt.Sprintf("%q is no TCP port", args[0]))
			}
			return e.withClient(func(c *api.Client) error { return c.Unexpose(cmd.Context(), uint16(listen)) })
		},
	}
}

// exposedText lists exposed ports in one cell.
func exposedText(list []api.Exposed) string {
	var parts []string
	for _, x := range list {
		text := fmt.Sprintf("%d to %s:%d", x.Listen, x.Port, x.Target)
		if x.Name != "" {
			text += " as " + x.Name
		}
		if len(x.From) > 0 {
			text += " from " + strings.Join(x.From, " ")
		}
		parts = append(parts, text)
	}
	return orDash(strings.Join(parts, ", "))
}
