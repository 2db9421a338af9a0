package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newScrub(e *environ) *cobra.Command {
	req, rate := api.Scrub{}, ""
	cmd := &cobra.Command{
		Use:   "scrub [VOL] [--rate SIZE] [--last]",
		Short: "find and repair damaged blocks, and compare the copies",
		Long: `Read all that a host stores, or one volume. A block that fails its checksum is replaced
by a good one from another host. Then each copy at another host is compared with this
one by digests, and repaired in the same way. The host keeps serving meanwhile.

A host also does this by itself: see --scrub-every of scstore serve.
Exit code 20 means that something is damaged and could not be repaired.`,
		Args: cobra.MaximumNArgs(1),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
			if len(args) > 0 {
				req.Volume = args[0]
			}
			if rate != "" {
				if req.BytesPerSecond, err = e.size("--rate", rate, 1); err != nil {
					return err
				}
			}
			p := e.progress("scrub", 0)
			report, err := c.Scrub(cmd.Context(), req, p.set)
			if p.end(); err != nil {
				return err
			}
			err = e.print(report, func(w io.Writer) {
				fmt.Fprintf(w, "%s: repaired %d blocks, compared %s with other hosts\n", report.EndedAt.Local().Format(time.RFC3339), report.RepairedBlocks, humanSize(report.ComparedBytes))
				printReport(w, report)
			})
			if err == nil && report.Worst() == api.SeverityError {
				return errFindings
			}
			return err
		}),
	}
	cmd.Flags().StringVar(&rate, "rate", "", "read at most this much a second, such as 50M (default: no limit)")
	cmd.Flags().BoolVar(&req.Last, "last", false, "only show the report of the last scrub of all volumes")
	return cmd
}
