package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newPlacement(e *environ) *cobra.Command {
	return group("placement", "which sites hold copies of a volume", newPlacementSet(e), newPlacementGet(e), newPlacementList(e), newPlacementUnset(e))
}

const placementSetHelp = `Choose the sites that have copies of a volume, besides the owner's: by name with --replicas,
or by number with --copies, which counts the owner's too. The command returns when the sites
have agreed; the copies follow. scstore placement get shows their progress.

  async  the copy follows the owner, a second or so behind it
  sync   a flush returns when the copy has it, a round trip later; a site that is down or
         slow is left out after --degrade-after, until it has caught up
  lazy   the copy knows which blocks are newest and fetches them on read; it depends on a
         site with the data, and cannot replace that site if it is lost

With --failover manual, a person replaces a lost owner by scstore volume promote. With auto,
the owner needs a lease, and stalls without a majority of the sites. When its lease is over, a
host that is in sync takes over, or one that lacks at most --max-loss. All disks of a VM
get such a placement together.

If the volume moves to one of these sites, the site that it leaves keeps the copy. If you name
only the owner's site, a second host there keeps it. --copies 1 ends all copies.

A name that ends with a slash is a folder, and a slash alone is the whole cluster. That sets a
default for all volumes below it that have no placement of their own, also for future ones.`

func newPlacementSet(e *environ) *cobra.Command {
	p := api.Placement{}
	var degrade, lease, maxLoss time.Duration
	dryRun := false
	cmd := &cobra.Command{
		Use:   "set (VOL | FOLDER/) (--replicas SITE,... | --copies N) [--mode async|sync|lazy] [--failover manual|auto]",
		Short: "choose the sites that have copies of a volume, or of all in a folder",
		Long:  placementSetHelp,
		Args:  exactArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch byNumber := cmd.Flags().Changed("copies"); {
			case !byNumber && len(p.Sites) == 0:
				return usageError(cmd, "--replicas SITE,... is needed, or --copies N")
			case byNumber && len(p.Sites) > 0:
				return usageError(cmd, "--replicas and --copies exclude each other")
			case byNumber && p.CopyCount < 1:
				return usageError(cmd, "--copies counts the owner's copy too, so it is at least 1")
			case dryRun && !isFolder(args[0]):
				return usageError(cmd, "--dry-run is for the default of a folder")
			}
			for i, site := range p.Sites {
				p.Sites[i] = strings.TrimSpace(site)
			}
			p.DegradeAfterMs, p.LeaseMs, p.MaxLossMs = degrade.Milliseconds(), lease.Milliseconds(), maxLoss.Milliseconds()
			return e.withClient(func(c *api.Client) error {
				if isFolder(args[0]) {
					return e.setDefault(cmd.Context(), c, api.SetDefault{Folder: args[0], Placement: &p, DryRun: dryRun})
				}
				set, err := c.SetPlacement(cmd.Context(), args[0], p)
				if err != nil {
					return err
				}
				e.message("placement of %q: %s", args[0], placementText(set))
				for _, w := range set.Warnings {
					e.message("warning: %s", w)
				}
				return e.print(set, nil)
			})
		},
	}
	cmd.Flags().IntVar(&p.CopyCount, "copies", 0, "how many sites have a copy, the owner's included; scstore chooses them")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "for a folder: only say how many volumes would change")
	cmd.Flags().StringSliceVar(&p.Sites, "replicas", nil, "the sites that have copies, separated by commas")
	cmd.Flags().StringVar(&p.Mode, "mode", "async", "how copies follow: async, sync, lazy")
	cmd.Flags().StringVar(&p.Failover, "failover", "manual", "who takes over when the owner is gone: manual, auto")
	cmd.Flags().Var(orNever{&degrade}, "degrade-after", "how long a flush waits for a site before it goes on without it, or never (default 5s)")
	durationFlag(cmd.Flags(), &lease, "lease", "how long an owner may be silent before it is replaced (default 20s)")
	durationFlag(cmd.Flags(), &maxLoss, "max-loss", "the span of flushed writes that a takeover may lose, at least 4s (default none)")
	return cmd
}

func newPlacementGet(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "get (VOL | FOLDER/)",
		Short: "show the copies of a volume and their state",
		Args:  exactArgs("VOL"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if isFolder(args[0]) {
				return e.showDefault(cmd.Context(), c, args[0])
			}
			p, err := c.Placement(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.message("placement of %q: %s", args[0], placementText(p))
			return e.print(p, func(w io.Writer) {
				fmt.Fprintln(w, "HOST\tSITE\tPOSITION\tSTATE")
				for _, c := range p.Copies {
					state := strings.TrimPrefix(copyState(c), ", ")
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
	from := map[bool]string{true: "; inherited"}[p.Inherited]
	where := "copies at " + strings.Join(p.Sites, ", ")
	switch {
	case len(p.Sites) == 0 && p.CopyCount < 2:
		return "no copies except the owner's" + from
	case len(p.Sites) == 0:
		where = fmt.Sprint(p.CopyCount, " copies")
	case p.FormerSite != "":
		where += " and at its former site " + p.FormerSite
	}
	if len(p.Sites) > 0 && p.CopyCount > 0 {
		where = fmt.Sprintf("%d copies: the owner's, and %s", p.CopyCount, where)
	}
	parts := []string{where, p.Mode, "failover " + p.Failover}
	if p.DegradeAfterMs == api.Never {
		parts = append(parts, "never degrades")
	}
	for _, t := range []struct {
		name string
		ms   int64
	}{{"degrades after", p.DegradeAfterMs}, {"lease", p.LeaseMs}, {"may lose", p.MaxLossMs}} {
		if t.ms > 0 {
			parts = append(parts, fmt.Sprintf("%s %s", t.name, milliseconds(t.ms)))
		}
	}
	return strings.Join(parts, ", ") + from
}
