package vms

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// onSnapshot returns the function of a command whose first argument is VM@SNAP.
func onSnapshot(e *cli.Env, f func(cmd *cobra.Command, c *api.Client, name, snapshot string) error) func(*cobra.Command, []string) error {
	return e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		name, snapshot, _ := strings.Cut(args[0], "@")
		if name == "" || snapshot == "" {
			return cli.UsageError(cmd, fmt.Sprintf("%q: want VM@SNAP, such as web1@before-update", args[0]))
		}
		return f(cmd, c, name, snapshot)
	})
}

func newVMSnapshot(e *cli.Env) *cobra.Command {
	quiesce := false
	cmd := &cobra.Command{
		Use:   "snapshot VM@SNAP [--quiesce]",
		Short: "create a snapshot of all disks of a virtual machine",
		Long: `Snapshot all disks of a virtual machine at the same instant. A running guest pauses for
about one round trip to the other sites. Its memory is not saved.

The snapshot is crash-consistent. With --quiesce, qemu-guest-agent first flushes and freezes
the guest's file systems, so that they need no recovery.`,
		Args: cli.ExactArgs("VM@SNAP"),
		RunE: onSnapshot(e, func(cmd *cobra.Command, c *api.Client, name, snapshot string) error {
			s, err := c.SnapshotVM(cmd.Context(), name, api.SnapshotVM{Snapshot: snapshot, Quiesce: quiesce})
			if err != nil {
				return err
			}
			e.Message("snapshot %q of %s; the guest waited %.0f ms", s.VM+"@"+s.Snapshot, strings.Join(s.Volumes, ", "), s.PauseMs)
			return e.Print(s, nil)
		}),
	}
	cmd.Flags().BoolVar(&quiesce, "quiesce", false, "let the guest's agent freeze its file systems first")
	return cmd
}

