package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/internal/base/userinput"
	"scstore/sim/days"
)

// maxScenarioBytes limits the file of a scenario.
const maxScenarioBytes = 1 << 20

func newSim(e *environ) *cobra.Command {
	example := false
	cmd := &cobra.Command{
		Use:   "sim FILE",
		Short: "try the scheduler on sites and clients that you describe",
		Long: `Run the scheduler through days of demand, in seconds, and compare it with: leaving the
VMs where they are, the best fixed site, moving each VM greedily every five minutes,
and the best that is possible for who knows the future. No host is needed.

  scstore sim --example > mine.txt
  scstore sim mine.txt

The file has lines of these forms, and comments after #. Times count from midnight UTC.

` + days.Syntax + `

ROUND TRIP is the mean of all requests, with their questions to other VMs. A move sends
the memory 1.25 times over its host's link. Until then the VM stays, and its clients wait
300 ms longer. RESTARTS are moves that did not fit into a notice. DOWN is the sum for all VMs
and days: 0.1 s for a live move, a minute for a restart, and the time without a host.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if example {
				return noArgs(cmd, args)
			}
			return exactArgs("FILE")(cmd, args)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			if example {
				_, err := io.WriteString(e.stdout, days.Example)
				return err
			}
			text, err := userinput.TextFile(args[0], maxScenarioBytes)
			if err != nil {
				return err
			}
			s, err := days.Parse(text)
			if err != nil {
				return fmt.Errorf("scenario %q: %w", args[0], err)
			}
			results := s.Run()
			return e.print(struct {
				Results []days.Result `json:"results"`
			}{results}, func(w io.Writer) {
				fmt.Fprintln(w, "POLICY\tROUND TRIP\tMOVES A DAY\tPRICE A DAY\tRESTARTS\tDOWN")
				for _, r := range results {
					fmt.Fprintf(w, "%s\t%.1f ms\t%.1f\t%.2f\t%.3g\t%.1f min\n", r.Policy, r.MeanMs, r.MovesPerDay, r.PricePerDay, r.Restarts, r.DownMinutes)
				}
			})
		},
	}
	cmd.Flags().BoolVar(&example, "example", false, "print a scenario to begin with")
	return cmd
}
