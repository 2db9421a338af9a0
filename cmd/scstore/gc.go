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
		Short: "return unused space to the file system",
		Long: `Return unused space to the file system. Removed and overwritten blocks stay in the
host's log for a while, and the host keeps up to 4 GiB of log files for reuse: scstore
df shows both as reclaimable. Guests need no gc, because they get that space
anyway; other programs on the same file system may. The host keeps serving meanwhile. It
copies live blocks out of files that hold only few.`,
		Args: noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			freed, err := c.GC(cmd.Context())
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
