package monitor

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewScrub returns the command "scstore scrub".
func NewScrub(e *cli.Env) *cobra.Command {
	req, rate := api.Scrub{}, ""
	cmd := &cobra.Command{
		Use:   "scrub [VOL] [--rate SIZE] [--last]",
		Short: "find and repair damaged blocks, and compare the copies",
		Long: `Verify all data on a host, or one volume. A block that fails its checksum is replaced with a
good one from another host. The copies on other hosts are then compared with this host's by
digest, and repaired in the same way. The host keeps serving during the scrub.

Hosts also scrub automatically; see --scrub-every in scstore serve --help. Exit code 20
means that some damage could not be repaired.`,
		Args: cobra.MaximumNArgs(1),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
			if len(args) > 0 {
				req.Volume = args[0]
			}
			if rate != "" {
				req.BytesPerSecond, err = flags.Size(e, "--rate", rate, 1)
				if err != nil {
					return err
				}
			}
			p := show.NewProgress(e, "scrub", 0)
			report, err := c.Scrub(cmd.Context(), req, p.Set)
			p.End()
			if err != nil {
				return err
			}
			err = e.Print(report, func(w io.Writer) {
				fmt.Fprintf(w, "%s: repaired %s, compared %s with other hosts\n",
					report.EndedAt.Local().Format(time.RFC3339), plural.Count(report.RepairedBlocks, "block"),
					show.Size(report.ComparedBytes))
				printReport(w, report)
			})
			if err == nil && report.Worst() == api.SeverityError {
				return cli.ErrFindings
			}
			return err
		}),
	}
	cmd.Flags().StringVar(&rate, "rate", "", "maximum read rate in bytes per second, such as 50M (default: no limit)")
	cmd.Flags().BoolVar(&req.Last, "last", false, "show the report of the last full scrub instead of starting one")
	return cmd
}
