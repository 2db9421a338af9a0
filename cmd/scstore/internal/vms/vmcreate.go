package vms

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
)

// createVM has the flags of "vm create".
type createVM struct {
	size, memory                     string
	kernel, initrd, userData, sshKey string // files
	settings                         vmSettings
	req                              api.CreateVM
}

func newVMCreate(e *cli.Env) *cobra.Command {
	o := createVM{}
	cmd := &cobra.Command{
		Use:   "create VM (--image IMAGE [--size 20G] | --volume VOL...)",
		Short: "create a virtual machine",
		Long: `Create a virtual machine. Start it with scstore vm start, and change it later with scstore
vm set.

With --image, the VM's disk is a copy-on-write clone of an image or a snapshot, and has the
same name as the VM. With --volume, the VM uses existing volumes, and boots from the first
one. --size alone creates an empty disk. --kernel boots a Linux kernel directly.

--net connects the VM to a network. The guest gets its address by DHCP, and keeps it when
the VM moves. --net default provides internet access through NAT, and needs no setup.

--user-data and --ssh-key configure guests that run cloud-init. The data are passed on a
small read-only NoCloud disk named VM.seed.

To install an operating system, use an empty disk and an installer image (--size 20G --cdrom
IMAGE), and open the screen with scstore vm console VM --graphical. Guests without virtio
drivers, such as Windows, need --disk-bus sata --nic e1000e. Windows 11 also needs --os
windows --secure-boot --tpm.

The VM runs on the host that owns its disks, with the best CPU model that all of its hosts
support. --restart on-failure restarts a failed VM, with an increasing delay.`,
		Args: cli.ExactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.req.Name = args[0]
			err := o.complete(e)
			if err == nil {
				o.req.VMSettings, err = o.settings.read(cmd)
			}
			if err != nil {
				return err
			}
			return e.WithClient(func(c *api.Client) error { return createAndPrint(cmd.Context(), e, c, o.req) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.req.Image, "image", "", "image or snapshot to clone as the VM's disk")
	f.StringVar(&o.size, "size", "", "size of the new disk, such as 20G")
	f.StringArrayVar(&o.req.Volumes, "volume", nil, "existing volume to use as a disk; may be repeated")
	f.StringArrayVar(&o.req.Networks, "net", nil, "network to connect the VM to; may be repeated")
	f.StringArrayVar(&o.req.IPs, "ip", nil, "the VM's IP address, or auto; give one for each --net, in the same order")
	f.StringVar(&o.req.At, "site", "", "the SITE or SITE/HOST at which to create the VM (default: the host that gets the command)")
	f.StringVar(&o.req.UUID, "uuid", "", "the VM's UUID, which the guest sees in SMBIOS (default: random)")
	f.IntVar(&o.req.CPUs, "cpus", 1, "number of processors")
	f.StringVar(&o.memory, "memory", "1G", "amount of memory, such as 2G")
	f.StringVar(&o.req.Restart, "restart", "no",
		"restart policy: no, on-failure, or anywhere (also restart on another host after a failover)")
	f.StringVar(&o.kernel, "kernel", "", "file with a Linux kernel to boot")
	f.StringVar(&o.initrd, "initrd", "", "initial RAM disk for --kernel")
	f.StringVar(&o.req.Arguments, "append", "", "the kernel's command line")
	f.StringVar(&o.userData, "user-data", "", "file with cloud-init's user data")
	f.StringVar(&o.sshKey, "ssh-key", "", "file with public keys for the guest's default user")
	o.settings.declare(f)
	return cmd
}

// createAndPrint creates a VM and prints it.
func createAndPrint(ctx context.Context, e *cli.Env, c *api.Client, req api.CreateVM) error {
	vm, err := c.CreateVM(ctx, req)
	if err != nil {
		return err
	}
	outlineVM(e, vm)
	show.Warnings(e, vm.Warnings)
	if vm.Restart == "anywhere" && (vm.IfLost == nil || vm.IfLost.Host.Outcome != api.OutcomeTakenOver) {
		e.Message("another site can boot it once its disks have automatic failover: "+
			"scstore placement set %s --replicas SITE,... --mode sync --failover auto", shell.Operand(vm.Disks[0].Volume))
	}
	return e.Print(vm, nil)
}

// complete fills in the request from the flags and the files that they name.
func (o *createVM) complete(e *cli.Env) (err error) {
	o.req.MemoryBytes, err = flags.Size(e, "--memory", o.memory, 1<<20)
	if err != nil {
		return err
	}
	if o.size != "" {
		o.req.SizeBytes, err = flags.Size(e, "--size", o.size, scstore.BlockSize)
		if err != nil {
			return err
		}
	}
	total := 0
	for _, file := range []struct {
		flag, path string
		use        func(content []byte) error
	}{
		{"--kernel", o.kernel, func(b []byte) error {
			o.req.Kernel = b
			return nil
		}},
		{"--initrd", o.initrd, func(b []byte) error {
			o.req.Initrd = b
			return nil
		}},
		{"--user-data", o.userData, func(b []byte) (err error) {
			o.req.UserData, err = userinput.UserData(b)
			return err
		}},
		{"--ssh-key", o.sshKey, func(b []byte) (err error) {
			o.req.SSHKeys, err = publicKeys(o.sshKey, b)
			return err
		}},
	} {
		if file.path == "" {
			continue
		}
		content, err := userinput.File(file.path, api.MaxBootBytes)
		if err != nil {
			return fmt.Errorf("%s: %w", file.flag, err)
		}
		if err := file.use(content); err != nil {
			return fmt.Errorf("%s: file %q: %w", file.flag, file.path, err)
		}
		total += len(content)
		if total > api.MaxBootBytes {
			return fmt.Errorf("kernel, initrd and configuration must not exceed %s in total: %w",
				show.Size(api.MaxBootBytes), scstore.ErrInvalid)
		}
	}
	return nil
}

// publicKeys returns the keys in the content of a file. Errors: ErrInvalid.
func publicKeys(path string, content []byte) ([]string, error) {
	text, err := userinput.Text(content)
	if err != nil {
		return nil, err
	}
	keys, err := userinput.SSHKeys(text)
	if errors.Is(err, userinput.ErrPrivateKey) {
		public := path + ".pub"
		if _, missing := os.Stat(public); missing != nil {
			return nil, scstore.Hint(err, "extract the public key with ssh-keygen -y, and pass that file instead")
		}
		return nil, scstore.Hint(err, "use the public key instead: --ssh-key %s", shell.Quote(public))
	}
	return keys, err
}
