package main

import (
	"context"
	"fmt"
	"reflect"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

const (
	// usualOrder is the place of a VM in the order of starts, unless it is given one.
	usualOrder = 100
	// noCD empties the drive.
	noCD = "none"
	// maxKeysBytes limits a file with public keys.
	maxKeysBytes = 1 << 20
)

// vmSettings has the flags that "vm create" and "vm set" share.
type vmSettings struct {
	api.VMSettings
	autostart bool
}

func (o *vmSettings) declare(f *pflag.FlagSet) {
	f.StringVar(&o.CDROM, "cdrom", "", "the image in its CD drive, or none")
	f.StringVar(&o.Boot, "boot", "", "what it tries to boot first: disk (default) or cdrom")
	f.StringVar(&o.Firmware, "firmware", "", "bios (default) or uefi")
	f.StringVar(&o.DiskBus, "disk-bus", "", "the kind of its disks: virtio (default), scsi or sata")
	f.StringVar(&o.NIC, "nic", "", "the kind of its network cards: virtio (default) or e1000e")
	f.StringVar(&o.CPU, "cpu", "", "its processor: auto (default: the best level that its hosts share), a level such as x86-64-v3, a model of QEMU, or host")
	f.StringVar(&o.Machine, "machine", "", "its chipset: pc (default) or q35")
	f.StringVar(&o.OS, "os", "", "linux (default), or windows for the features of Hyper-V and a clock in local time")
	f.BoolVar(&o.SecureBoot, "secure-boot", false, "boot only signed systems; it brings UEFI and q35")
	f.BoolVar(&o.TPM, "tpm", false, "give it a TPM 2.0, whose state moves with it; it brings UEFI")
	f.StringVar(&o.Description, "description", "", "a text about it")
	f.StringSliceVar(&o.Tags, "tag", nil, "add a tag; repeat it for more")
	f.BoolVar(&o.autostart, "autostart", false, "start it when its host has booted; --autostart=false ends that")
	f.IntVar(&o.Autostart, "start-order", usualOrder, "the same, at a place from 1 to 9999: lower ones start first")
}

// read returns the settings.
func (o *vmSettings) read(cmd *cobra.Command) (api.VMSettings, error) {
	s, ordered := o.VMSettings, cmd.Flags().Changed("start-order")
	if ordered && (s.Autostart < 1 || cmd.Flags().Changed("autostart") && !o.autostart) {
		return s, usageError(cmd, "--start-order wants a place from 1 on, and no --autostart=false")
	}
	if !ordered && !o.autostart {
		s.Autostart = 0
	}
	if s.Tags = trimmed(s.Tags); s.CDROM == noCD {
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

func newVMSet(e *environ) *cobra.Command {
	var o setVM
	cmd := &cobra.Command{
		Use:   "set VM FLAG...",
		Short: "change a virtual machine",
		Long: `Change a virtual machine. One that runs gets at once: network cards, a CD, more processors
and more memory, up to four times what it was started with. Memory grows in steps of 128M, if
it was started with 1G or more. All else takes effect when it is next stopped and started; the
command says what waits, and so does vm info. A reboot of the guest is not enough.

After --ssh-key, --net or --rm-net, cloud-init takes the VM for a new instance at its
next start: it runs the user data again, and makes new host keys.

--schedule, --hours, --priority, --near, --apart and --sites are for the scheduler (scstore
schedule). Each replaces what was set before. They can also be set for a folder, whose name
ends with a slash; / has all VMs. Rules that contradict each other are refused.`,
		Args: exactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req, err := o.request(e, cmd)
			rules, same := o.rules.request(cmd, args[0]), reflect.ValueOf(req).IsZero()
			if err == nil && rules == nil && same {
				err = usageError(cmd, "nothing to change: name a flag such as --memory 2G")
			} else if err == nil && !same && strings.HasSuffix(args[0], "/") {
				err = usageError(cmd, "a folder only takes the flags for the scheduler")
			}
			if err == nil && rules != nil {
				err = e.setRules(cmd.Context(), *rules, same)
			}
			if err != nil || same {
				return err
			}
			return e.change(cmd.Context(), args[0], req)
		},
	}
	f := cmd.Flags()
	f.IntVar(&o.rest.CPUs, "cpus", 0, "number of processors")
	f.StringVar(&o.memory, "memory", "", "size of its memory")
	f.StringVar(&o.rest.Restart, "restart", "", "what to do when it fails: no, on-failure, or anywhere (also after a takeover of its disks)")
	f.StringArrayVar(&o.rest.AddNetworks, "net", nil, "connect it to a network; repeat it for more")
	f.StringArrayVar(&o.rest.RemoveNetworks, "rm-net", nil, "take it out of a network, where it loses its address")
	f.StringSliceVar(&o.rest.RemoveTags, "rm-tag", nil, "remove a tag")
	f.StringVar(&o.sshKey, "ssh-key", "", "file with further public keys for the guest's default user")
	f.BoolVar(&o.rest.NewHardware, "new-hardware", false, "give it the newest hardware, with the best processor that its hosts share")
	o.settings.declare(f)
	o.rules.declare(f)
	return cmd
}

// request returns the change that the flags name.
func (o *setVM) request(e *environ, cmd *cobra.Command) (api.ChangeVM, error) {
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
		req.MemoryBytes, err = e.size("--memory", o.memory, 1<<20)
	}
	if err == nil && given("ssh-key") {
		req.AddSSHKeys, err = keysIn(o.sshKey)
	}
	if err == nil && given("cpus") && req.CPUs < 1 {
		err = usageError(cmd, "--cpus wants a number from 1 on")
	}
	return req, err
}

// keysIn returns the public keys in a file.
func keysIn(path string) (keys []string, err error) {
	content, err := userinput.File(path, maxKeysBytes)
	if err != nil {
		return nil, fmt.Errorf("--ssh-key: %w", err)
	}
	if keys, err = publicKeys(path, content); err != nil {
		return nil, fmt.Errorf("--ssh-key: file %q: %w", path, err)
	}
	return keys, nil
}

// change changes a VM, and says what has to wait.
func (e *environ) change(ctx context.Context, name string, req api.ChangeVM) error {
	return e.withClient(func(c *api.Client) error {
		vm, err := c.ChangeVM(ctx, name, req)
		if err != nil {
			return err
		}
		e.outline(vm)
		if len(vm.Pending) > 0 {
			e.message("not before it is stopped and started: %s", strings.Join(vm.Pending, ", "))
		}
		return e.print(vm, nil)
	})
}

func newVMAttach(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "attach VM VOL",
		Short: "give a virtual machine another disk",
		Long: `Give a virtual machine a volume as another disk. A guest that runs gets it at once, unless its
disks are SATA. vm info has its serial number, by which the guest finds it in /dev/disk/by-id.
The volume must be at the VM's host, and moves with the VM from now on.`,
		Args: exactArgs("VM", "VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.change(cmd.Context(), args[0], api.ChangeVM{Attach: args[1:]})
		},
	}
}

func newVMDetach(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "detach VM VOL",
		Short: "take a disk from a virtual machine",
		Long: `Take a disk from a virtual machine. The volume stays. Unmount it in the guest first: what the
guest has not written yet is lost. The command waits up to 30 s until the guest lets it go.`,
		Args: exactArgs("VM", "VOL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return e.change(cmd.Context(), args[0], api.ChangeVM{Detach: args[1:]})
		},
	}
}
