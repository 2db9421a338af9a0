package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// onSnapshot returns the function of a command whose first argument is VM@SNAP.
func (e *environ) onSnapshot(f func(cmd *cobra.Command, c *api.Client, name, snapshot string) error) func(*cobra.Command, []string) error {
	return e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		name, snapshot, _ := strings.Cut(args[0], "@")
		if name == "" || snapshot == "" {
			return usageError(cmd, fmt.Sprintf("%q: want VM@SNAP, such as web1@before-update", args[0]))
		}
		return f(cmd, c, name, snapshot)
	})
}

func newVMSnapshot(e *environ) *cobra.Command {
	quiesce := false
	cmd := &cobra.Command{
		Use:   "snapshot VM@SNAP [--quiesce]",
		Short: "create a snapshot of all disks of a virtual machine",
		Long: `Create a snapshot of each disk of a virtual machine, all of one instant. A guest that runs is
paused meanwhile, for about one round trip to the other sites. Its memory is not kept.

The disks are then as after a power cut. With --quiesce, the guest's agent (qemu-guest-agent)
first writes its file systems out and freezes them, so that they need no recovery.`,
		Args: exactArgs("VM@SNAP"),
		RunE: e.onSnapshot(func(cmd *cobra.Command, c *api.Client, name, snapshot string) error {
			s, err := c.SnapshotVM(cmd.Context(), name, api.SnapshotVM{Snapshot: snapshot, Quiesce: quiesce})
			if err != nil {
				return err
			}
			e.message("snapshot %q of %s; the guest waited %.0f ms", s.VM+"@"+s.Snapshot, strings.Join(s.Volumes, ", "), s.PauseMs)
			return e.print(s, nil)
		}),
	}
	cmd.Flags().BoolVar(&quiesce, "quiesce", false, "let the guest's agent freeze its file systems first")
	return cmd
}

func newVMRollback(e *environ) *cobra.Command {
	var dryRun, restart, keepNewer bool
	cmd := &cobra.Command{
		Use:   "rollback (VM@SNAP | VM --at TIME)",
		Short: "return all disks of a virtual machine to a snapshot or a moment",
		Long: `Return all disks of a stopped virtual machine to a snapshot. --dry-run says how much was written
since. The present content is kept as a restore point first, so the rollback can be undone, and
later snapshots stay. --restart cuts the power of a VM that runs, and starts it afterwards.
Firmware, disk bus and card model return too. Its size, its networks, and disks that were
attached or detached since stay as they are. A snapshot that has lost the part of a disk
that is still attached is refused.`,
		Args: exactArgs("VM@SNAP"),
		RunE: e.onSnapshot(func(cmd *cobra.Command, c *api.Client, name, snapshot string) error {
			r, err := c.RollbackVM(cmd.Context(), name, api.RollbackVM{Snapshot: snapshot, DryRun: dryRun, Restart: restart, KeepNewer: keepNewer})
			if err != nil {
				return err
			}
			for _, d := range r.Disks {
				e.rolledBack(d)
			}
			if len(r.Kept) > 0 {
				e.message("without that snapshot, and unchanged: %s", strings.Join(r.Kept, ", "))
			}
			if len(r.Detached) > 0 {
				e.message("detached since, and unchanged: %s", strings.Join(r.Detached, ", "))
			}
			if r.Restarted && r.DryRun {
				e.message("would cut the power of %q, return its disks, and start it again", r.VM)
			} else if r.Restarted {
				e.message("started %q again", r.VM)
			}
			tellUndo(e, api.SubjectVM, r.VM, r.Undo, r.DryRun, r.Restarted)
			return e.print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "report what would be replaced, and change nothing")
	cmd.Flags().BoolVar(&keepNewer, "keep-newer", false, "go back past newer snapshots of a VM without a history policy; they stay")
	cmd.Flags().BoolVar(&restart, "restart", false, "cut the power of a VM that runs, and start it afterwards")
	return cmd
}

func newVMClone(e *environ) *cobra.Command {
	var req api.CreateVM
	memory := ""
	cmd := &cobra.Command{
		Use:   "clone (VM@SNAP | VM --at TIME) NEW",
		Short: "create a virtual machine from a snapshot or a moment of another one",
		Long: `Create a virtual machine whose disks are clones of those of another one, which copies nothing.
It gets the disks and the hardware of the snapshot, and the size, networks, firewall rules,
--sites and other settings that the other one has now, with addresses of its own.
A guest with cloud-init takes the new name, and makes new host keys. A snapshot that has
lost the part of a disk is refused.`,
		Args: exactArgs("VM@SNAP", "NEW"),
		RunE: e.onSnapshot(func(cmd *cobra.Command, c *api.Client, name, snapshot string) (err error) {
			req.Name, req.From, req.Snapshot = cmd.Flags().Arg(1), name, snapshot
			if memory != "" {
				if req.MemoryBytes, err = e.size("--memory", memory, 1<<20); err != nil {
					return err
				}
			}
			return e.created(c.CreateVM(cmd.Context(), req))
		}),
	}
	cmd.Flags().IntVar(&req.CPUs, "cpus", 0, "another number of processors")
	cmd.Flags().StringVar(&memory, "memory", "", "another size of its memory")
	cmd.Flags().StringArrayVar(&req.Networks, "net", nil, "another network; repeat it for more")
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
func (e *environ) removeVMSnapshot(ctx context.Context, c *api.Client, name, snapshot string, o api.RemoveOptions) error {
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
		return scstore.Hint(fmt.Errorf("snapshot %q: %w", name+"@"+snapshot, scstore.ErrNotFound), "list them with scstore vm info %s", shell.Operand(name))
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
	e.message("%s %s", map[bool]string{false: "removed", true: "would remove"}[o.DryRun], strings.Join(out.Removed, ", "))
	e.wouldFree(out.Frees)
	return e.print(out, nil)
}
