package volumes

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// NewGC returns the command "scstore gc".
func NewGC(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "gc",
		Short: "return unused space to the file system, and defragment volumes",
		Long: `Return unused space to the file system. Removed and overwritten blocks stay in the host's
log for a while, and the host keeps up to 4 GiB of log files for reuse. scstore df shows
both as reclaimable. Guests can use this space without gc, but other programs on the same
file system cannot.

The command first purges this host's removed volumes and restore points, unless a history
policy protects them. After that, those removals and rollbacks can no longer be undone.

It also defragments volumes, which makes sequential reads fast again after many random
writes. Defragmenting can copy all of the host's data more than once, and temporarily uses
up to a third more space if available. The host keeps serving. To stop early, use scstore
job cancel; the work done so far is kept.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			p := show.NewProgress(e, "gc", 0)
			freed, err := c.GC(cmd.Context(), p.Set)
			p.End()
			if err != nil {
				return err
			}
			return e.Print(freed, func(w io.Writer) {
				fmt.Fprintf(w, "freed\t%s\n", show.Size(freed.FreedBytes))
				fmt.Fprintf(w, "disk\t%s free\n", show.Size(freed.DiskFreeBytes))
			})
		}),
	}
}