func newVMRollback(e *cli.Env) *cobra.Command {
	var dryRun, restart, keepNewer bool
	cmd := &cobra.Command{
		Use:   "rollback (VM@SNAP | VM --at TIME)",
		Short: "roll back all disks of a virtual machine to a snapshot or a point in time",
		Long: `Roll back all disks of a stopped virtual machine to a snapshot. --dry-run shows how much has
been written since the snapshot. The current content is saved as a restore point first, so
you can undo the rollback. Later snapshots are kept. --restart powers off a running VM, and
starts it again afterwards.

The firmware, disk bus and network card model are rolled back too. CPUs, memory, networks,
and disks that were attached or detached after the snapshot stay as they are. The rollback
is refused if the snapshot was removed from a disk that is still attached.`,
		Args: cli.ExactArgs("VM@SNAP"),
		RunE: onSnapshot(e, func(cmd *cobra.Command, c *api.Client, name, snapshot string) error {
			r, err := c.RollbackVM(cmd.Context(), name,
				api.RollbackVM{Snapshot: snapshot, DryRun: dryRun, Restart: restart, KeepNewer: keepNewer})
			if err != nil {
				return err
			}
			for _, d := range r.Disks {
				show.RolledBack(e, d)
			}
			if len(r.Kept) > 0 {
				e.Message("without that snapshot, and unchanged: %s", strings.Join(r.Kept, ", "))
			}
			if len(r.Detached) > 0 {
				e.Message("detached since, and unchanged: %s", strings.Join(r.Detached, ", "))
			}
			if r.Restarted && r.DryRun {
				e.Message("would cut the power of %q, return its disks, and start it again", r.VM)
			} else if r.Restarted {
				e.Message("started %q again", r.VM)
			}
			show.Undo(e, api.SubjectVM, r.VM, r.Undo, r.DryRun, r.Restarted)
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "report what would be replaced, and change nothing")
	cmd.Flags().BoolVar(&keepNewer, "keep-newer", false,
		"allow a VM without a history policy to roll back past newer snapshots, which are kept")
	cmd.Flags().BoolVar(&restart, "restart", false, "power off a running VM, and start it again after the rollback")
	return cmd
}

func newVMClone(e *cli.Env) *cobra.Command {
	var req api.CreateVM
	memory := ""
	cmd := &cobra.Command{
		Use:   "clone (VM@SNAP | VM --at TIME) NEW",
		Short: "clone a virtual machine from a snapshot or a point in time",
		Long: `Create a virtual machine whose disks are copy-on-write clones of another VM's disks. The
disks and hardware come from the snapshot. CPUs, memory, networks, firewall rules, --sites
and other settings come from the source VM as it is now. The clone gets its own addresses. A
guest with cloud-init takes the new name, and generates new SSH host keys. The command is
refused if the snapshot was removed from one of the disks.`,
		Args: cli.ExactArgs("VM@SNAP", "NEW"),
		RunE: onSnapshot(e, func(cmd *cobra.Command, c *api.Client, name, snapshot string) (err error) {
			req.Name, req.From, req.Snapshot = cmd.Flags().Arg(1), name, snapshot
			if memory != "" {
				req.MemoryBytes, err = flags.Size(e, "--memory", memory, 1<<20)
				if err != nil {
					return err
				}
			}
			return createAndPrint(cmd.Context(), e, c, req)
		}),
	}
	cmd.Flags().IntVar(&req.CPUs, "cpus", 0, "number of processors (default: same as the source VM)")
	cmd.Flags().StringVar(&memory, "memory", "", "amount of memory (default: same as the source VM)")
	cmd.Flags().StringArrayVar(&req.Networks, "net", nil, "network to use instead of the source VM's networks; may be repeated")
	return cmd
}

// snapshotsOf names the snapshots of a VM, and the disks that they have lost.
func snapshotsOf(vm api.VM) (list []string) {
	for _, name := range vm.Snapshots {
		if lost, incomplete := vm.IncompleteSnapshots[name]; incomplete {
			name += " (incomplete: it lacks " + cmp.Or(strings.Join(lost, " and "), "a disk") + ")"
		}
		list = append(list, name)
	}
	return list
}

// removeVMSnapshot removes a snapshot from the disks of a VM, after each of them was checked.
func removeVMSnapshot(ctx context.Context, e *cli.Env, c *api.Client, name, snapshot string, o api.RemoveOptions) error {
	vm, err := c.VM(ctx, name)
	if err != nil {
		return err
	}
	out := api.VMRemoval{VM: vm, DryRun: o.DryRun, Kept: []string{}}
	disks := vm.SnapshotDisks[snapshot]
	if vm.SnapshotDisks == nil { // the host runs release 0.2
		disks = vm.Disks
	}
	for _, d := range disks {
		_, err := c.Remove(ctx, api.KindVolume, d.Volume+"@"+snapshot, api.RemoveOptions{Force: o.Force, DryRun: true})
		if err == nil {
			out.Removed = append(out.Removed, d.Volume+"@"+snapshot)
		} else if !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
	}
	if len(out.Removed) == 0 {
		return scstore.Hint(fmt.Errorf("snapshot %q: %w", name+"@"+snapshot, scstore.ErrNotFound),
			"list the VM's snapshots with scstore vm info %s", shell.Operand(name))
	}
	for _, each := range slices.Backward(out.Removed) { // a snapshot without a record is listed until its first disk has lost it
		r, err := c.Remove(ctx, api.KindVolume, each, o)
		if err != nil {
			return err
		}
		if r.Frees != nil {
			out.Frees = cmp.Or(out.Frees, &api.Freed{})
			out.Frees.Add(*r.Frees)
		}
	}
	e.Message("%s %s", map[bool]string{false: "removed", true: "would remove"}[o.DryRun], strings.Join(out.Removed, ", "))
	show.WouldFree(e, out.Frees)
	return e.Print(out, nil)
}
