package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newPlacement(e *environ) *cobra.Command {
	return group("placement", "which sites hold copies of a volume", newPlacementSet(e), newPlacementGet(e))
}

func newPlacementSet(e *environ) *cobra.Command {
	p := api.Placement{}
	cmd := &cobra.Command{
		Use:   "set VOL --replicas SITE,... [--mode async|lazy] [--failover manual]",
		Short: "choose the sites that have copies of a volume",
		Long: `Choose the sites that have copies of a volume, besides the owner's. The command returns
when the sites have agreed; the copies follow. scstore placement get shows their progress.

  async  the copy follows the owner, a second or so behind it
  lazy   the copy knows which blocks are newest and fetches them on read; it depends on a
         site with the data, and cannot replace that site if it is lost

--failover manual: there is no automatic failover; a person runs scstore volume promote.
To end the copies at other sites, name only the owner's site.`,
		Args: exactArgs("VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(p.Sites) == 0 {
				return usageError(cmd, "--replicas SITE,... is needed")
			}
			for i, site := range p.Sites {
				p.Sites[i] = strings.TrimSpace(site)
			}
			return e.withClient(func(c *api.Client) error {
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
	cmd.Flags().StringSliceVar(&p.Sites, "replicas", nil, "the sites that have copies, separated by commas")
	cmd.Flags().StringVar(&p.Mode, "mode", "async", "how copies follow: async, lazy")
	cmd.Flags().StringVar(&p.Failover, "failover", "manual", "who takes over when the owner is gone: manual")
	return cmd
}

func newPlacementGet(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "get VOL",
		Short: "show the copies of a volume and their state",
		Args:  exactArgs("VOL"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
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
	if len(p.Sites) == 0 {
		return "no copies except the owner's"
	}
	return fmt.Sprintf("copies at %s, %s, failover %s", strings.Join(p.Sites, ", "), p.Mode, p.Failover)
}
