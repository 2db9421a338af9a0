package networks

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newNetFlows(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "flows",
		Short: "show the network traffic of VMs and of this host's ports, by site",
		Long: `Show how much traffic each port on this host has exchanged with each site since its device
was created.

A second table shows the traffic that the scheduler uses to place VMs: between each VM and
its clients at each site, and between VMs. RATE is averaged over half an hour. A VM's
counters move with it, and are reset when its host restarts.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Flows(cmd.Context())
			if err != nil {
				return err
			}
			demand, err := c.Demand(cmd.Context())
			if err != nil && !cli.IsUnknownCall(err) {
				return err
			}
			return e.Print(struct {
				Flows  []api.Flow   `json:"flows"`
				Demand []api.Demand `json:"demand"`
			}{list, demand}, func(w io.Writer) {
				fmt.Fprintln(w, "NETWORK\tPORT\tSITE\tSENT\tRECEIVED")
				for _, f := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", f.Network, f.Port, show.OrDash(f.Site),
						show.Size(int64(f.SentBytes)), show.Size(int64(f.ReceivedBytes)))
				}
				printDemand(w, demand)
			})
		}),
	}
}

func printDemand(w io.Writer, list []api.Demand) {
	if len(list) > 0 {
		fmt.Fprintln(w, "\nVM\tWITH\tRATE\tBYTES\tCONNECTIONS\tROUND TRIP")
	}
	for _, d := range list {
		with := "clients at " + d.Site
		if d.Peer != "" {
			with = "machine " + d.Peer
		}
		fmt.Fprintf(w, "%s\t%s\t%s/s\t%s\t%d\t%s\n",
			d.VM, with, show.Size(int64(d.BytesPerSecond)), show.Size(int64(d.Bytes)), d.Connections, show.Latency(d.RTTMs))
	}
}
