package vms

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newVMEvacuate(e *cli.Env) *cobra.Command {
	o := api.Evacuate{}
	rate := ""
	cmd := &cobra.Command{
		Use:   "evacuate --site SITE[/HOST] [--to SITE[/HOST]] [--dry-run]",
		Short: "move all virtual machines away from a site or a host",
		Long: `Move all virtual machines off a site, or off one of its hosts, a few at a time. Running VMs
migrate live, as with scstore vm migrate.

Each VM goes to a host that its rules allow and that has capacity, preferably one with a
copy of its disks. An affinity rule is broken only if no host satisfies it. If a host cannot
run the VM, the next host is tried. --to limits the choice to a site or a host.

The result lists where each VM went, or why it stayed. The command fails if any VM stayed;
run it again to retry those VMs. The new hosts fetch missing disk blocks afterwards, so keep
the old site running until they have finished. scstore host drain also waits for these
blocks.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			err = flags.CheckPlace(cmd, "--site", o.From)
			if err == nil && o.To != "" {
				err = flags.CheckPlace(cmd, "--to", o.To)
			}
			if err == nil && o.Parallel < 1 {
				err = cli.UsageError(cmd, fmt.Sprintf("--parallel %d: want at least 1", o.Parallel))
			}
			if err == nil {
				o.BytesPerSecond, err = flags.Bandwidth(e, rate)
			}
			if err != nil {
				return err
			}
			return e.WithClient(func(c *api.Client) error { return evacuate(cmd.Context(), e, c, o) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.From, "site", "", "the site to evacuate, or a single host as SITE/HOST")
	f.StringVar(&o.To, "to", "", "the destination site, or a single host as SITE/HOST (default: any other)")
	f.IntVar(&o.Parallel, "parallel", 2, "how many VMs move at the same time")
	f.StringVar(&rate, "bandwidth", "", "total bandwidth limit for the VMs' memory in bytes per second, such as 10M")
	f.BoolVar(&o.DryRun, "dry-run", false, "check the destination hosts, and move nothing")
	return cmd
}

// evacuate moves the VMs and prints the result. Errors: the first VM's reason if one
// stayed.
func evacuate(ctx context.Context, e *cli.Env, c *api.Client, o api.Evacuate) error {
	p := show.NewProgress(e, "evacuate "+o.From, 0)
	all, err := c.Evacuate(ctx, o, p.Set)
	p.End()
	if err == nil {
		err = e.Print(all, func(w io.Writer) { printEvacuation(w, all.VMs) })
	}
	if err != nil {
		return err
	}
	missing := int64(0)
	for _, l := range all.VMs {
		if l.Migration != nil {
			missing += l.Migration.MissingBytes
			show.WarnAffinity(e, l.Migration.Warnings)
			show.WarnInterrupted(e, l.Migration.Interrupted, l.Migration.DryRun)
			if l.Migration.Unconfirmed {
				show.WarnUnconfirmed(e, l.Migration.From, l.Migration.To)
			}
		}
	}
	if missing > 0 {
		e.Message("the new hosts still fetch %s: leave %s running until scstore volume info says that it can be switched off",
			show.Size(missing), o.From)
	}
	return all.Err()
}

func printEvacuation(w io.Writer, list []api.EvacuatedVM) {
	fmt.Fprintln(w, "VM\tFROM\tTO\tPAUSE\tMISSING\tRESULT")
	for _, l := range list {
		switch m := l.Migration; {
		case m == nil:
			fmt.Fprintf(w, "%s\t%s\t-\t-\t-\tstays: %s\n", l.VM, l.From, cli.OneLine(l.Error.Message))
		case m.DryRun:
			fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\twould move\n", l.VM, l.From, m.To)
		default:
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\tmoved\n", l.VM, l.From, m.To, show.Pause(m.PauseMs), missingText(m))
		}
	}
}
