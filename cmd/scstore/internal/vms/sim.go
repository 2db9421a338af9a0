package vms

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/base/userinput"
	"scstore/sim/days"
)

// maxScenarioBytes limits the file of a scenario.
const maxScenarioBytes = 1 << 20

// NewSim returns the command "scstore sim".
func NewSim(e *cli.Env) *cobra.Command {
	example := false
	cmd := &cobra.Command{
		Use:   "sim FILE",
		Short: "simulate the scheduler on a scenario of sites and clients",
		Long: `Simulate days of client traffic in a few seconds, and compare the scheduler with four other
strategies: leaving the VMs where they are, the best fixed site, moving each VM greedily
every five minutes, and the optimum with perfect foresight. No host is needed.

  scstore sim --example > mine.txt
  scstore sim mine.txt

The file has lines of these forms, and comments after #. Times count from midnight UTC.

` + days.Syntax + `

ROUND TRIP is the mean latency of all requests, including their calls to other VMs. A move
sends 1.25 times the VM's memory over its host's link. During the move, the VM stays on its
old host, and its clients wait 300 ms longer. RESTARTS counts the moves that could not
finish live within a termination notice. DOWN is the total downtime of all VMs: 0.1 s per
live move, a minute per restart, and any time without a host.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if example {
				return cli.NoArgs(cmd, args)
			}
			return cli.ExactArgs("FILE")(cmd, args)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			if example {
				_, err := io.WriteString(e.Stdout, days.Example)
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
			return e.Print(struct {
				Results []days.Result `json:"results"`
			}{results}, func(w io.Writer) {
				fmt.Fprintln(w, "POLICY\tROUND TRIP\tMOVES A DAY\tPRICE A DAY\tRESTARTS\tDOWN")
				for _, r := range results {
					fmt.Fprintf(w, "%s\t%.1f ms\t%.1f\t%.2f\t%.3g\t%.1f min\n",
						r.Policy, r.MeanMs, r.MovesPerDay, r.PricePerDay, r.Restarts, r.DownMinutes)
				}
			})
		},
	}
	cmd.Flags().BoolVar(&example, "example", false, "print an example scenario")
	return cmd
}
