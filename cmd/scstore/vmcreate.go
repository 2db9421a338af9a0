package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"scstore"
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

func newVMCreate(e *environ) *cobra.Command {
	o := createVM{}
	cmd := &cobra.Command{
		Use:   "create VM (--image IMAGE [--size 20G] | --volume VOL...)",
		Short: "create a virtual machine",
		Long: `Create a virtual machine, which vm start then starts.

With --image, its disk is a new volume of the same name: a clone of an image or a snapshot,
which copies nothing. With --volume, its disks are volumes that exist; it boots from the
first one. With --kernel, it boots that kernel instead, and --size alone gives it an empty
disk.

To install a system, name an empty disk and the installer: --size 20G --cdrom IMAGE. Then
use its screen: vm console --graphical. Guests without drivers for virtio, such as Windows,
need --disk-bus sata --nic e1000e. Windows 11 also needs --os windows --secure-boot --tpm.

--user-data and --ssh-key configure guests that have cloud-init: the VM gets a small
read-only disk for its data source NoCloud, VM.seed.

With --net, it gets a port in that network, which moves with it, and asks for its address by
DHCP. --net default leads to the internet, and needs no preparation. vm set changes all this later.

The VM runs at the host that owns its disks, on the best processor that all of its
hosts can give. --restart on-failure starts it again when it fails, after a pause that grows.`,
		Args: exactArgs("VM"),
		RunE: func(cmd *cobra.Command, args []string) error {
			o.req.Name = args[0]
			err := o.complete(e)
			if err == nil {
				o.req.VMSettings, err = o.settings.read(cmd)
			}
			if err != nil {
				return err
			}
			return e.withClient(func(c *api.Client) error { return e.created(c.CreateVM(cmd.Context(), o.req)) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.req.Image, "image", "", "the image or snapshot to base its disk on")
	f.StringVar(&o.size, "size", "", "size of that disk, such as 20G")
	f.StringArrayVar(&o.req.Volumes, "volume", nil, "an existing volume as its disk; repeat it for more")
	f.StringArrayVar(&o.req.Networks, "net", nil, "a network to connect it to; repeat it for more")
	f.StringArrayVar(&o.req.IPs, "ip", nil, "its address in that network, or auto; one for each --net, in their order")
	f.StringVar(&o.req.UUID, "uuid", "", "its id, which the guest sees in SMBIOS; default: a random one")
	f.IntVar(&o.req.CPUs, "cpus", 1, "number of processors")
	f.StringVar(&o.memory, "memory", "1G", "size of its memory")
	f.StringVar(&o.req.Restart, "restart", "no", "what to do when it fails: no, on-failure, or anywhere (also after a takeover of its disks)")
	f.StringVar(&o.kernel, "kernel", "", "file with a Linux kernel to boot")
	f.StringVar(&o.initrd, "initrd", "", "file with the kernel's initial file system")
	f.StringVar(&o.req.Arguments, "append", "", "the kernel's command line")
	f.StringVar(&o.userData, "user-data", "", "file with cloud-init's user data")
	f.StringVar(&o.sshKey, "ssh-key", "", "file with public keys for the guest's default user")
	o.settings.declare(f)
	return cmd
}

// created prints a new VM.
func (e *environ) created(vm api.VM, err error) error {
	if err != nil {
		return err
	}
	if e.outline(vm); vm.Restart == "anywhere" && (vm.IfLost == nil || vm.IfLost.Host.Outcome != api.OutcomeTakenOver) {
		e.message("another site can boot it once its disks have automatic failover: scstore placement set %s --replicas SITE,... --mode sync --failover auto", shell.Operand(vm.Disks[0].Volume))
	}
	return e.print(vm, nil)
}

// complete fills in the request from the flags and the files that they name.
func (o *createVM) complete(e *environ) (err error) {
	if o.req.MemoryBytes, err = e.size("--memory", o.memory, 1<<20); err != nil {
		return err
	}
	if o.size != "" {
		if o.req.SizeBytes, err = e.size("--size", o.size, scstore.BlockSize); err != nil {
			return err
		}
	}
	total := 0
	for _, file := range []struct {
		flag, path string
		use        func(content []byte) error
	}{
		{"--kernel", o.kernel, func(b []byte) error { o.req.Kernel = b; return nil }},
		{"--initrd", o.initrd, func(b []byte) error { o.req.Initrd = b; return nil }},
		{"--user-data", o.userData, func(b []byte) (err error) { o.req.UserData, err = userinput.UserData(b); return err }},
		{"--ssh-key", o.sshKey, func(b []byte) (err error) { o.req.SSHKeys, err = publicKeys(o.sshKey, b); return err }},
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
		if total += len(content); total > api.MaxBootBytes {
			return fmt.Errorf("kernel, initrd and configuration may have %s together: %w", humanSize(api.MaxBootBytes), scstore.ErrInvalid)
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
			return nil, scstore.Hint(err, "make the public key from it with ssh-keygen -y, and name that file")
		}
		return nil, scstore.Hint(err, "name the public key: --ssh-key %s", shell.Quote(public))
	}
	return keys, err
}
