package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/shell"
	"scstore/internal/vmfile"
)

// importVM has the flags of "vm import".
type importVM struct {
	disks    []string // KEY=FILE
	networks []string
	external bool
	dryRun   bool
}

// importedVM is the result of "vm import".
type importedVM struct {
	Read   vmfile.Machine `json:"read"`
	DryRun bool           `json:"dry_run"`
	VM     *api.VM        `json:"vm,omitempty"`
}

func newVMImport(e *environ) *cobra.Command {
	var o importVM
	cmd := &cobra.Command{
		Use:   "import FILE [VM]",
		Short: "create a virtual machine from one of libvirt, Proxmox, VMware or VirtualBox",
		Long: `Create a virtual machine from the description of one that is shut down: a libvirt domain
(virsh dumpxml), a Proxmox configuration (/etc/pve/qemu-server/ID.conf), an OVF or an OVA.
The command lists all that it leaves out. Its disks become the images VM.image, VM.image2 and
so on, and the machine gets clones of them. If it fails, nothing remains.

This command reads the files that the description names, wherever they are. So try --dry-run
first, which lists them. --disk names another file for a disk.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return nil
			}
			return exactArgs("FILE", "VM")(cmd, args)
		},
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			m, err := o.read(cmd.Context(), args[0])
			if err != nil {
				return fmt.Errorf("import %q: %w", args[0], err)
			}
			if len(args) > 1 {
				m.Name = args[1]
			}
			if m.Name == "" {
				return usageError(cmd, "the file names no machine: name it after the file")
			}
			return o.run(cmd.Context(), e, c, m)
		}),
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.disks, "disk", nil, "KEY=FILE: where a disk is, such as scsi0=/tmp/disk.qcow2; --dry-run shows the keys")
	f.StringArrayVar(&o.networks, "net", nil, "a network to connect it to; repeat it for more")
	f.BoolVar(&o.external, "allow-external", false, "also read the backing files of its disks")
	f.BoolVar(&o.dryRun, "dry-run", false, "report what would be imported, and change nothing")
	return cmd
}

// read returns the machine in a file, with the paths of its disks as far as they are known.
func (o *importVM) read(ctx context.Context, path string) (m vmfile.Machine, err error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return m, scstore.Hint(fmt.Errorf("no such file: %w", scstore.ErrNotFound), "check the path; the file is read by this command, not by the host")
	} else if err != nil {
		return m, fmt.Errorf("%v: %w", errors.Unwrap(err), scstore.ErrInvalid)
	}
	defer f.Close()
	if m, err = vmfile.Read(f); err != nil {
		return m, err
	}
	for i := range m.Disks {
		switch d := &m.Disks[i]; {
		case d.Member != "":
			d.File = path
		case d.Storage != "":
			found, _ := exec.CommandContext(ctx, "pvesm", "path", d.Storage).Output() // only hosts of Proxmox have it
			d.File = strings.TrimSpace(string(found))
		case d.File != "" && !filepath.IsAbs(d.File):
			d.File = filepath.Join(filepath.Dir(path), d.File)
		}
	}
	for _, given := range o.disks {
		key, file, _ := strings.Cut(given, "=")
		i := slices.IndexFunc(m.Disks, func(d vmfile.Disk) bool { return d.Key == key })
		if i < 0 || file == "" {
			return m, scstore.Hint(fmt.Errorf("--disk %q: %w", given, scstore.ErrInvalid), "write KEY=FILE; a dry run shows the keys")
		}
		m.Disks[i] = vmfile.Disk{Key: key, File: file}
	}
	if m.Cards > len(o.networks) {
		m.LeftOut = append(m.LeftOut, fmt.Sprintf("%d network cards: name their networks with --net", m.Cards-len(o.networks)))
	}
	return m, nil
}

func (o *importVM) run(ctx context.Context, e *environ, c *api.Client, m vmfile.Machine) error {
	out := importedVM{Read: m, DryRun: o.dryRun}
	if o.dryRun {
		return e.print(out, func(w io.Writer) { printForeign(w, m) })
	}
	if err := o.check(ctx, c, m); err != nil {
		return fmt.Errorf("import virtual machine %q: %w", m.Name, err)
	}
	vm, err := o.create(ctx, e, c, m)
	if err != nil {
		return err
	}
	e.outline(vm)
	for _, what := range m.LeftOut {
		e.message("left out: %s", what)
	}
	out.VM = &vm
	return e.print(out, nil)
}

func printForeign(w io.Writer, m vmfile.Machine) {
	fmt.Fprintf(w, "name\t%s\ncpus\t%d\nmemory\t%s\n", m.Name, m.CPUs, humanSize(m.MemoryBytes))
	fmt.Fprintf(w, "devices\tfirmware %s, disks %s, network cards %s\n", m.Firmware, m.DiskBus, m.NIC)
	for _, d := range m.Disks {
		fmt.Fprintf(w, "disk %s\t%s\n", d.Key, strings.TrimSpace(orDash(d.File)+" "+d.Member))
	}
	for _, what := range m.LeftOut {
		fmt.Fprintf(w, "left out\t%s\n", what)
	}
}

// check finds the usual mistakes before the disks are read, which takes long.
func (o *importVM) check(ctx context.Context, c *api.Client, m vmfile.Machine) error {
	for _, d := range m.Disks {
		if _, err := os.Stat(d.File); err != nil {
			return scstore.Hint(fmt.Errorf("its disk %s is not at %q: %w", d.Key, d.File, scstore.ErrNotFound), "say where it is: --disk %s", shell.Quote(d.Key+"=FILE"))
		}
	}
	for _, network := range o.networks {
		if _, err := c.Network(ctx, network); err != nil && network != api.DefaultNetwork {
			return err
		}
	}
	if _, err := c.VM(ctx, m.Name); err == nil {
		return scstore.Hint(scstore.ErrExists, "name another one after the file")
	}
	return nil
}

// create imports the disks, and creates the machine.
func (o *importVM) create(ctx context.Context, e *environ, c *api.Client, m vmfile.Machine) (vm api.VM, err error) {
	var images []string
	defer func() {
		if err == nil || errors.Is(err, scstore.ErrIndeterminate) {
			return
		}
		for _, name := range images {
			if _, left := c.Remove(context.WithoutCancel(ctx), api.KindImage, name, api.RemoveOptions{}); left != nil {
				e.message("image %q is left: %v", name, left)
			}
		}
	}()
	name, beside := m.Name+".image", ""
	for i, d := range m.Disks {
		if _, err := e.importImage(ctx, d.File, name, importOptions{format: d.Format, disk: d.Member, external: o.external, beside: beside}); err != nil {
			return vm, err
		}
		images, name, beside = append(images, name), fmt.Sprintf("%s.image%d", m.Name, i+2), name
	}
	return c.CreateVM(ctx, api.CreateVM{
		Name: m.Name, CPUs: m.CPUs, MemoryBytes: m.MemoryBytes, Image: images[0], MoreImages: images[1:], Networks: o.networks, VMSettings: m.VMSettings,
	})
}
