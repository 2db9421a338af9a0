package main

import (
	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newFlatten(e *environ) *cobra.Command {
	var o api.FlattenOptions
	cmd := &cobra.Command{
		Use:   "flatten VOL",
		Short: "free a clone from its base",
		Long: `Free a clone from its base, so that the image or snapshot can be removed. The clone gets
its own copy of the blocks that it has shared: --dry-run says how much that is. Guests
continue meanwhile. The clone's snapshots, and clones of them, keep their content and
are freed too.

The command ends when the host that writes the volume is done. Hosts with copies follow
by themselves, and keep their data of the base until then. If the command is interrupted,
repeat it: it continues where it stopped.`,
		Args: exactArgs("VOL"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p := e.progress("flatten "+args[0], 0)
			r, err := c.Flatten(cmd.Context(), args[0], o, p.set)
			p.end()
			switch {
			case err != nil:
				return err
			case !r.HadBase && r.CopiedBytes == 0:
				e.message("volume %q has no base", r.Volume)
			case r.DryRun:
				e.message("would flatten %q: %s to copy", r.Volume, humanSize(r.CopiedBytes))
			default:
				e.message("flattened %q: %s copied", r.Volume, humanSize(r.CopiedBytes))
			}
			return e.print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report how much would be copied, and change nothing")
	return cmd
}
