package networks

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/compute/libvirt"
)

// NewNet returns the command "scstore net" with its subcommands.
func NewNet(e *cli.Env) *cobra.Command {
	return cli.Group("net", "manage virtual networks that connect VMs and containers across sites",
		newNetCreate(e), newNetList(e), newNetInfo(e), newNetRemove(e), newNetAttach(e), newNetDetach(e),
		newNetQEMU(e), newNetExpose(e), newNetUnexpose(e), newNetFlows(e), newNetSet(e), newNetRule(e), newNetAddress(e))
}

func newNetCreate(e *cli.Env) *cobra.Command {
	var req api.CreateNetwork
	cmd := &cobra.Command{
		Use:   "create NETWORK --subnet CIDR [--gateway]",
		Short: "create a network",
		Long: `Create a virtual network that spans all hosts of the cluster. VMs and containers connect to
it through ports. The ports of a network reach each other as if they were on one switch, and
are isolated from other networks.

Each port gets an address from the subnet, and keeps it when it moves to another host. The
subnet's first address serves DHCP and DNS (PORT.NETWORK.internal), and answers pings.

With --gateway, the first address is also the default router. Each host gives its local
ports internet access through NAT, resolves public DNS names, and serves NTP. Ports cannot
reach the hosts or private address ranges unless a firewall rule allows it. The network
"default" is created automatically, with a gateway, on first use.

With --overlay kernel, traffic between network devices within a site uses the kernel's
VXLAN. This is many times faster, but not encrypted: use it only if no untrusted machine can
reach UDP port 4789 on the hosts. Traffic between sites is always encrypted.`,
		Args: cli.ExactArgs("NETWORK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.Subnet == "" {
				return cli.UsageError(cmd, "--subnet CIDR is needed")
			}
			req.Name = args[0]
			return e.WithClient(func(c *api.Client) error {
				n, err := c.CreateNetwork(cmd.Context(), req)
				if err != nil {
					return err
				}
				e.Message("network %q: %s, MTU %d", n.Name, n.Subnet, n.MTU)
				tellExit(e, n)
				return e.Print(n, nil)
			})
		},
	}
	cmd.Flags().StringVar(&req.Subnet, "subnet", "", "IPv4 subnet of the ports, such as 10.20.0.0/24")
	cmd.Flags().BoolVar(&req.Gateway, "gateway", false, "give the network internet access through NAT on each host")
	cmd.Flags().BoolVar(&req.Isolated, "isolated", false, "allow the subnet to overlap with other networks and with the hosts' addresses")
	cmd.Flags().StringVar(&req.Overlay, "overlay", api.OverlayQUIC,
		"transport within a site: quic (encrypted) or kernel (VXLAN, not encrypted)")
	cmd.Flags().IntVar(&req.MTU, "mtu", 0, "MTU of the ports in bytes (default 1350, which needs a path MTU of 1460)")
	return cmd
}

func newNetList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the networks",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Networks(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(struct {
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

func newNetInfo(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "info NETWORK",
		Short: "show a network and its ports",
		Args:  cli.ExactArgs("NETWORK"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			n, err := c.Network(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("network %q: %s, MTU %d, service at %s, domain %s, VXLAN identifier %d",
				n.Name, n.Subnet, n.MTU, n.Service, n.Domain, n.VNI)
			tellExit(e, n)
			if len(n.DNS) > 0 {
				e.Message("its guests ask the name servers %s", strings.Join(n.DNS, ", "))
			}
			tellRouting(e, n)
			for _, p := range n.Paths {
				if p.MTU < n.MTU {
					e.Message("warning: the path to host %s carries packets of %d bytes at most", p.Host, p.MTU)
				}
			}
			for _, x := range n.Exposed {
				if x.Problem != "" {
					e.Message("warning: port %d is not open at this host: %s", x.Listen, x.Problem)
				}
			}
			return e.Print(n, func(w io.Writer) { printPorts(w, n.Ports) })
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
		fmt.Fprintf(w, "%s\t%s\t%s\t%s/%s\t%s\t%s\n", p.Name, p.Address, p.MAC, p.Site, p.Host, show.OrDash(p.Netns), device)
	}
}

func newNetRemove(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rm NETWORK",
		Short: "remove a network without ports",
		Args:  cli.ExactArgs("NETWORK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.WithClient(func(c *api.Client) error { return c.RemoveNetwork(cmd.Context(), args[0]) })
		},
	}
}

func newNetAttach(e *cli.Env) *cobra.Command {
	var req api.AttachPort
	cmd := &cobra.Command{
		Use:   "attach NETWORK PORT",
		Short: "create a network port on this host",
		Long: `Create a port and its network device on the host that receives the command. The device is
brought up with the port's address. It exists while the host is running, and is recreated
when the host restarts.

With --disk, the port is for the virtual machine that uses the given volume. The port
follows the volume when the volume moves to another host. scstore net qemu prints the
options for QEMU.

--move moves an existing port to this host, with its IP and MAC addresses, and removes the
device on the old host. Open connections survive if the program that uses them has moved
too.`,
		Args: cli.ExactArgs("NETWORK", "PORT"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p, err := c.AttachPort(cmd.Context(), args[0], args[1], req)
			if err != nil {
				return err
			}
			return e.Print(p, func(w io.Writer) { printPorts(w, []api.Port{p}) })
		}),
	}
	cmd.Flags().StringVar(&req.Netns, "netns", "", "put the device into this network namespace: a name (ip netns), a process ID, or a path")
	cmd.Flags().StringVar(&req.Disk, "disk", "", "create the port for the virtual machine that uses this volume")
	cmd.Flags().StringVar(&req.Address, "ip", "", "address of the port (default the lowest free one)")
	cmd.Flags().BoolVar(&req.Move, "move", false, "move an existing port from another host to this one")
	return cmd
}

