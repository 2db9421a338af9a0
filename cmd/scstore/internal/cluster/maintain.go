package cluster

import (
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/internal/api"
)

func newHostMaintain(e *cli.Env) *cobra.Command {
	var duration time.Duration
	end := false
	cmd := &cobra.Command{
		Use:   "maintain HOST (--for DURATION | --end)",
		Short: "suspend automatic failover while a host is down for maintenance",
		Long: `Suspend automatic failover for a host, for up to 24 hours. Its volumes and VMs wait for the
host to return even if their leases expire, and its copies are not rebuilt on other hosts.
Use this before a reboot or an upgrade that may take longer than a lease. Automatic failover
resumes when the time is up.

Run the command before you stop the host. To keep its VMs running instead, use scstore host
drain. scstore volume promote still works during maintenance.`,
		Args: cli.ExactArgs("HOST"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if end == (duration >= time.Millisecond) {
				return cli.UsageError(cmd, "either --for DURATION or --end is needed")
			}
			return e.WithClient(func(c *api.Client) error {
				m, err := c.Maintain(cmd.Context(), args[0], api.Maintain{ForMs: duration.Milliseconds()})
				switch {
				case err != nil:
					return err
				case m.Until == nil:
					e.Message("other hosts take over from %s again", m.Host)
				default:
					e.Message("no host takes over from %s until %s", m.Host, m.Until.Local().Format(time.RFC3339))
				}
				return e.Print(m, nil)
			})
		},
	}
	flags.DurationVar(cmd.Flags(), &duration, "for", "duration of the maintenance, starting now")
	cmd.Flags().BoolVar(&end, "end", false, "end the maintenance now")
	return cmd
}
