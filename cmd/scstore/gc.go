package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newGC(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "gc",
		Short: "return unused space to the file system, and put volumes in order",
		Long: `Return unused space to the file system. Removed and overwritten blocks stay in the
host's log for a while, and the host keeps up to 4 GiB of log files for reuse: scstore
df shows both as reclaimable. Guests need no gc, because they get that space
anyway; other programs on the same file system may.

First it purges the removed volumes and the restore points of this host that no history
policy promises, so those removals and rollbacks cannot be undone any more.

It also rewrites the parts of volumes that random writes have scattered, which makes
sequential reads from the disk fast again. That can copy all data of the host more than
once, and takes up to a third more space meanwhile, if the file system has it. The host
keeps serving. To end it early, cancel its job: what is done so far stays done.`,
		Args: noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			p := e.progress("gc", 0)
			freed, err := c.GC(cmd.Context(), p.set)
			p.end()
			if err != nil {
				return err
			}
			return e.print(freed, func(w io.Writer) {
				fmt.Fprintf(w, "freed\t%s\n", humanSize(freed.FreedBytes))
				fmt.Fprintf(w, "disk\t%s free\n", humanSize(freed.DiskFreeBytes))
			})
		}),
	}
}
