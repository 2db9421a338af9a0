package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
)

func newVMEvacuate(e *environ) *cobra.Command {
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
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if err = parsePlace(cmd, "--site", o.From); err == nil && o.To != "" {
				err = parsePlace(cmd, "--to", o.To)
			}
			if err == nil && o.Parallel < 1 {
				err = usageError(cmd, fmt.Sprintf("--parallel %d: want at least 1", o.Parallel))
			}
			if err == nil {
				o.BytesPerSecond, err = bandwidthFlag(e, rate)
			}
			if err != nil {
				return err
			}
			return e.withClient(func(c *api.Client) error { return evacuate(cmd.Context(), e, c, o) })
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

// bandwidthFlag parses a flag with bytes a second; 0 if it is empty.
func bandwidthFlag(e *environ, text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	n, err := sizeFlag(e, "--bandwidth", text, 1)
	if err == nil && n == 0 {
		err = scstore.Hint(fmt.Errorf("--bandwidth %q: %w", text, scstore.ErrInvalid), "write a rate in bytes per second, such as 10M, or omit the flag for no limit")
	}
	return n, err
}

// evacuate moves the VMs and prints the result. Errors: the first VM's reason if one
// stayed.
func evacuate(ctx context.Context, e *environ, c *api.Client, o api.Evacuate) error {
	p := newProgress(e, "evacuate "+o.From, 0)
	all, err := c.Evacuate(ctx, o, p.set)
	p.end()
	if err == nil {
		err = e.print(all, func(w io.Writer) { printEvacuation(w, all.VMs) })
	}
	if err != nil {
		return err
	}
	missing := int64(0)
	for _, l := range all.VMs {
		if l.Migration != nil {
			missing += l.Migration.MissingBytes
			warnAffinity(e, l.Migration.Warnings)
			warnInterrupted(e, l.Migration.Interrupted, l.Migration.DryRun)
			if l.Migration.Unconfirmed {
				warnUnconfirmed(e, l.Migration.From, l.Migration.To)
			}
		}
	}
	if missing > 0 {
		e.message("the new hosts still fetch %s: leave %s running until scstore volume info says that it can be switched off", humanSize(missing), o.From)
	}
	return all.Err()
}

func printEvacuation(w io.Writer, list []api.EvacuatedVM) {
	fmt.Fprintln(w, "VM\tFROM\tTO\tPAUSE\tMISSING\tRESULT")
	for _, l := range list {
		switch m := l.Migration; {
		case m == nil:
			fmt.Fprintf(w, "%s\t%s\t-\t-\t-\tstays: %s\n", l.VM, l.From, oneLine(l.Error.Message))
		case m.DryRun:
			fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\twould move\n", l.VM, l.From, m.To)
		default:
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\tmoved\n", l.VM, l.From, m.To, pauseText(m.PauseMs), missingText(m))
		}
	}
}
