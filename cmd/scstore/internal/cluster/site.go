package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// defaultTokenValid is the default validity of a token.
const defaultTokenValid = time.Hour

// NewSite returns the command "scstore site" with its subcommands.
func NewSite(e *cli.Env) *cobra.Command {
	return cli.Group("site", "manage sites, the failure domains of the cluster",
		newSiteList(e), newSiteFailover(e), newSiteFailback(e), newSiteRemove(e))
}

func newSiteList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the sites of the cluster",
		Long: `List the sites of the cluster. VOTERS are the hosts of a site that vote, VOLUMES the
number of volumes that the site's hosts own.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withCluster(cmd.Context(), e, func(c api.Cluster) error {
				return e.Print(struct {
					Sites []api.Site `json:"sites"`
				}{c.Sites}, func(w io.Writer) {
					fmt.Fprintln(w, "NAME\tHOSTS\tVOTERS\tVOLUMES")
					for _, s := range c.Sites {
						fmt.Fprintf(w, "%s\t%s\t%s\t%d\n", s.Name,
							show.OrDash(strings.Join(s.Hosts, ", ")), show.OrDash(strings.Join(votersOf(s, c), ", ")), s.Volumes)
					}
				})
			})
		},
	}
}

// votersOf returns the hosts of a site that vote in any group.
func votersOf(s api.Site, c api.Cluster) []string {
	return slices.DeleteFunc(slices.Clone(s.Hosts), func(host string) bool {
		return !slices.ContainsFunc(c.Groups, func(g api.Group) bool { return slices.Contains(g.Voters, host) })
	})
}

func newSiteRemove(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rm SITE",
		Short: "remove a site without hosts",
		Args:  cli.ExactArgs("SITE"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			s, err := c.RemoveSite(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("removed site %q", s.Name)
			return e.Print(s, nil)
		}),
	}
}

// NewHost returns the command "scstore host" with its subcommands.
func NewHost(e *cli.Env) *cobra.Command {
	return cli.Group("host", "manage the hosts of the cluster",
		newHostList(e), newHostToken(e), newHostDrain(e), newHostLeaving(e), newHostMaintain(e), newHostRemove(e))
}

func newHostList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the hosts of the cluster",
		Long: `List the hosts of the cluster, as seen by the host that receives the command. RTT, SENT and
RECEIVED describe its connection to each other host. Connections use UDP unless REACHABLE
shows yes/tcp. A second table shows the resources and the versions of the reachable hosts.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			hosts, err := c.HostList(cmd.Context())
			if cli.IsUnknownCall(err) {
				var all api.Cluster
				all, err = c.Cluster(cmd.Context())
				hosts = all.Hosts
			}
			if err != nil {
				return err
			}
			return e.Print(struct {
				Hosts []api.Peer `json:"hosts"`
			}{hosts}, func(w io.Writer) {
				printHosts(w, hosts)
				printFigures(w, hosts)
			})
		}),
	}
}

func printFigures(w io.Writer, hosts []api.Peer) {
	header := "\nHOST\tCPUS\tLOAD\tMEMORY\tOF MACHINES\tFREE SPACE\tPRICE\tCAN BE TAKEN\tVERSION\n"
	for _, h := range hosts {
		if h.Figures == nil {
			continue
		}
		taken := map[bool]string{true: "yes", false: "no"}[h.Spot]
		if h.Leaving != nil {
			taken = "leaves by " + h.Leaving.At.Local().Format(time.DateTime) + ": " + h.Leaving.Why
		} else if h.AtRisk != nil {
			taken = "soon: " + h.AtRisk.Why
		}
		fmt.Fprintf(w, "%s%s/%s\t%d\t%.2f\t%s\t%s\t%s\t%s\t%s\t%s\n", header, h.Site, h.Name, h.CPUs, h.Load,
			show.Size(h.MemoryBytes), show.Size(h.VMMemoryBytes), show.Size(h.FreeBytes+h.ReclaimableBytes),
			show.Price(h.PricePerHour), taken, versionOf(h, hosts))
		header = ""
	}
	for _, h := range hosts {
		if h.Figures != nil && h.Rebuilds != nil {
			fmt.Fprintf(w, "rebuild at %s/%s: %s\n", h.Site, h.Name, show.Rebuilds(h.Rebuilds))
		}
	}
}

// versionOf returns the version of a host. Releases up to 0.4 neither say their own nor pass on those of others.
func versionOf(h api.Peer, all []api.Peer) string {
	passedOn := slices.ContainsFunc(all, func(p api.Peer) bool { return p.Here && p.Figures != nil && p.Version != "" })
	if h.Here || passedOn {
		return cmp.Or(h.Version, "0.4 or earlier")
	}
	return "unknown"
}

