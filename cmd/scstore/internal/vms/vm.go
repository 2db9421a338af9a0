package vms

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/cmd/scstore/internal/volumes"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewVM returns the command "scstore vm" with its subcommands.
func NewVM(e *cli.Env) *cobra.Command {
	return cli.Group("vm", "manage virtual machines",
		newVMCreate(e), newVMList(e), newVMInfo(e), newVMStart(e), newVMStop(e), newVMPause(e),
		newVMRestart(e), newVMConsole(e), newVMMigrate(e), newVMEvacuate(e), newVMRemove(e),
		newVMSet(e), newVMAttach(e), newVMDetach(e), newVMSnapshot(e),
		flags.AtMoment(e, api.SubjectVM, newVMRollback(e)), flags.AtMoment(e, api.SubjectVM, newVMClone(e)),
		volumes.NewUndelete(e, api.SubjectVM), newVMDrill(e), newVMImport(e))
}

// diskNames returns the names of a VM's disks, without its seed and variables.
func diskNames(vm api.VM) (names []string) {
	for _, d := range vm.Disks {
		if !d.Seed && !d.Variables {
			names = append(names, show.OrDash(d.Volume))
		}
	}
	return names
}

// outlineVM says what a VM consists of.
func outlineVM(e *cli.Env, vm api.VM) {
	e.Message("virtual machine %q: %s, %s of memory, disks %s",
		vm.Name, plural.Count(vm.CPUs, "CPU"), show.Size(vm.MemoryBytes), strings.Join(diskNames(vm), ", "))
}

func newVMInfo(e *cli.Env) *cobra.Command {
	history := false
	cmd := &cobra.Command{
		Use:   "info VM [--history]",
		Short: "describe one virtual machine",
		Long: `Describe one virtual machine. With --history, list its latest moves to other hosts instead,
with the duration of each step, and its last failover. A host remembers its outgoing moves
only until it restarts.`,
		Args: cli.ExactArgs("VM"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if history {
				return printVMHistory(cmd.Context(), e, c, args[0])
			}
			vm, err := c.VM(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			return e.Print(vm, func(w io.Writer) { printVM(w, vm) })
		}),
	}
	cmd.Flags().BoolVar(&history, "history", false, "list the VM's latest moves")
	return cmd
}

func printVM(w io.Writer, vm api.VM) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	some := func(key string, values ...string) {
		if text := strings.Join(values, ", "); text != "" {
			line(key, "%s", cli.OneLine(text))
		}
	}
	line("name", "%s", vm.Name)
	line("id", "%s", vm.ID)
	some("description", vm.Description)
	some("tags", vm.Tags...)
	line("state", "%s", vm.State)
	some("problem", vm.Detail)
	some("at its next start", vm.Pending...)
	line("host", "%s", show.OrDash(vm.Host))
	show.IfLost(line, vm.IfLost)
	line("cpus", "%d, %s", vm.CPUs, vm.CPUModel)
	line("memory", "%s", show.Size(vm.MemoryBytes))
	if vm.Firmware != "" { // hosts of release 0.1 have no settings
		line("devices", "firmware %s, disks %s, network cards %s, boots from the %s", vm.Firmware, vm.DiskBus, vm.NIC, vm.Boot)
	}
	if vm.Machine != "" {
		some("platform", platformOf(vm.VMSettings)...)
	}
	for _, d := range vm.Disks {
		switch volume := show.OrDash(d.Volume) + ", " + show.Size(d.SizeBytes); {
		case d.Seed:
			some("seed", volume)
		case d.Variables:
			some("uefi", volume)
		case d.Serial != "":
			some("disk", volume, "serial "+d.Serial)
		default:
			some("disk", volume)
		}
	}
	if vm.WaitedMs > 0 {
		line("waited", "%s for blocks of other hosts", show.Milliseconds(vm.WaitedMs))
	}
	some("cdrom", vm.CDROM)
	some("snapshots", snapshotsOf(vm)...)
	for _, n := range vm.Nets {
		line("network", "%s, port %s with address %s", n.Network, n.Port, n.Address)
		some("public address", n.Public)
		if n.Exit != nil {
			some("way out", n.Exit.Kind+": "+n.Exit.Why)
		}
	}
	if g := vm.Guest; g != nil {
		some("its agent says", append([]string{g.Name}, g.Addresses...)...)
	}
	line("restart", "%s, %s since it was started", vm.Restart, plural.Count(vm.Restarts, "time"))
	if vm.Autostart > 0 {
		line("autostart", "order %d", vm.Autostart)
	}
	if vm.Accel != "" {
		line("runs on", "%s: %s", vm.Accel, vm.AccelWhy)
	}
	if vm.CreatedAt != nil {
		line("created", "%s", vm.CreatedAt.Local().Format(time.RFC3339))
	}
}

