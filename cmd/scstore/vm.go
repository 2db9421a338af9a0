package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newVM(e *environ) *cobra.Command {
	return group("vm", "virtual machines",
		newVMCreate(e), newVMList(e), newVMInfo(e), newVMStart(e), newVMStop(e), newVMConsole(e), newVMMigrate(e), newVMEvacuate(e), newVMRemove(e))
}

func newVMList(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the virtual machines",
		Long: `List the virtual machines. The guest of one that is asleep has suspended itself: vm start
wakes it. One that is paused waits for space on its host, and continues by itself.`,
		Args: noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.VMs(cmd.Context())
			if err != nil {
				return err
			}
			return e.print(api.VMList{VMs: list}, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tSTATE\tCPUS\tMEMORY\tHOST\tDISKS")
				for _, vm := range list {
					fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n", vm.Name, vm.State, vm.CPUs, humanSize(vm.MemoryBytes), orDash(vm.Host), strings.Join(diskNames(vm), ", "))
				}
			})
		}),
	}
}

// diskNames returns the names of a machine's disks, without its seed.
func diskNames(vm api.VM) (names []string) {
	for _, d := range vm.Disks {
		if !d.Seed {
			names = append(names, orDash(d.Volume))
		}
	}
	return names
}

func newVMInfo(e *environ) *cobra.Command {
	history := false
	cmd := &cobra.Command{
		Use:   "info VM [--history]",
		Short: "describe one virtual machine",
		Long: `Describe one virtual machine. With --history, list its latest moves to other hosts instead,
with the time of each step. Each host remembers the moves from it until it restarts.`,
		Args: exactArgs("VM"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if history {
				return e.vmHistory(cmd.Context(), c, args[0])
			}
			vm, err := c.VM(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return e.print(vm, func(w io.Writer) { printVM(w, vm) })
		}),
	}
	cmd.Flags().BoolVar(&history, "history", false, "list its latest moves")
	return cmd
}

func printVM(w io.Writer, vm api.VM) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("name", "%s", vm.Name)
	line("id", "%s", vm.ID)
	line("state", "%s", vm.State)
	if vm.Detail != "" {
		line("problem", "%s", oneLine(vm.Detail))
	}
	line("host", "%s", orDash(vm.Host))
	line("cpus", "%d, %s", vm.CPUs, vm.CPUModel)
	line("memory", "%s", humanSize(vm.MemoryBytes))
	for _, d := range vm.Disks {
		what := "disk"
		if d.Seed {
			what = "seed"
		}
		line(what, "%s, %s", orDash(d.Volume), humanSize(d.SizeBytes))
	}
	for _, n := range vm.Nets {
		line("network", "%s, port %s with address %s", n.Network, n.Port, n.Address)
	}
	line("restart", "%s, %d times since it was started", vm.Restart, vm.Restarts)
	if vm.Accel != "" {
		line("runs on", "%s: %s", vm.Accel, vm.AccelWhy)
	}
	if vm.CreatedAt != nil {
		line("created", "%s", vm.CreatedAt.Local().Format(time.RFC3339))
	}
}

func newVMStart(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "start VM",
		Short: "start a virtual machine",
		Long: `Start a virtual machine at the host that owns its disks. The command returns when the
guest boots. A machine that runs stays as it is. If its guest is asleep, it wakes up.`,
		Args: exactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.changeVM(func(c *api.Client) (api.VM, error) { return c.StartVM(cmd.Context(), args[0]) })
		},
	}
}

func newVMStop(e *environ) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "stop VM [--force]",
		Short: "shut a virtual machine down",
		Long: `Shut a virtual machine down: press its power button, again and again, and wait up to a
minute until the guest has switched itself off. --force cuts the power: writes that the
guest has not flushed are lost.`,
		Args: exactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.changeVM(func(c *api.Client) (api.VM, error) { return c.StopVM(cmd.Context(), args[0], force) })
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "cut the power")
	return cmd
}

// changeVM runs a command that changes a machine's state, and prints the machine.
func (e *environ) changeVM(change func(c *api.Client) (api.VM, error)) error {
	return e.withClient(func(c *api.Client) error {
		vm, err := change(c)
		if err != nil {
			return err
		}
		e.message("virtual machine %q is %s at %s", vm.Name, vm.State, vm.Host)
		return e.print(vm, nil)
	})
}

func newVMRemove(e *environ) *cobra.Command {
	var o api.RemoveOptions
	cmd := &cobra.Command{
		Use:   "rm VM",
		Short: "remove a virtual machine",
		Long: `Remove a virtual machine, for good, with the disk that was created with it. Volumes that
it was given with --volume stay.

A machine that runs is removed only with --force, which cuts its power.`,
		Args: exactArgs("VM"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			r, err := c.RemoveVM(cmd.Context(), args[0], o)
			if err != nil {
				return err
			}
			verb := "removed"
			if r.DryRun {
				verb = "would remove"
			}
			e.message("%s virtual machine %q, and the volumes: %s", verb, r.VM.Name, orDash(strings.Join(r.Removed, ", ")))
			if len(r.Kept) > 0 {
				e.message("kept: %s", strings.Join(r.Kept, ", "))
			}
			return e.print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "cut the power of a machine that runs")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report what would be removed, and change nothing")
	return cmd
}
