package vms

import (
	"context"
	"fmt"
	"reflect"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

const (
	// usualOrder is the place of a VM in the order of starts, unless it is given one.
	usualOrder = 100
	// noCD empties the drive.
	noCD = "none"
)

// vmSettings has the flags that "vm create" and "vm set" share.
type vmSettings struct {
	api.VMSettings
	autostart bool
}

func (o *vmSettings) declare(f *pflag.FlagSet) {
	f.StringVar(&o.CDROM, "cdrom", "", "image to insert into the CD drive, or none")
	f.StringVar(&o.Boot, "boot", "", "first boot device: disk (default) or cdrom")
	f.StringVar(&o.Firmware, "firmware", "", "bios (default) or uefi")
	f.StringVar(&o.DiskBus, "disk-bus", "", "disk bus: virtio (default), scsi or sata")
	f.StringVar(&o.NIC, "nic", "", "network card model: virtio (default) or e1000e")
	f.StringVar(&o.CPU, "cpu", "",
		"CPU model: auto (default: the best level that all the VM's hosts support), a level such as x86-64-v3, a QEMU model, or host")
	f.StringVar(&o.Machine, "machine", "", "chipset: pc (default) or q35")
	f.StringVar(&o.OS, "os", "", "guest system: linux (default), or windows, which enables Hyper-V features and a local-time clock")
	f.BoolVar(&o.SecureBoot, "secure-boot", false, "enable Secure Boot; implies UEFI and q35")
	f.BoolVar(&o.TPM, "tpm", false, "add a TPM 2.0, whose state moves with the VM; implies UEFI")
	f.StringVar(&o.Description, "description", "", "free-form description of the VM")
	f.StringSliceVar(&o.Tags, "tag", nil, "add a tag; may be repeated")
	f.BoolVar(&o.autostart, "autostart", false, "start the VM when its host boots; turn off with --autostart=false")
	f.IntVar(&o.Autostart, "start-order", usualOrder, "position in the autostart order, from 1 (first) to 9999; implies --autostart")
}

// read returns the settings.
func (o *vmSettings) read(cmd *cobra.Command) (api.VMSettings, error) {
	s, ordered := o.VMSettings, cmd.Flags().Changed("start-order")
	if ordered && (s.Autostart < 1 || cmd.Flags().Changed("autostart") && !o.autostart) {
		return s, cli.UsageError(cmd, "--start-order must be at least 1, and cannot be combined with --autostart=false")
	}
	if !ordered && !o.autostart {
		s.Autostart = 0
	}
	s.Tags = trimmed(s.Tags)
	if s.CDROM == noCD {
		s.CDROM = ""
	}
	return s, nil
}

// trimmed returns the items of a list such as "a, b" without their spaces.
func trimmed(list []string) (out []string) {
	for _, item := range list {
		out = append(out, strings.TrimSpace(item))
	}
	return out
}

// setVM has the flags of "vm set".
type setVM struct {
	settings       vmSettings
	rules          vmRules
	memory, sshKey string
	rest           api.ChangeVM
}

func newVMSet(e *cli.Env) *cobra.Command {
	var o setVM
	cmd := &cobra.Command{
		Use:   "set VM FLAG...",
		Short: "change a virtual machine",
		Long: `Change a virtual machine. Some changes apply to a running VM immediately: network cards, the
CD, and additional CPUs and memory, up to four times the amount that the VM started with.
Memory is hot-plugged in steps of 128M, and only if the VM started with at least 1G. All
other changes take effect when the VM is next stopped and started; a reboot inside the guest
is not enough. This command and scstore vm info list the pending changes.

After --ssh-key, --net or --rm-net, cloud-init treats the VM as a new instance at its next
start: it runs the user data again, and generates new SSH host keys.

--schedule, --hours, --priority, --near, --apart and --sites set rules for the scheduler
(see scstore schedule). Each flag replaces its previous value. You can also set them on a
folder by ending its name with a slash; / covers all VMs. Contradictory rules are refused.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := o.request(e, cmd)
			rules, same := o.rules.request(cmd, args[0]), reflect.ValueOf(req).IsZero()
			if err == nil && rules == nil && same {
				err = cli.UsageError(cmd, "nothing to change: name a flag such as --memory 2G")
			} else if err == nil && !same && strings.HasSuffix(args[0], "/") {
				err = cli.UsageError(cmd, "a folder only takes the flags for the scheduler")
			}
			if err == nil && rules != nil {
				err = setRules(cmd.Context(), e, *rules, same)
			}
			if err != nil || same {
				return err
			}
			return applyVMChange(cmd.Context(), e, args[0], req)
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.rest.CPUs, "cpus", 0, "number of processors")
	f.StringVar(&o.memory, "memory", "", "amount of memory, such as 2G")
	f.StringVar(&o.rest.Restart, "restart", "",
		"restart policy: no, on-failure, or anywhere (also restart on another host after a failover)")
	f.StringArrayVar(&o.rest.AddNetworks, "net", nil, "connect the VM to a network; may be repeated")
	f.StringArrayVar(&o.rest.RemoveNetworks, "rm-net", nil, "disconnect the VM from a network, and release its address")
	f.StringSliceVar(&o.rest.RemoveTags, "rm-tag", nil, "remove a tag")
	f.StringVar(&o.sshKey, "ssh-key", "", "file with further public keys for the guest's default user")
	f.BoolVar(&o.rest.NewHardware, "new-hardware", false,
		"upgrade to the newest virtual hardware, and the best CPU model that all the VM's hosts support")
	o.settings.declare(f)
	o.rules.declare(f)
	return cmd
}

// request returns the change that the flags name.
func (o *setVM) request(e *cli.Env, cmd *cobra.Command) (api.ChangeVM, error) {
	s, err := o.settings.read(cmd)
	req, given := s.Change(), cmd.Flags().Changed
	req.CPUs, req.Restart, req.NewHardware = o.rest.CPUs, o.rest.Restart, o.rest.NewHardware
	req.AddNetworks, req.RemoveNetworks, req.RemoveTags = o.rest.AddNetworks, o.rest.RemoveNetworks, trimmed(o.rest.RemoveTags)
	if given("cdrom") {
		req.CDROM = &s.CDROM
	}
	if given("description") {
		req.Description = &s.Description
	}
	if given("secure-boot") {
		req.SecureBoot = &s.SecureBoot
	}
	if given("tpm") {
		req.TPM = &s.TPM
	}
	if given("autostart") {
		req.Autostart = &s.Autostart
	}
	if err == nil && given("memory") {
		req.MemoryBytes, err = flags.Size(e, "--memory", o.memory, 1<<20)
	}
	if err == nil && given("ssh-key") {
		req.AddSSHKeys, err = keysIn(o.sshKey)
	}
	if err == nil && given("cpus") && req.CPUs < 1 {
		err = cli.UsageError(cmd, "--cpus must be at least 1")
	}
	return req, err
}

// keysIn returns the public keys in a file.
func keysIn(path string) (keys []string, err error) {
	content, err := userinput.File(path, flags.MaxKeysBytes)
	if err != nil {
		return nil, fmt.Errorf("--ssh-key: %w", err)
	}
	keys, err = publicKeys(path, content)
	if err != nil {
		return nil, fmt.Errorf("--ssh-key: file %q: %w", path, err)
	}
	return keys, nil
}

// applyVMChange changes a VM, and says what has to wait.
func applyVMChange(ctx context.Context, e *cli.Env, name string, req api.ChangeVM) error {
	return e.WithClient(func(c *api.Client) error {
		vm, err := c.ChangeVM(ctx, name, req)
		if err != nil {
			return err
		}
		if req.DryRun {
			e.Message("would change the disks of virtual machine %q", vm.Name)
		} else {
			outlineVM(e, vm)
		}
		show.Warnings(e, vm.Warnings)
		if len(vm.Pending) > 0 && !req.DryRun {
			e.Message("not before it is stopped and started: %s", strings.Join(vm.Pending, ", "))
		}
		return e.Print(vm, nil)
	})
}

func newVMAttach(e *cli.Env) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "attach VM VOL",
		Short: "attach a volume to a virtual machine",
		Long: `Attach a volume to a virtual machine as an additional disk. A running guest sees the disk
immediately, unless the VM uses SATA. scstore vm info shows the disk's serial number, which
identifies it in the guest's /dev/disk/by-id. The volume must be on the VM's host, and moves
with the VM from then on.`,
		Args: cli.ExactArgs("VM", "VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return applyVMChange(cmd.Context(), e, args[0], api.ChangeVM{Attach: args[1:], DryRun: dryRun})
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the change and show its warnings, and change nothing")
	return cmd
}

func newVMDetach(e *cli.Env) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "detach VM VOL",
		Short: "detach a disk from a virtual machine",
		Long: `Detach a disk from a virtual machine. The volume is kept. Unmount the disk in the guest
first, or unwritten data will be lost. The command waits up to 30 s for the guest to release
the disk.`,
		Args: cli.ExactArgs("VM", "VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return applyVMChange(cmd.Context(), e, args[0], api.ChangeVM{Detach: args[1:], DryRun: dryRun})
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the change and show its warnings, and change nothing")
	return cmd
}
