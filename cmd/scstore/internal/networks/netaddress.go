package networks

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newNetSet(e *cli.Env) *cobra.Command {
	gateway, servers, routing := false, []string{}, routingFlags{}
	cmd := &cobra.Command{
		Use:   "set NETWORK [--gateway[=false]] [--dns ADDRESS,...] [--peers NETWORK,...] [--routes CIDR=ADDRESS,...]",
		Short: "change the gateway, the name servers or the routing of a network",
		Long: `Turn a network's gateway on or off, or change its name servers or routes. Guests pick up a
new gateway or name server when they renew their DHCP lease, within 12 hours. Changing the
gateway recreates the devices in network namespaces. Only the built-in name server resolves
the names of ports.

Two networks can reach each other once each lists the other in --peers. A new list replaces
the previous one, and "" clears it.`,
		Args: cli.ExactArgs("NETWORK"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
			var n api.Network
			changed := cmd.Flags().Changed
			if !changed("gateway") && !changed("dns") && !routing.given(cmd) {
				return cli.UsageError(cmd, "nothing to change: specify --gateway, --gateway=false, --dns, --peers or a route")
			}
			if routing.given(cmd) {
				n, err = routing.set(cmd, c, args[0])
			}
			if changed("dns") && err == nil {
				n, err = c.SetDNS(cmd.Context(), args[0], servers)
			}
			if changed("gateway") && err == nil {
				n, err = c.SetGateway(cmd.Context(), args[0], gateway)
			}
			if err != nil {
				return err
			}
			tellExit(e, n)
			return e.Print(n, nil)
		}),
	}
	cmd.Flags().BoolVar(&gateway, "gateway", false, "give the network internet access through NAT on each host")
	cmd.Flags().StringSliceVar(&servers, "dns", nil, `up to three name servers for the guests; "" selects the built-in one`)
	routing.add(cmd)
	return cmd
}

// tellExit says how the host leads a network to the outside, if it does.
func tellExit(e *cli.Env, n api.Network) {
	if n.Exit != nil {
		e.Message("this host leads it to the outside by %s: %s", n.Exit.Kind, n.Exit.Why)
	}
}

func newNetAddress(e *cli.Env) *cobra.Command {
	return cli.Group("address", "manage public IP addresses for VMs", newAddressAdd(e), newAddressAttach(e),
		&cobra.Command{
			Use: "ls", Short: "list the public addresses", Args: cli.NoArgs,
			RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
				list, err := c.Addresses(cmd.Context())
				if err != nil {
					return err
				}
				return e.Print(map[string]any{"addresses": list}, func(w io.Writer) { printAddresses(w, list...) })
			}),
		},
		&cobra.Command{
			Use: "detach ADDRESS", Short: "detach a public address from its port", Args: cli.ExactArgs("ADDRESS"),
			RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
				return attachAddress(cmd.Context(), e, c, args[0], api.PortName{})
			}),
		},
		&cobra.Command{
			Use: "rm ADDRESS", Short: "remove a public address that is not attached", Args: cli.ExactArgs("ADDRESS"),
			RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
				return c.RemoveAddress(cmd.Context(), args[0])
			}),
		})
}

func newAddressAdd(e *cli.Env) *cobra.Command {
	holder := ""
	cmd := &cobra.Command{
		Use:   "add ADDRESS [--host HOST]",
		Short: "register a spare IP address of a host for use by VMs",
		Long: `Register a spare IP address of a host, so that you can attach it to a VM. First configure
the address on one of the host's interfaces (ip address add), or have it routed to the host.`,
		Args: cli.ExactArgs("ADDRESS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.WithClient(func(c *api.Client) error {
				a, err := c.AddAddress(cmd.Context(), args[0], holder)
				if err != nil {
					return err
				}
				return printAddress(e, a)
			})
		},
	}
	cmd.Flags().Var(hostFlag{&e.Host, &holder}, "host",
		"name of the host that has the address (default: the host that receives the command); an API address works like the global --host")
	return cmd
}

// hostFlag is --host where it may also be the name of a host. Both can be given.
type hostFlag struct{ address, name *string }

func (hostFlag) String() string { return "" }

func (hostFlag) Type() string { return "string" }

func (f hostFlag) Set(text string) error {
	if strings.Contains(text, ":") || strings.HasPrefix(text, "/") {
		*f.address = text
	} else {
		*f.name = text
	}
	return nil
}

func newAddressAttach(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "attach ADDRESS PORT",
		Short: "attach a public address to a VM",
		Long: `Attach a public address to a VM or a port (PORT or NETWORK/PORT). The network must have a
gateway. All of the VM's external traffic then passes through the host that has the address,
wherever the VM runs. The firewall blocks incoming connections until you allow them with
scstore net rule add.`,
		Args: cli.ExactArgs("ADDRESS", "PORT"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p, err := findPort(cmd.Context(), c, args[1])
			if err == nil {
				err = attachAddress(cmd.Context(), e, c, args[0], p)
			}
			if err == nil {
				e.Message("connections from outside need a rule, such as: scstore net rule add %s/%s --in tcp/22", p.Network, p.Port)
			}
			return err
		}),
	}
}

// attachAddress gives an address to a port, or to none if the port is empty, and prints the address.
func attachAddress(ctx context.Context, e *cli.Env, c *api.Client, address string, port api.PortName) error {
	a, err := c.AttachAddress(ctx, address, port)
	if err != nil {
		return err
	}
	return printAddress(e, a)
}

func printAddress(e *cli.Env, a api.Address) error {
	return e.Print(a, func(w io.Writer) { printAddresses(w, a) })
}

func printAddresses(w io.Writer, list ...api.Address) {
	fmt.Fprintln(w, "ADDRESS\tHOST\tNETWORK\tPORT\tPROBLEM")
	for _, a := range list {
		fmt.Fprintf(w, "%s\t%s/%s\t%s\t%s\t%s\n",
			a.Address, a.Site, a.Host, show.OrDash(a.Network), show.OrDash(a.Port), show.OrDash(a.Problem))
	}
}
