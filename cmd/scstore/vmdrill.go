package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

// errDrillFailed makes the exit code say what the verdicts say.
var errDrillFailed = errors.New("the drill has failed")

func newVMDrill(e *environ) *cobra.Command {
	var req api.Drill
	within := 5 * time.Minute
	cmd := &cobra.Command{
		Use:   "drill VM... [--to SITE | --from TARGET] [--at TIME]",
		Short: "test whether virtual machines would boot at another site, or from a backup",
		Long: `Boot clones of virtual machines at the host that would take them over, from that host's data alone. They
have their usual addresses on isolated copies of their networks, where they reach only each other. The
VMs themselves run on, and their copies keep following.

With --from, the clones boot from their backups alone, at the host that gets the command. --at then
chooses among the backups, and the VMs need not exist in this cluster.

A clone passes when its agent (qemu-guest-agent) answers, or with --port when it accepts a connection.
Then everything is removed. A failed drill is a problem in scstore status until another one passes.
scstore history set --drill-every repeats drills on a schedule.`,
		Example: `  scstore vm drill web1
  scstore vm drill web1 --from nas
  scstore vm drill prod/db prod/app --to eu --port 22 --at '1h ago'`,
		Args: someArgs("VM"),
	}
	at := atFlag(cmd)
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		if req.At, err = at(); err != nil {
			return err
		} else if within < time.Second {
			return usageError(cmd, "--within must be at least 1s")
		}
		req.With, req.WithinMs = args[1:], within.Milliseconds()
		out, err := c.Drill(cmd.Context(), args[0], req)
		if err != nil {
			return err
		}
		warnAll(e, out.Warnings)
		if err := e.print(out, func(w io.Writer) {
			for _, v := range out.Verdicts {
				fmt.Fprintf(w, "%s\t%s\n", v.VM, drillText(v))
			}
		}); err != nil || out.Passed {
			return err
		}
		return errDrillFailed
	})
	cmd.Flags().StringVar(&req.To, "to", "", "the SITE or SITE/HOST of the drill; without it, the one that would take the first VM over")
	cmd.Flags().StringVar(&req.From, "from", "", "boot from the backups at this target")
	cmd.Flags().Uint16Var(&req.Port, "port", 0, "wait for this TCP port of each guest, instead of its agent")
	durationFlag(cmd.Flags(), &within, "within", "how long a guest may take to answer")
	return cmd
}

func drillText(v api.DrillVerdict) string {
	if !v.Passed {
		return strings.TrimSuffix("failed at "+v.Host, " at ") + ": " + v.Failure
	}
	data := "of an unknown age"
	if point, err := time.Parse(time.RFC3339, v.Point); err == nil {
		data = "of " + point.Local().Format(momentLayout)
	} else if v.DataAgeMs != nil {
		data = fmt.Sprintf("that were %.1f s behind", float64(*v.DataAgeMs)/1000)
	}
	return fmt.Sprintf("passed at %s: it answered after %.1f s, with data %s", v.Host, float64(v.BootMs)/1000, data)
}
