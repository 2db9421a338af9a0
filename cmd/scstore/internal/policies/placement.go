package policies

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewPlacement returns the command "scstore placement" with its subcommands.
func NewPlacement(e *cli.Env) *cobra.Command {
	return cli.Group("placement", "choose which sites keep copies of a volume",
		newPlacementSet(e), newPlacementGet(e), newPlacementList(e), newPlacementUnset(e))
}

const placementSetHelp = `Choose where the copies of a volume are kept. Either list the sites with --replicas, or
give the total number of copies, including the owner's, with --copies. These go to different
sites as far as there are any, and then to further hosts. The command returns once the
placement is recorded, and the data are copied in the background. scstore placement get
shows the progress.

--local-copies counts the hosts at the owner's site that have the volume, including the
owner. Flushes wait for them, and they follow the volume to another site. For three copies
in the room and one far away:

  scstore placement set prod/ --local-copies 3 --replicas fra --failover auto

--mode selects how the other copies are updated:

  async  the copy lags about a second behind the owner
  sync   a flush waits one round trip, until the copy has the data; a site that is down or
         slow is skipped after --degrade-after, until it has caught up
  lazy   the copy tracks which blocks are newest, and fetches them when they are read; it
         depends on a site with the data, and cannot take over if that site is lost

With --failover manual, you replace a lost owner with scstore volume promote. With
--failover auto, the owner needs a lease, and its I/O stalls if it cannot reach a quorum
of the sites. When the lease expires, another host takes over if it is in sync, or at most
--max-loss behind. Such a placement is applied to all disks of a VM together.

A name that ends with a slash is a folder, and / is the whole cluster. A folder's placement
is the default for all current and future volumes below it that have no placement of their
own.

If the volume moves to one of the listed sites, the site that it leaves keeps a copy
instead. If you list only the owner's site, a second host at that site keeps the copy.
--copies 1 removes all copies except the owner's.`

func newPlacementSet(e *cli.Env) *cobra.Command {
	p := api.Placement{}
	var degrade, lease, maxLoss time.Duration
	dryRun := false
	cmd := &cobra.Command{
		Use: "set (VOL | FOLDER/) [--replicas SITE,... | --copies N] [--local-copies N] " +
			"[--mode async|sync|lazy] [--failover manual|auto]",
		Short: "choose the sites that keep copies of a volume, or of all volumes in a folder",
		Long:  placementSetHelp,
		Args:  cli.ExactArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch byNumber, local := cmd.Flags().Changed("copies"), cmd.Flags().Changed("local-copies"); {
			case !byNumber && !local && len(p.Sites) == 0:
				return cli.UsageError(cmd, "--replicas SITE,... is needed, or --copies N, or --local-copies N")
			case local && p.LocalCopies < 1:
				return cli.UsageError(cmd, "--local-copies counts the owner's copy too, so it is at least 1")
			case byNumber && len(p.Sites) > 0:
				return cli.UsageError(cmd, "--replicas and --copies exclude each other")
			case byNumber && p.CopyCount < 1:
				return cli.UsageError(cmd, "--copies counts the owner's copy too, so it is at least 1")
			}
			if p.LocalCopies > 0 && !cmd.Flags().Changed("mode") {
				p.Mode = "" // The host knows whether there is another site that a mode could describe.
			}
			for i, site := range p.Sites {
				p.Sites[i] = strings.TrimSpace(site)
			}
			p.DegradeAfterMs, p.LeaseMs, p.MaxLossMs = degrade.Milliseconds(), lease.Milliseconds(), maxLoss.Milliseconds()
			warnOfZeroDurations(cmd, e, p)
			return e.WithClient(func(c *api.Client) error {
				if isFolder(args[0]) {
					return setDefault(cmd.Context(), e, c, api.SetDefault{Folder: args[0], Placement: &p, DryRun: dryRun})
				}
				if dryRun {
					return previewPlacement(cmd.Context(), e, c, args[0], &p)
				}
				set, err := c.SetPlacement(cmd.Context(), args[0], p)
				if err != nil {
					return err
				}
				e.Message("placement of %q: %s", args[0], placementText(set))
				for _, w := range set.Warnings {
					e.Message("warning: %s", w)
				}
				return e.Print(set, nil)
			})
		},
	}
	cmd.Flags().IntVar(&p.CopyCount, "copies", 0, "number of copies, including the owner's; scstore chooses the sites")
	cmd.Flags().IntVar(&p.LocalCopies, "local-copies", 0, "number of hosts at the owner's site with a copy, including the owner")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	cmd.Flags().StringSliceVar(&p.Sites, "replicas", nil, "the sites that have copies, separated by commas")
	cmd.Flags().StringVar(&p.Mode, "mode", "async", "replication mode: async, sync or lazy")
	cmd.Flags().StringVar(&p.Failover, "failover", "manual", "how a lost owner is replaced: manual or auto")
	cmd.Flags().Var(flags.OrNever(&degrade), "degrade-after",
		"with --mode sync or --local-copies: how long a flush waits before it skips a slow copy, or never (default 5s)")
	flags.DurationVar(cmd.Flags(), &lease, "lease",
		"with --failover auto: how long an owner may be unreachable before it is replaced (default 20s)")
	flags.DurationVar(cmd.Flags(), &maxLoss, "max-loss",
		"with --failover auto: how far behind a copy may be and still take over, at least 4s (default: no loss)")
	return cmd
}

