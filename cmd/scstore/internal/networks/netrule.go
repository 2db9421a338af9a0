package networks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// findPort returns the port that a person names as PORT, as NETWORK/PORT, or by its VM.
func findPort(ctx context.Context, c *api.Client, name string) (api.PortName, error) {
	networks, err := c.Networks(ctx)
	if err != nil {
		return api.PortName{}, err
	}
	var found []api.PortName
	for _, n := range networks {
		for _, p := range n.Ports {
			if name == p.Name || name == n.Name+"/"+p.Name || name == n.ID+"/"+p.Name {
				found = append(found, api.PortName{Network: n.Name, Port: p.Name})
			}
		}
	}
	vm, err := c.VM(ctx, name)
	if err != nil && !errors.Is(err, scstore.ErrNotFound) && !errors.Is(err, scstore.ErrInvalid) {
		return api.PortName{}, err
	}
	var cards []api.PortName
	for _, card := range vm.Nets {
		cards = append(cards, api.PortName{Network: card.Network, Port: card.Port})
	}
	if len(found) == 0 {
		found = cards
	} else if err == nil && len(found) == 1 && !slices.Contains(cards, found[0]) {
		return api.PortName{}, scstore.Hint(fmt.Errorf("%q is both a virtual machine and an unrelated port in network %q: %w",
			name, found[0].Network, scstore.ErrInvalid),
			"write NETWORK/PORT as scstore vm info shows it, or with the id of the network")
	}
	switch len(found) {
	case 0:
		return api.PortName{}, scstore.Hint(fmt.Errorf("port %q: %w", name, scstore.ErrNotFound),
			"list the ports with scstore net info NETWORK")
	case 1:
		return found[0], nil
	}
	return api.PortName{}, scstore.Hint(fmt.Errorf("%q has ports in %d networks: %w", name, len(found), scstore.ErrInvalid),
		"write NETWORK/PORT, such as %s", shell.Quote(found[0].Network+"/"+found[0].Port))
}

func newNetRule(e *cli.Env) *cobra.Command {
	add := newRuleChange(e, false)
	add.Use = "add PORT (--in TRAFFIC [--from CIDR] | --out TRAFFIC [--to CIDR]) [--deny]"
	add.Short = "add a firewall rule to a port or a group"
	add.Long = `Add a firewall rule. The firewall is stateful, so replies are always allowed. Rules move
with their port. PORT is a port, NETWORK/PORT or a VM. TRAFFIC is tcp/443, udp/5000-5100,
tcp, icmp, icmp/TYPE[/CODE], ip/NUMBER or all.

By default, a port can talk to its whole network, can connect to the internet if the network
has a gateway, and accepts no connections from the internet. If several rules match, the
smallest subnet wins, then the narrowest port range, then a deny rule. You cannot override
or remove a deny rule that was set by a higher role.

Hosts, private ranges and link-local addresses are blocked unless a cluster admin allows
them with --to.

  scstore net rule add web1 --in tcp/443 --from 0.0.0.0/0
  scstore net rule add db --in all --deny
  scstore net rule add db --in tcp/5432 --from 10.20.0.2
  scstore net rule add --group blue/web --in tcp/443     the first rule creates the group
  scstore net rule add web1 --group web                  add the port to the group
  scstore net rule add web1 --source 10.20.0.100         allow another source address`
	remove := newRuleChange(e, true)
	remove.Use, remove.Short = "rm PORT FLAG...", "remove a firewall rule, given as in rule add, and close the connections it allowed"
	return cli.Group("rule", "manage the firewall rules of ports", add, newRuleList(e), remove)
}

// ruleFlags are those that name a rule.
type ruleFlags struct {
	in, out, from, to, group, source string
	deny                             bool
}

func newRuleChange(e *cli.Env, remove bool) *cobra.Command {
	var o ruleFlags
	cmd := &cobra.Command{
		Args: cli.OptionalArg("PORT"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			network, r, err := o.rule(cmd, c, args)
			if err == nil {
				r, err = c.SetRule(cmd.Context(), network, r, remove)
			}
			if err != nil {
				return err
			}
			return e.Print(r, func(w io.Writer) { printRules(w, []api.Network{{Name: network, Rules: []api.NetRule{r}}}) })
		}),
	}
	f := cmd.Flags()
	f.StringVar(&o.in, "in", "", "match incoming connections of this kind, such as tcp/443")
	f.StringVar(&o.out, "out", "", "match outgoing connections of this kind, such as udp/53")
	f.StringVar(&o.from, "from", "", "with --in: the source address or subnet (default any)")
	f.StringVar(&o.to, "to", "", "with --out: the destination address or subnet (default any)")
	f.StringVar(&o.source, "source", "", "an address or subnet from which the port may also send, such as a virtual IP")
	f.BoolVar(&o.deny, "deny", false, "deny the matching connections instead of allowing them")
	f.StringVar(&o.group, "group", "", "the rule's group, as [NETWORK/]GROUP; with a port, change the port's membership in the group")
	return cmd
}

