package vms

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/imagefile"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/compute/vmfile"
)

// importVM has the flags of "vm import".
type importVM struct {
	disks                       []string // KEY=FILE
	networks                    []string
	configuration, memory, uuid string
	cpus                        int
	settings                    vmSettings
	external                    bool
	dryRun                      bool
}

// importedVM is the result of "vm import".
type importedVM struct {
	Read   vmfile.Machine `json:"read"`
	DryRun bool           `json:"dry_run"`
	VM     *api.VM        `json:"vm,omitempty"`
}

func newVMImport(e *cli.Env) *cobra.Command {
	var o importVM
	cmd := &cobra.Command{
		Use:   "import FILE [VM]",
		Short: "import a virtual machine from libvirt, Proxmox, VMware or VirtualBox",
		Long: `Import a virtual machine from a libvirt domain (virsh dumpxml), a Proxmox configuration
(/etc/pve/qemu-server/ID.conf), an OVF or an OVA. Shut down the original VM first. Its disks
become the images VM.image, VM.image2 and so on, and the new VM uses clones of them. The
command lists every setting that it does not import. Flags such as --firmware and --memory
override the imported settings. A failed import leaves nothing behind.

The command reads any disk file that the VM definition refers to, anywhere on this machine.
Run it with --dry-run first to list these files. Use --disk to read a disk from another
file.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				return nil
			}
			return cli.ExactArgs("FILE", "VM")(cmd, args)
		},
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			m, err := o.read(cmd.Context(), args[0])
			if err == nil {
				err = o.override(e, cmd, &m)
			}
			if err != nil {
				return fmt.Errorf("import %q: %w", args[0], err)
			}
			if len(args) > 1 {
				m.Name = args[1]
			}
			if m.Name == "" {
				return cli.UsageError(cmd, "the file does not contain a VM name: add a name after the file argument")
			}
			return o.run(cmd.Context(), e, c, m)
		}),
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.disks, "disk", nil, "location of a disk as KEY=FILE, such as scsi0=/tmp/disk.qcow2; --dry-run shows the keys")
	f.StringArrayVar(&o.networks, "net", nil, "network to connect the VM to; may be repeated")
	f.StringVar(&o.configuration, "configuration", "", "OVF configuration to import (default: the OVF's default)")
	f.IntVar(&o.cpus, "cpus", 0, "number of processors")
	f.StringVar(&o.memory, "memory", "", "amount of memory, such as 2G")
	f.StringVar(&o.uuid, "uuid", "", "the VM's UUID, which the guest sees in SMBIOS")
	o.settings.declare(f)
	f.BoolVar(&o.external, "allow-external", false, "also read the backing files of the VM's disks")
	f.BoolVar(&o.dryRun, "dry-run", false, "report what would be imported, and change nothing")
	return cmd
}

// read returns the VM in a file, with the paths of its disks as far as they are known.
func (o *importVM) read(ctx context.Context, path string) (m vmfile.Machine, err error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return m, scstore.Hint(fmt.Errorf("no such file: %w", scstore.ErrNotFound),
			"check the path; the file is read by this command, not by the host")
	} else if err != nil {
		return m, fmt.Errorf("%v: %w", errors.Unwrap(err), scstore.ErrInvalid)
	}
	defer f.Close()
	m, err = vmfile.Read(f, o.configuration)
	if err != nil {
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
	if !o.dryRun && slices.ContainsFunc(m.Disks, func(d vmfile.Disk) bool { return d.Storage != "" }) {
		if err := imagefile.CheckProxmoxVM(ctx, proxmoxID(path, m.Disks)); err != nil {
			return m, err
		}
	}
	if m.Cards > len(o.networks) {
		m.LeftOut = append(m.LeftOut, fmt.Sprintf("%d network cards: name their networks with --net", m.Cards-len(o.networks)))
	}
	return m, nil
}

// proxmoxNumber finds the number of a VM in the name of its configuration, or in that of one of its volumes.
var proxmoxNumber = regexp.MustCompile(`^(\d+)\.conf$|\bvm-(\d+)-`)

// proxmoxID returns the number of a VM of Proxmox; empty if nothing shows it.
func proxmoxID(path string, disks []vmfile.Disk) string {
	names := []string{filepath.Base(path)}
	for _, d := range disks {
		names = append(names, d.Storage)
	}
	for _, name := range names {
		if m := proxmoxNumber.FindStringSubmatch(name); m != nil {
			return m[1] + m[2]
		}
	}
	return ""
}

// override replaces the parts of a VM that flags name.
func (o *importVM) override(e *cli.Env, cmd *cobra.Command, m *vmfile.Machine) error {
	s, err := o.settings.read(cmd)
	given := cmd.Flags().Changed
	m.CPUs, m.CDROM, m.Boot, m.Tags = cmp.Or(o.cpus, m.CPUs), s.CDROM, s.Boot, append(m.Tags, s.Tags...)
	m.Firmware, m.DiskBus, m.NIC = cmp.Or(s.Firmware, m.Firmware), cmp.Or(s.DiskBus, m.DiskBus), cmp.Or(s.NIC, m.NIC)
	m.CPU, m.Machine, m.OS, m.Description = s.CPU, cmp.Or(s.Machine, m.Machine), cmp.Or(s.OS, m.OS), cmp.Or(s.Description, m.Description)
	if given("secure-boot") {
		m.SecureBoot = s.SecureBoot
		if s.SecureBoot {
			m.Machine = s.Machine
		}
	}
	if given("tpm") {
		m.TPM = s.TPM
	}
	if given("uuid") {
		m.UUID = o.uuid
	}
	if given("autostart") || given("start-order") {
		m.Autostart = s.Autostart
	}
	if err == nil && given("memory") {
		m.MemoryBytes, err = flags.Size(e, "--memory", o.memory, 1<<20)
	}
	return err
}

func (o *importVM) run(ctx context.Context, e *cli.Env, c *api.Client, m vmfile.Machine) error {
	if o.dryRun {
		return e.Print(importedVM{Read: m, DryRun: true}, func(w io.Writer) { printForeign(w, m) })
	}
	if err := o.check(ctx, e, c, &m); err != nil {
		return fmt.Errorf("import virtual machine %q: %w", m.Name, err)
	}
	out := importedVM{Read: m}
	vm, err := o.create(ctx, e, c, m)
	if err != nil {
		return err
	}
	outlineVM(e, vm)
	for _, what := range m.LeftOut {
		e.Message("left out: %s", what)
	}
	out.VM = &vm
	return e.Print(out, nil)
}

func printForeign(w io.Writer, m vmfile.Machine) {
	fmt.Fprintf(w, "name\t%s\ncpus\t%d\nmemory\t%s\n", m.Name, m.CPUs, show.Size(m.MemoryBytes))
	fmt.Fprintf(w, "devices\tfirmware %s, disks %s, network cards %s\n", m.Firmware, m.DiskBus, m.NIC)
	fmt.Fprintf(w, "platform\t%s\n", strings.Join(platformOf(m.VMSettings), ", "))
	if m.UUID != "" {
		fmt.Fprintf(w, "uuid\t%s\n", m.UUID)
	}
	for _, d := range m.Disks {
		fmt.Fprintf(w, "disk %s\t%s\n", d.Key, strings.TrimSpace(show.OrDash(d.File)+" "+d.Member))
	}
	for _, what := range m.LeftOut {
		fmt.Fprintf(w, "left out\t%s\n", what)
	}
}

// check finds the mistakes before the disks are copied, which takes long.
func (o *importVM) check(ctx context.Context, e *cli.Env, c *api.Client, m *vmfile.Machine) error {
	for _, d := range m.Disks {
		where := "give the path of the disk: --disk " + shell.Quote(d.Key+"=FILE")
		if d.Elsewhere != "" {
			return scstore.Hint(fmt.Errorf("its disk %s is at %q, not beside the description: %w", d.Key, d.Elsewhere, scstore.ErrInvalid),
				"%s", where)
		}
		if _, err := os.Stat(d.File); err != nil {
			return scstore.Hint(fmt.Errorf("its disk %s is not at %q: %w", d.Key, d.File, scstore.ErrNotFound), "%s", where)
		}
	}
	for _, network := range o.networks {
		if _, err := c.Network(ctx, network); err != nil && network != api.DefaultNetwork {
			return err
		}
	}
	if _, err := c.VM(ctx, m.Name); err == nil {
		return scstore.Hint(scstore.ErrExists, "add a different VM name after the file argument")
	}
	if _, err := c.Get(ctx, api.KindVolume, m.Name); err == nil {
		return scstore.Hint(fmt.Errorf("a volume has the same name: %w", scstore.ErrExists),
			"add a different VM name after the file argument")
	}
	if err := o.checkDefinition(ctx, c, m); err != nil {
		return err
	}
	for i, d := range m.Disks {
		if err := imagefile.CheckDisk(ctx, e, d, o.external, i == 0 && m.Firmware == "bios" && m.CDROM == ""); err != nil {
			return fmt.Errorf("its disk %s, %q: %w", d.Key, d.File, err)
		}
	}
	return nil
}

// checkDefinition lets the host judge the VM. A second import of one description gets a UUID of its own.
func (o *importVM) checkDefinition(ctx context.Context, c *api.Client, m *vmfile.Machine) error {
	req := o.request(m, imageNames(m.Name, 1, len(m.Disks)))
	req.DryRun = true
	_, err := c.CreateVM(ctx, req)
	if errors.Is(err, scstore.ErrExists) && m.UUID != "" && o.uuid == "" {
		m.UUID, m.LeftOut = "", append(m.LeftOut, "its UUID, which another VM has")
		return o.checkDefinition(ctx, c, m)
	}
	return err
}

// imageNames returns the names of the images of a VM's disks, for its nth import.
func imageNames(vm string, n, disks int) []string {
	if n > 1 {
		vm = fmt.Sprint(vm, ".", n)
	}
	names := []string{vm + ".image"}
	for i := 2; i <= disks; i++ {
		names = append(names, fmt.Sprint(vm, ".image", i))
	}
	return names
}

// freeImageNames returns names that no image has. Those of an earlier import outlast its VM, and may have other clones.
func freeImageNames(ctx context.Context, e *cli.Env, c *api.Client, m *vmfile.Machine) []string {
	for n := 1; ; n++ {
		names := imageNames(m.Name, n, len(m.Disks))
		i := slices.IndexFunc(names, func(name string) bool {
			_, err := c.Get(ctx, api.KindImage, name)
			return err == nil
		})
		if i < 0 {
			return names
		}
		e.Message("image %q is from an earlier import, and stays; to remove it: scstore image rm %s", names[i], shell.Operand(names[i]))
	}
}

func (o *importVM) request(m *vmfile.Machine, images []string) api.CreateVM {
	return api.CreateVM{
		Name: m.Name, UUID: m.UUID, CPUs: m.CPUs, MemoryBytes: m.MemoryBytes, Image: images[0],
		MoreImages: images[1:], Networks: o.networks, VMSettings: m.VMSettings,
	}
}

// create imports the disks, and creates the VM.
func (o *importVM) create(ctx context.Context, e *cli.Env, c *api.Client, m vmfile.Machine) (vm api.VM, err error) {
	var images []string
	defer func() {
		if err == nil || errors.Is(err, scstore.ErrIndeterminate) {
			return
		}
		for _, name := range images {
			if _, left := c.Remove(context.WithoutCancel(ctx), api.KindImage, name, api.RemoveOptions{}); left != nil {
				e.Message("image %q is left: %v", name, left)
			}
		}
	}()
	beside := ""
	for i, name := range freeImageNames(ctx, e, c, &m) {
		d := m.Disks[i]
		options := imagefile.Options{Format: d.Format, Disk: d.Member, External: o.external, Beside: beside}
		if _, err := imagefile.Import(ctx, e, d.File, name, options); err != nil {
			return vm, err
		}
		images, beside = append(images, name), name
	}
	return c.CreateVM(ctx, o.request(&m, images))
}
