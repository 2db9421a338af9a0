package volumes

import (
	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newFlatten(e *cli.Env) *cobra.Command {
	var o api.FlattenOptions
	cmd := &cobra.Command{
		Use:   "flatten VOL",
		Short: "make a clone independent of its base",
		Long: `Make a clone independent of its base, so that the base image or snapshot can be removed. The
clone gets its own copy of the shared blocks; --dry-run shows their size. Guests keep
running. The clone's snapshots, and their clones, keep their content and also stop depending
on the base.

The command returns when the volume's owner has finished. Hosts with copies catch up in the
background, and keep the base's data until then. If the command is interrupted, run it again
to resume.`,
		Args: cli.ExactArgs("VOL"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p := show.NewProgress(e, "flatten "+args[0], 0)
			r, err := c.Flatten(cmd.Context(), args[0], o, p.Set)
			p.End()
			switch {
			case err != nil:
				return err
			case !r.HadBase && r.CopiedBytes == 0:
				e.Message("volume %q has no base", r.Volume)
			case r.DryRun:
				e.Message("would flatten %q: %s to copy", r.Volume, show.Size(r.CopiedBytes))
			default:
				e.Message("flattened %q: %s copied", r.Volume, show.Size(r.CopiedBytes))
			}
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report how much would be copied, and change nothing")
	return cmd
}