// platformOf names the chipset of a VM and what it has for its operating system.
func platformOf(s api.VMSettings) []string {
	list := []string{cmp.Or(s.Machine, "pc"), "for " + cmp.Or(s.OS, "linux")}
	if s.SecureBoot {
		list = append(list, "Secure Boot")
	}
	if s.TPM {
		list = append(list, "TPM 2.0")
	}
	return list
}

func newVMRestart(e *cli.Env) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "restart VM [--force]",
		Short: "shut a virtual machine down and start it again",
		Long: `Shut a virtual machine down as vm stop does, and start it again. Unlike a reboot of the
guest, this applies pending configuration changes. A stopped VM is simply started.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeVM(e, func(c *api.Client) (api.VM, error) { return c.RestartVM(cmd.Context(), args[0], force) })
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "power the VM off instead of shutting it down")
	return cmd
}

func newVMStart(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "start VM",
		Short: "start a virtual machine",
		Long: `Start a virtual machine at the host that owns its disks. The command returns when the guest
boots. A paused or sleeping guest is resumed. If the VM is already running, nothing changes.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeVM(e, func(c *api.Client) (api.VM, error) { return c.StartVM(cmd.Context(), args[0]) })
		},
	}
}

func newVMPause(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "pause VM",
		Short: "pause a virtual machine",
		Long: `Pause a virtual machine until you resume it with scstore vm start. The guest keeps its
memory, and stays paused during and after a live migration.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeVM(e, func(c *api.Client) (api.VM, error) { return c.PauseVM(cmd.Context(), args[0]) })
		},
	}
}

func newVMStop(e *cli.Env) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "stop VM [--force]",
		Short: "shut a virtual machine down",
		Long: `Shut down a virtual machine. The command repeatedly asks the guest agent and presses the
ACPI power button, and waits up to a minute for the guest to power off. --force powers the
VM off immediately, which loses any writes that the guest has not flushed.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeVM(e, func(c *api.Client) (api.VM, error) { return c.StopVM(cmd.Context(), args[0], force) })
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "power the VM off instead of shutting it down")
	return cmd
}

// changeVM runs a command that changes a VM's state, and prints the VM.
func changeVM(e *cli.Env, change func(c *api.Client) (api.VM, error)) error {
	return e.WithClient(func(c *api.Client) error {
		vm, err := change(c)
		if err != nil {
			return err
		}
		e.Message("virtual machine %q is %s at %s", vm.Name, vm.State, vm.Host)
		return e.Print(vm, nil)
	})
}

func newVMRemove(e *cli.Env) *cobra.Command {
	var o api.RemoveOptions
	cmd := &cobra.Command{
		Use:   "rm VM[@SNAP]",
		Short: "remove a virtual machine, or one of its snapshots",
		Long: `Remove a virtual machine and the disk that was created with it. Volumes that were attached
with --volume are kept. The VM goes to the trash, and scstore vm undelete restores it.
--purge deletes it permanently instead.

A running VM is removed only with --force, which powers it off.

With VM@SNAP, the command removes that snapshot from all of the VM's disks, and keeps the
VM.`,
		Args: cli.ExactArgs("VM"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if name, snapshot, ok := strings.Cut(args[0], "@"); ok {
				return removeVMSnapshot(cmd.Context(), e, c, name, snapshot, o)
			}
			r, err := c.RemoveVM(cmd.Context(), args[0], o)
			if err != nil {
				return volumes.PurgeInstead(cmd.Context(), e, c,
					api.FromTrash{Kind: api.SubjectVM, Name: args[0], DryRun: o.DryRun}, o.Purge, err)
			}
			verb := "removed"
			if r.DryRun {
				verb = "would remove"
			}
			e.Message("%s virtual machine %q, and the volumes: %s", verb, r.VM.Name, show.OrDash(strings.Join(r.Removed, ", ")))
			show.WouldFree(e, r.Frees)
			volumes.TellTrash(e, api.SubjectVM, r.VM.Name, r.Trash, o)
			if len(r.Kept) > 0 {
				e.Message("kept: %s", strings.Join(r.Kept, ", "))
			}
			if len(r.RemovedPorts) > 0 {
				e.Message("%s its ports: %s", verb, strings.Join(r.RemovedPorts, ", "))
			}
			if len(r.KeptPorts) > 0 {
				e.Message("ports that stay with these volumes: %s", strings.Join(r.KeptPorts, ", "))
			}
			show.WarnInterrupted(e, r.Interrupted, r.DryRun)
			show.Warnings(e, r.Warnings)
			return e.Print(r, nil)
		}),
	}
	cmd.Flags().BoolVar(&o.Force, "force", false, "power the VM off if it is running, and disconnect other users of its disks")
	cmd.Flags().BoolVar(&o.Purge, "purge", false, "delete permanently, bypassing the trash")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "report what would be removed and freed, and change nothing")
	return cmd
}