// warnOfZeroDurations tells a user who has asked for no wait at all that the API takes zero for the default. Released scripts may pass it,
// so it is not refused.
func warnOfZeroDurations(cmd *cobra.Command, e *cli.Env, p api.Placement) {
	if cmd.Flags().Changed("degrade-after") && p.DegradeAfterMs == 0 {
		e.Message("warning: --degrade-after 0 selects the default; the shortest time is 1ms")
	}
	if cmd.Flags().Changed("lease") && p.LeaseMs == 0 {
		e.Message("warning: --lease 0 selects the default; the shortest lease is 3s")
	}
}

func newPlacementGet(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "get (VOL | FOLDER/)",
		Short: "show the copies of a volume and their state",
		Args:  cli.ExactArgs("VOL"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if isFolder(args[0]) {
				return showDefault(cmd.Context(), e, c, args[0])
			}
			p, err := c.Placement(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("placement of %q: %s", args[0], placementText(p))
			return e.Print(p, func(w io.Writer) {
				fmt.Fprintln(w, "HOST\tSITE\tPOSITION\tSTATE")
				for _, c := range p.Copies {
					state := strings.TrimPrefix(show.CopyState(c), ", ")
					if state == "" {
						state = "behind"
					}
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", c.Host, c.Site, c.Position, state)
				}
			})
		}),
	}
}

// placementText describes a policy in one line.
func placementText(p api.Placement) string {
	from := inheritedFrom(p.Volume, p.From)
	if from == "" && p.Inherited { // from a default that was removed
		from = "; inherited"
	}
	if len(p.Sites) == 0 && p.CopyCount < 2 && p.LocalCopies < 2 {
		return "no copies except the owner's" + from
	}
	var parts []string
	if p.LocalCopies > 0 {
		parts = append(parts, plural.Phrase(p.LocalCopies, "local copy", "local copies")+" including the owner's")
	}
	if len(p.Sites) > 0 || p.CopyCount > 0 {
		parts = append(parts, sitesText(p), p.Mode)
	}
	parts = append(parts, "failover "+p.Failover)
	if p.DegradeAfterMs == api.Never {
		parts = append(parts, "never degrades")
	}
	for _, t := range []struct {
		name string
		ms   int64
	}{{"degrades after", p.DegradeAfterMs}, {"lease", p.LeaseMs}, {"may lose", p.MaxLossMs}} {
		if t.ms > 0 {
			parts = append(parts, fmt.Sprintf("%s %s", t.name, show.Milliseconds(t.ms)))
		}
	}
	return strings.Join(parts, ", ") + from
}

// sitesText says at which sites a policy keeps its copies.
func sitesText(p api.Placement) string {
	where := "copies at " + strings.Join(p.Sites, ", ")
	switch {
	case len(p.Sites) == 0:
		where = fmt.Sprint(p.CopyCount, " copies")
	case p.FormerSite != "":
		where += " and at its former site " + p.FormerSite
	}
	if len(p.Sites) > 0 && p.CopyCount > 0 {
		where = fmt.Sprintf("%d copies including the owner's, placed %s", p.CopyCount, strings.TrimPrefix(where, "copies "))
	}
	if len(p.LeavingSites) > 0 {
		where += " (and at " + strings.Join(p.LeavingSites, ", ") + " until those are complete)"
	}
	return where
}

const dryRunHelp = "show the resulting placement, or for a folder how many volumes would change, and change nothing"

// previewPlacement prints the placement that a volume would get. wanted is nil if the volume would inherit it.
func previewPlacement(ctx context.Context, e *cli.Env, c *api.Client, name string, wanted *api.Placement) error {
	p, err := c.PreviewPlacement(ctx, name, api.PreviewPlacement{Placement: wanted})
	if err != nil {
		return err
	}
	e.Message("placement of %q: would be: %s", name, placementText(p))
	show.Warnings(e, p.Warnings)
	return e.Print(p, nil)
}