func printHosts(w io.Writer, hosts []api.Peer) {
	fmt.Fprintln(w, "NAME\tSITE\tSTATE\tADDRESS\tREACHABLE\tRTT\tSENT\tRECEIVED\tVOLUMES\tENCRYPTION")
	for _, h := range hosts {
		reachable, rtt, sent, received := "no", "-", show.Size(int64(h.SentBytes)), show.Size(int64(h.Received))
		if h.Reachable {
			reachable = "yes"
		}
		if h.Transport == "tcp" {
			reachable = "yes/tcp"
		}
		if h.RTTMs > 0 {
			rtt = fmt.Sprintf("%.1f ms", h.RTTMs)
		}
		if h.Here {
			reachable, rtt, sent, received = "here", "-", "-", "-"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n",
			h.Name, h.Site, h.State, show.OrDash(strings.Join(h.Addresses, ", ")), reachable, rtt, sent, received, h.Volumes,
			cmp.Or(h.Encryption, api.EncryptionUnknown))
	}
}

func newHostToken(e *cli.Env) *cobra.Command {
	req := api.NewToken{Valid: defaultTokenValid}
	cmd := &cobra.Command{
		Use:   "token [--site SITE] [--valid 1h]",
		Short: "create a token that lets one host join the cluster",
		Long: `Create and print a single-use token that lets one host join the cluster. The site is created
if it does not exist. Keep the token secret until it is used.

  scstore host token --site fra > token
  scstore setup --join @token             # on the new host

To run the new host without the systemd service, use this command instead of setup:

  scstore serve --dir DIR --join @token`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if req.Valid <= 0 {
				return cli.UsageError(cmd, fmt.Sprintf("--valid %s: want a time such as 1h", req.Valid))
			}
			return e.WithClient(func(c *api.Client) error {
				if req.Site == "" {
					here, err := c.Cluster(cmd.Context())
					if err != nil {
						return err
					}
					req.Site = here.Site
				}
				t, err := c.NewToken(cmd.Context(), req)
				if err != nil {
					return err
				}
				e.Message("token %s for one host of site %q, until %s (save it in a file on the new host, and run: %s)",
					t.ID, t.Site, t.ExpiresAt.Local().Format(time.RFC3339), shell.Host().Command("--join @FILE"))
				return e.Print(t, func(w io.Writer) { fmt.Fprintln(w, t.Text) })
			})
		},
	}
	cmd.Flags().StringVar(&req.Site, "site", "", "the new host's site (default: the site of the host that receives the command)")
	flags.DurationVar(cmd.Flags(), &req.Valid, "valid", "how long the token is valid")
	cmd.AddCommand(newTokenList(e), newTokenRemove(e))
	return cmd
}

func newTokenList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the tokens that have not expired",
		Long: `List the tokens that have not expired, without their secrets. USED BY is the host that
joined with a token: no other host can use it.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Tokens(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(struct {
				Tokens []api.JoinToken `json:"tokens"`
			}{list}, func(w io.Writer) {
				fmt.Fprintln(w, "ID\tSITE\tEXPIRES WITHIN\tUSED BY")
				for _, t := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", t.ID, t.Site, time.Duration(t.LeftMs)*time.Millisecond, show.OrDash(t.UsedBy))
				}
			})
		}),
	}
}

func newTokenRemove(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rm ID",
		Short: "revoke a join token",
		Long: `Revoke a join token. A host that has already joined with it stays in the cluster; to remove
the host, use scstore host remove.`,
		Args: cli.ExactArgs("ID"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			t, err := c.RemoveToken(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("removed token %s for site %q", t.ID, t.Site)
			return e.Print(t, nil)
		}),
	}
}

func newHostRemove(e *cli.Env) *cobra.Command {
	var o api.RemoveOptions
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "remove a host from the cluster permanently",
		Long: `Permanently remove a host from the cluster. The host no longer counts towards the quorum,
its key is refused, and its copies are forgotten. The machine can only rejoin as a
new host, with an empty data directory and a new token. You do not need to remove a host that was
merely stopped: it catches up when it starts.

The command is refused if only this host has the newest data of a volume, or if a port uses
one of its public addresses. Drain the host or promote its volumes first. --force removes
the host anyway, and loses those data and addresses.

The command lists the secrets that remain on the host's disk, and how to replace each one.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			r, err := c.RemoveHost(cmd.Context(), args[0], o)
			if err != nil {
				return err
			}
			verb := "removed"
			if r.DryRun {
				verb = "would remove"
			}
			e.Message("%s host %q, which has copies of %s", verb, r.Host, plural.Count(r.Records, "volume"))
			if len(r.Only) > 0 {
				e.Message("it writes, or is the only host with the newest data of: %s", strings.Join(r.Only, ", "))
			}
			for _, d := range r.Dependents {
				named := []api.DependentKind{api.DependsAddress, api.DependsNAT, api.DependsClient, api.DependsReader, api.DependsJob}
				if slices.Contains(named, d.Kind) {
					e.Message("it has %v", d)
				}
			}
			tellSecrets(e, r)
			if r.DryRun && !o.Force && r.Refusal() != nil {
				show.Warnings(e, []string{"because of that, the removal would be refused without --force"})
			}
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "remove the host even if this loses data or a public address, or interrupts its clients")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report what would be lost, and change nothing")
	return cmd
}

// withCluster runs f with the cluster as known to the host.
func withCluster(ctx context.Context, e *cli.Env, f func(c api.Cluster) error) error {
	return e.WithClient(func(client *api.Client) error {
		c, err := client.Cluster(ctx)
		if err != nil {
			return err
		}
		return f(c)
	})
}
