package vms

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

const (
	// decisionLimit is how long an interrupted command waits until it is decided where the VM is.
	decisionLimit  = 10 * time.Second
	decisionPeriod = 100 * time.Millisecond
)

func newVMMigrate(e *cli.Env) *cobra.Command {
	req, rate, back := api.Migrate{}, "", false
	cmd := &cobra.Command{
		Use:   "migrate VM (--to SITE[/HOST] | --back) [--dry-run]",
		Short: "move a virtual machine with its disks to another host",
		Long: `Live-migrate a virtual machine and its disks to another host. The memory is copied while the
guest runs. The guest then pauses for a few round trips, while the remaining memory is sent
and the VM and all its disks change owner in one atomic step. If anything fails before that
step, the guest keeps running on the old host. The size of the disks does not matter,
because the new host fetches missing blocks on demand.

--dry-run checks the destination, measures the bandwidth for about a second, and estimates
how long the migration and the pause would take. It moves nothing.

--back returns the VM to its previous host. That host still has an up-to-date copy of the
disks, unless they are placed at other sites.

--cold shuts the guest down and boots it on the new host, which uses less bandwidth. Add
--force to power the guest off instead of shutting it down.

A guest that changes its memory faster than the network can copy it will see a long pause.
With --post-copy, the guest resumes on the new host immediately, and most of its memory
follows. This is risky, because neither host has the whole memory until the transfer ends.
If the network or either host fails in that time, the guest crashes as in a power cut, and
you must boot it with scstore vm start.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if !back {
				err = flags.CheckTo(cmd, req.To)
			} else if req.To != "" {
				err = cli.UsageError(cmd, "use either --to or --back")
			}
			if err == nil {
				req.BytesPerSecond, err = flags.Bandwidth(e, rate)
			}
			if err != nil {
				return err
			}
			switch {
			case req.Force && !req.Cold:
				return cli.UsageError(cmd, "--force needs --cold")
			case req.PostCopy && req.Cold:
				return cli.UsageError(cmd, "--cold sends no memory: leave out --post-copy")
			}
			return e.WithClient(func(c *api.Client) error {
				if back {
					req.To, err = cameFrom(cmd.Context(), c, args[0])
					if err != nil {
						return err
					}
				}
				return migrate(cmd.Context(), e, c, args[0], req)
			})
		},
	}
	cmd.Flags().StringVar(&req.To, "to", "", "the destination site, or a specific host as SITE/HOST")
	cmd.Flags().BoolVar(&back, "back", false, "move the VM back to its previous host")
	cmd.Flags().BoolVar(&req.Cold, "cold", false, "shut the guest down, and boot it at the other host")
	cmd.Flags().BoolVar(&req.Force, "force", false, "with --cold: power the guest off instead of shutting it down")
	cmd.Flags().BoolVar(&req.PostCopy, "post-copy", false,
		"resume the guest before all its memory has arrived; a network failure in that time crashes the guest")
	cmd.Flags().StringVar(&rate, "bandwidth", "", "bandwidth limit for the VM's memory in bytes per second, such as 10M")
	cmd.Flags().BoolVar(&req.IgnoreAffinity, "ignore-affinity", false,
		"allow a destination that breaks an anti-affinity rule (vm set --apart)")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "check the destination and estimate the duration, but move nothing")
	return cmd
}

// cameFrom returns the host from which a VM has moved last. Errors: ErrNotFound.
func cameFrom(ctx context.Context, c *api.Client, name string) (string, error) {
	h, err := c.VMHistory(ctx, name)
	if err != nil {
		return "", err
	}
	for _, m := range slices.Backward(h.Migrations) {
		if m.Error == "" {
			return m.From, nil
		}
	}
	return "", scstore.Hint(fmt.Errorf("virtual machine %q: no host remembers its last move: %w", name, scstore.ErrNotFound),
		"name the site with --to")
}

func migrate(ctx context.Context, e *cli.Env, c *api.Client, name string, req api.Migrate) error {
	p := show.NewProgress(e, "migrate "+name, 0)
	r, err := moveVM(ctx, c, name, req, p.Set)
	p.End()
	if err != nil {
		return err
	}
	if r.From == "" {
		e.Message("virtual machine %q had moved already, and is at %s now", name, r.To)
		return e.Print(r, nil)
	}
	show.WarnInterrupted(e, r.Interrupted, r.DryRun)
	show.WarnAffinity(e, r.Warnings)
	if r.DryRun {
		e.Message("virtual machine %q: %s would run it; nothing was changed", r.VM, r.To)
	} else {
		e.Message("virtual machine %q is at %s now", r.VM, r.To)
	}
	if r.Unconfirmed {
		show.WarnUnconfirmed(e, r.From, r.To)
	}
	return e.Print(r, func(w io.Writer) {
		line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
		line("from", "%s", r.From)
		line("to", "%s, round trip %s", r.To, show.Pause(r.RTTMs))
		line("disks", "%d with %s of data", r.Disks, show.Size(r.DiskBytes))
		if r.BytesPerSecond > 0 {
			line("memory", "up to %s at %s/s", show.Size(r.MemoryBytes), show.Size(r.BytesPerSecond))
			line("expected", "%s, with a pause of %s", show.Milliseconds(int64(r.TotalMs)), show.Pause(r.PauseMs))
		}
		if r.DryRun {
			return
		}
		for _, step := range r.Steps {
			line(step.Name, "%s", stepText(step))
		}
		if r.PauseMs > 0 {
			line("pause", "%s at most", show.Pause(r.PauseMs))
		}
		line("missing", "%s, fetched when it is read", missingText(&r))
	})
}

// missingText says how much of a VM's disks its new host still has to fetch.
func missingText(m *api.Migration) string {
	if m.Unconfirmed {
		return "unknown"
	}
	return show.Size(m.MissingBytes)
}

// moveVM moves a VM. A move that is interrupted may have happened all the same: then the result
// has only the VM and its new host.
func moveVM(ctx context.Context, c *api.Client, name string, req api.Migrate, progress func(done, total int64)) (api.Migration, error) {
	m, err := c.MigrateVM(ctx, name, req, progress)
	if err == nil || ctx.Err() == nil {
		return m, err
	}
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), decisionLimit)
	defer cancel()
	again := time.NewTicker(decisionPeriod)
	defer again.Stop()
	for {
		vm, asked := c.VM(after, name)
		switch {
		case asked != nil:
			return m, scstore.Hint(err, "see where the VM is now: scstore vm info %s", shell.Operand(name))
		case vm.State != api.VMMoving && strings.HasPrefix(vm.Host+"/", req.To+"/"):
			return api.Migration{VM: name, To: vm.Host}, nil
		case vm.State != api.VMMoving:
			return m, err
		}
		select {
		case <-again.C:
		case <-after.Done():
		}
	}
}

// stepText describes a step of a move.
func stepText(step api.MigrationStep) string {
	if step.Bytes == 0 {
		return show.Pause(step.Ms)
	}
	return fmt.Sprintf("%s, %s sent", show.Pause(step.Ms), show.Size(step.Bytes))
}

// printVMHistory prints the latest moves of a VM.
func printVMHistory(ctx context.Context, e *cli.Env, c *api.Client, name string) error {
	h, err := c.VMHistory(ctx, name)
	if err != nil {
		return err
	}
	for _, host := range h.Silent {
		e.Message("host %s does not answer: moves from it are missing", host)
	}
	return e.Print(h, func(w io.Writer) {
		for _, m := range h.Migrations {
			fmt.Fprintf(w, "%s\tfrom %s to %s in %s\n", m.BegunAt.Local().Format(time.RFC3339), m.From, m.To, show.Pause(m.TotalMs))
			for _, step := range m.Steps {
				fmt.Fprintf(w, "  %s\t%s\n", step.Name, stepText(step))
			}
			switch {
			case m.Error != "":
				fmt.Fprintf(w, "  failed\t%s\n", cli.OneLine(m.Error))
			case m.PauseMs > 0:
				fmt.Fprintf(w, "  pause\t%s at most\n", show.Pause(m.PauseMs))
			}
		}
		if h.Takeover != nil {
			printTakeover(w, h.Takeover)
		}
	})
}

// printTakeover prints the timeline of a VM's takeover.
func printTakeover(w io.Writer, t *api.Takeover) {
	fmt.Fprintf(w, "%s\ttaken over from %s by %s; %s\n", t.TakenAt.Local().Format(time.RFC3339), t.From, t.To, t.Loss())
	for _, step := range []struct {
		name string
		at   *time.Time
	}{
		{"last answer", &t.LastAnswerAt}, {"lease over", &t.LeaseOverAt},
		{"disks taken", &t.TakenAt}, {"booted", t.BootedAt}, {"answers again", t.AnswersAt},
	} {
		if step.at != nil {
			fmt.Fprintf(w, "  %s\t%s, after %s\n", step.name, step.at.Local().Format(time.TimeOnly),
				show.Milliseconds(step.at.Sub(t.LastAnswerAt).Milliseconds()))
		}
	}
}