func newNetDetach(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "detach NETWORK PORT",
		Short: "remove a port, on any host",
		Args:  cli.ExactArgs("NETWORK", "PORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.WithClient(func(c *api.Client) error { return c.DetachPort(cmd.Context(), args[0], args[1]) })
		},
	}
}

func newNetQEMU(e *cli.Env) *cobra.Command {
	xml := false
	cmd := &cobra.Command{
		Use:   "qemu NETWORK PORT",
		Short: "print the QEMU options for a virtual machine's port",
		Long: `Print the options that connect a virtual machine with its port (scstore net attach --disk),
quoted for a shell. QEMU and scstore can be restarted independently.

With --libvirt, print the <interface> element for a domain (see scstore libvirt setup).`,
		Args: cli.ExactArgs("NETWORK", "PORT"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			n, err := c.Network(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			for _, p := range n.Ports {
				if p.Name == args[1] && p.Machine {
					if xml {
						return show.XML(e, libvirt.CardXML(n, p))
					}
					options := qemuNetOptions(n, p)
					return e.Print(struct {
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
		"-netdev", fmt.Sprintf("stream,id=%s,server=on,addr.type=unix,addr.path=%s", id, show.QEMUValue(p.Device)),
		"-device", fmt.Sprintf("virtio-net-pci,netdev=%s,mac=%s,host_mtu=%d", id, p.MAC, n.MTU),
	}
}

func newNetExpose(e *cli.Env) *cobra.Command {
	var req api.Exposed
	keyFile := ""
	cmd := &cobra.Command{
		Use:   "expose [NETWORK/]PORT:TCPPORT --port N",
		Short: "make a TCP port reachable from outside",
		Long: `Forward a TCP port of every host in the cluster to a network port, on whichever host that
port is. PORT can also be the name of a virtual machine. Connections stay open when the port
moves.

Anyone who can reach a host can connect, unless --from restricts the clients or one of the
port's firewall rules denies them. --proxy-protocol passes the client's address to servers
that support version 2 of the PROXY protocol.

With --name, scstore keeps a DNS name pointing at the reachable hosts of the port's site, or
at all other hosts if that site is down. This requires the zone's primary name server
(--dns-server) and a key for RFC 2136 updates (--dns-key). Run the command again to change
--from or --name.`,
		Args: cli.ExactArgs("PORT:TCPPORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, target, found := strings.Cut(args[0], ":")
			n, err := strconv.ParseUint(target, 10, 16)
			if !found || err != nil || n == 0 || req.Listen == 0 {
				return cli.UsageError(cmd, fmt.Sprintf("%q: want PORT:TCPPORT, such as web1:80, and --port", args[0]))
			}
			req.Port, req.Target = name, uint16(n)
			if network, port, inNetwork := strings.Cut(name, "/"); inNetwork {
				req.Network, req.Port = network, port
			}
			if (req.Name == "") != (req.Server == "") || (req.Name == "") != (keyFile == "") {
				return cli.UsageError(cmd, "--name, --dns-server and --dns-key must be used together")
			}
			if keyFile != "" {
				req.Key, err = userinput.TextFile(keyFile, flags.MaxKeysBytes)
				if err != nil {
					return fmt.Errorf("--dns-key: %w", err)
				}
			}
			return e.WithClient(func(c *api.Client) error {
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
					e.Message("warning: not open at this host: %s", x.Problem)
				}
				e.Message("port %d of every host leads to %s:%d in network %q", x.Listen, x.Port, x.Target, x.Network)
				return e.Print(x, nil)
			})
		},
	}
	cmd.Flags().Uint16Var(&req.Listen, "port", 0, "TCP port on which the hosts listen")
	cmd.Flags().StringSliceVar(&req.From, "from", nil, "allow only clients from this address or subnet; may be repeated (default: all)")
	cmd.Flags().StringVar(&req.Name, "name", "", "DNS name to keep pointing at the hosts")
	cmd.Flags().StringVar(&req.Server, "dns-server", "", "name server that accepts updates for --name, as HOST[:PORT]")
	cmd.Flags().StringVar(&keyFile, "dns-key", "", "file with the TSIG key for DNS updates, as printed by tsig-keygen")
	cmd.Flags().BoolVar(&req.Proxy, "proxy-protocol", false, "send the client's address to the server with the PROXY protocol")
	return cmd
}

func newNetUnexpose(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "unexpose N",
		Short: "stop forwarding a TCP port, and close its connections",
		Args:  cli.ExactArgs("N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			listen, err := strconv.ParseUint(args[0], 10, 16)
			if err != nil {
				return cli.UsageError(cmd, fmt.Sprintf("%q is not a valid TCP port", args[0]))
			}
			return e.WithClient(func(c *api.Client) error { return c.Unexpose(cmd.Context(), uint16(listen)) })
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
	return show.OrDash(strings.Join(parts, ", "))
}