// rule returns the rule that a command line names, with its network.
func (o *ruleFlags) rule(cmd *cobra.Command, c *api.Client, args []string) (network string, r api.NetRule, err error) {
	r = api.NetRule{Traffic: o.in + o.out, Peer: o.from + o.to + o.source, Deny: o.deny}
	switch joins := len(args) > 0 && o.group != ""; {
	case len(args) == 0 && o.group == "":
		return "", r, cli.UsageError(cmd, "name a port, or a --group")
	case joins && r != api.NetRule{}:
		return "", r, cli.UsageError(cmd,
			"a rule is for a port or for a group, not both; to add the port to the group, leave out the other flags")
	case joins:
	case o.source != "" && r != api.NetRule{Peer: o.source}:
		return "", r, cli.UsageError(cmd, "--source cannot be combined with flags that match connections")
	case o.source != "":
		r.Direction = api.RuleSource
	case o.in != "" && o.out+o.to == "":
		r.Direction = api.RuleIn
	case o.out != "" && o.in+o.from == "":
		r.Direction = api.RuleOut
	default:
		return "", r, cli.UsageError(cmd, "specify either --in, optionally with --from, or --out, optionally with --to")
	}
	if before, after, both := strings.Cut(o.group, "/"); both {
		network, r.Group = before, after
	} else {
		r.Group = o.group
	}
	if len(args) > 0 {
		p, err := findPort(cmd.Context(), c, args[0])
		r.Port = p.Port
		if err == nil && cmp.Or(network, p.Network) != p.Network {
			err = cli.UsageError(cmd, "the group and the port are in different networks")
		}
		return p.Network, r, err
	}
	if network == "" {
		all, err := c.Networks(cmd.Context())
		if err != nil {
			return "", r, err
		}
		if len(all) != 1 {
			return "", r, cli.UsageError(cmd, "name the group with its network: --group NETWORK/GROUP")
		}
		network = all[0].Name
	}
	return network, r, nil
}

func newRuleList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [PORT]",
		Short: "list all firewall rules, or the rules that apply to one port",
		Args:  cli.OptionalArg("PORT"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			list, err := c.Networks(cmd.Context())
			if err == nil && len(args) > 0 {
				var p api.PortName
				p, err = findPort(cmd.Context(), c, args[0])
				list = rulesOf(list, p)
			}
			if err != nil {
				return err
			}
			type listed struct {
				Network string `json:"network"`
				api.NetRule
			}
			rules := []listed{}
			for _, n := range list {
				for _, r := range n.Rules {
					rules = append(rules, listed{n.Name, r})
				}
			}
			return e.Print(map[string]any{"rules": rules}, func(w io.Writer) { printRules(w, list) })
		}),
	}
}

// rulesOf returns the network of a port, with only its rules and those of its groups.
func rulesOf(all []api.Network, p api.PortName) (list []api.Network) {
	for _, n := range slices.DeleteFunc(all, func(n api.Network) bool { return n.Name != p.Network }) {
		list = append(list, api.Network{Name: n.Name, Rules: slices.DeleteFunc(slices.Clone(n.Rules), func(r api.NetRule) bool {
			joins := func(m api.NetRule) bool { return m.Port == p.Port && m.Group == r.Group }
			return r.Port != p.Port && (r.Port != "" || !slices.ContainsFunc(n.Rules, joins))
		})})
	}
	return list
}

func printRules(w io.Writer, networks []api.Network) {
	fmt.Fprintln(w, "NETWORK\tPORT\tGROUP\tDIRECTION\tTRAFFIC\tPEER\tEFFECT")
	for _, n := range networks {
		for _, r := range n.Rules {
			effect := "allows"
			switch {
			case r.Direction == "":
				effect = "is in the group"
			case r.Direction == api.RuleSource:
				effect = "may send from these addresses"
			case r.Deny:
				effect = "denies"
			case r.Opens:
				effect = "allows, also hosts and private ranges"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", n.Name, show.OrDash(r.Port), show.OrDash(r.Group),
				show.OrDash(r.Direction), show.OrDash(r.Traffic), show.OrDash(r.Peer), effect)
		}
	}
}
