package vms

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// errDrillFailed makes the exit code say what the verdicts say.
var errDrillFailed = errors.New("the drill has failed")

func newVMDrill(e *cli.Env) *cobra.Command {
	var req api.Drill
	within := 5 * time.Minute
	cmd := &cobra.Command{
		Use:   "drill VM... [--to SITE | --from TARGET] [--at TIME]",
		Short: "test whether virtual machines would boot at another site, or from a backup",
		Long: `Rehearse a failover. The command boots clones of the virtual machines on the host that would
take them over, using only that host's data. The clones keep their usual addresses, but run
on isolated networks where they reach only each other. The original VMs and their
replication keep running.

With --from, the clones boot from backups, on the host that receives the command. --at then
selects the backup, and the VMs do not have to exist in this cluster.

A clone passes when its qemu-guest-agent responds or, with --port, when it accepts a
connection. The clones and their networks are then removed. scstore status reports a failed
drill until a later one passes. To run drills on a schedule, use scstore history set
--drill-every.`,
		Example: `  scstore vm drill web1
  scstore vm drill web1 --from nas
  scstore vm drill prod/db prod/app --to eu --port 22 --at '1h ago'`,
		Args: cli.SomeArgs("VM"),
	}
	at := flags.At(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		req.At, err = at()
		if err != nil {
			return err
		} else if within < time.Second {
			return cli.UsageError(cmd, "--within must be at least 1s")
		}
		req.With, req.WithinMs = args[1:], within.Milliseconds()
		out, err := c.Drill(cmd.Context(), args[0], req)
		if err != nil {
			return err
		}
		show.Warnings(e, out.Warnings)
		for _, lost := range out.IfLost {
			if host, site := lost.Host, lost.Site; host.Text != site.Text {
				e.Message("%s, if host %s is lost: %s", host.Name, host.Lost, host.Text)
				e.Message("%s, if site %s is lost: %s", site.Name, site.Lost, site.Text)
			}
		}
		if err := e.Print(out, func(w io.Writer) {
			for _, v := range out.Verdicts {
				fmt.Fprintf(w, "%s\t%s\n", v.VM, show.Drill(v))
			}
		}); err != nil || out.Passed {
			return err
		}
		return errDrillFailed
	})
	cmd.Flags().StringVar(&req.To, "to", "", "SITE or SITE/HOST on which to run the drill (default: the failover host of the first VM)")
	cmd.Flags().StringVar(&req.From, "from", "", "boot from the backups at this target")
	cmd.Flags().Uint16Var(&req.Port, "port", 0, "wait for this TCP port of each guest, instead of its agent")
	flags.DurationVar(cmd.Flags(), &within, "within", "how long a guest may take to answer")
	return cmd
}
