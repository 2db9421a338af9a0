package imagefile

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/compute/vmfile"
	"scstore/internal/storage/diskfile"
	"scstore/vmm"
)

// Options are the flags of an import.
type Options struct {
	Format   string // the format of the disk; empty to detect it
	Disk     string // the member to import, if an archive has several disks
	External bool   // whether the files that the file refers to may be read
	Beside   string // the image or volume whose consensus group gets the image
	size     string
}

// NewImport returns the command "scstore image import".
func NewImport(e *cli.Env) *cobra.Command {
	var o Options
	cmd := &cobra.Command{
		Use:   "import FILE NAME",
		Short: "import a disk file as an image",
		Long: `Import a disk file as an image. The format is detected from the content, not from the name:

  raw        a plain disk; a VHD of fixed size loses its footer
  qcow2, vmdk, vdi, vhdx, vpc (VHD)
             converted by qemu-img on the fly, without a temporary copy
  OVA, tar   the disk in it; --disk names it if there are several
  gzip, xz, zstd, bzip2, lz4
             unpacked on the fly. A raw disk is read twice unless --size gives its
             size; another format is unpacked into TMPDIR or /var/tmp first, or
             into the data directory on an encrypted host

Formats can be nested, as in disk.qcow2.xz, or disk.raw in a .tar.gz. Other files (zip, 7z,
backups, saved states, ...) are refused; --format raw takes the bytes unchanged. FILE may be
"-" for standard input; a pipe of raw bytes needs --size.

A truncated image, or one that a VM has open, is refused. Zeros take no space. The image is
durable when the command returns; a failed or interrupted import leaves nothing behind.

A file that refers to other files (a backing file, a separate extent) is read only with
--allow-external, because an untrusted image could point at any file on this machine.`,
		Args: cli.ExactArgs("FILE", "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := Import(cmd.Context(), e, args[0], args[1], o)
			if err != nil {
				return err
			}
			return e.Print(v, nil)
		},
	}
	cmd.Flags().StringVar(&o.Format, "format", "",
		"format of the disk: "+strings.Join(qemuFormats, ", ")+" (default: detected from the content)")
	cmd.Flags().StringVar(&o.size, "size", "", "exact size of the disk, for raw bytes from a pipe")
	cmd.Flags().StringVar(&o.Disk, "disk", "", "the archive member to import, if the archive has several disks")
	cmd.Flags().BoolVar(&o.External, "allow-external", false, "also read the other files that FILE refers to")
	cmd.Flags().StringVar(&o.Beside, "beside", "",
		"an image or a volume that one VM will use together with this image; the VM then needs no full copy of either")
	return cmd
}

// Import imports the disk in a file as an image with the given name. The file "-" is standard input.
func Import(ctx context.Context, e *cli.Env, file, name string, o Options) (v api.Volume, err error) {
	if err := checkFormat(o.Format); err != nil {
		return v, fmt.Errorf("import %q: %w", file, err)
	}
	src, err := openSource(ctx, e, file, o)
	if err != nil {
		return v, fmt.Errorf("import %q: %w", file, err)
	}
	defer src.close()
	if err := checkSizeFlag(e, o.size, src.sizeBytes); err != nil {
		return v, fmt.Errorf("import %q: %w", file, err)
	}
	padded, err := checkSize(src.sizeBytes)
	if err != nil {
		return v, fmt.Errorf("import %q: %w", file, err)
	}
	if n := padded - src.sizeBytes; n > 0 {
		e.Message("import %q: %d bytes, padded by %d zeros to a multiple of %d", file, src.sizeBytes, n, scstore.BlockSize)
	}
	err = e.WithClient(func(c *api.Client) (err error) {
		p := show.NewProgress(e, "import "+name, src.sizeBytes)
		fill := func(ctx context.Context, out *api.StreamWriter) error { return src.fill(ctx, out, p.At) }
		v, err = c.ImportBeside(api.WithImportDataBytes(ctx, src.dataBytes), name, o.Beside, padded, fill)
		p.End()
		if err != nil {
			return err
		}
		v.PaddedBytes = padded - src.sizeBytes
		e.Message("image %q: %s, %s of data", v.Name, show.Size(v.SizeBytes), show.DataSize(v.DataBytes))
		return nil
	})
	return v, err
}

// checkSizeFlag compares the --size flag with the size of the disk.
func checkSizeFlag(e *cli.Env, text string, diskBytes int64) error {
	if text == "" {
		return nil
	}
	n, err := flags.Size(e, "--size", text, diskfile.SectorSize)
	if err == nil && n != diskBytes {
		err = scstore.Hint(fmt.Errorf("--size is %d bytes, the disk has %d: %w", n, diskBytes, scstore.ErrInvalid),
			"leave out --size: the size is detected from the file")
	}
	return err
}

// checkSize returns the image size for a disk of n bytes.
func checkSize(n int64) (int64, error) {
	switch {
	case n == 0:
		return 0, scstore.Hint(fmt.Errorf("it is empty: %w", scstore.ErrInvalid), "name a disk image")
	case n < 0 || n > scstore.MaxVolumeBytes:
		return 0, scstore.Hint(fmt.Errorf("a disk of %d bytes: %w", n, scstore.ErrInvalid),
			"the maximum disk size is %d bytes (%s)", int64(scstore.MaxVolumeBytes), show.Size(scstore.MaxVolumeBytes))
	case n%diskfile.SectorSize != 0:
		return 0, scstore.Hint(fmt.Errorf("%d bytes is not a multiple of %d, so the file is not a disk image: %w",
			n, diskfile.SectorSize, scstore.ErrInvalid),
			"if the file is truncated, fetch it again; if only zeros are missing at its end, add them with truncate -s %%%d",
			diskfile.SectorSize)
	}
	return (n + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize, nil
}

// CheckDisk opens a disk as its import does. bios says that a BIOS has to boot it.
func CheckDisk(ctx context.Context, e *cli.Env, d vmfile.Disk, external, bios bool) error {
	if err := checkFormat(d.Format); err != nil {
		return err
	}
	src, err := openSource(ctx, e, d.File, Options{Format: d.Format, Disk: d.Member, External: external})
	if err != nil {
		return err
	}
	defer src.close()
	if _, err := checkSize(src.sizeBytes); err != nil || !bios {
		return err
	}
	if sector, err := src.firstSector(ctx); err != nil || vmm.Bootable(sector) {
		return err
	}
	return scstore.Hint(fmt.Errorf("it has no boot loader for a BIOS: %w", scstore.ErrInvalid), "try --firmware uefi")
}
