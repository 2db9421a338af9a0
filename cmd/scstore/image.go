package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/diskfile"
)

func newImage(e *environ) *cobra.Command {
	return group("image", "manage images: read-only disks that volumes are cloned from",
		newImport(e), newExport(e, api.KindImage), newList(e, api.KindImage), newInfo(e, api.KindImage), newRename(e, api.KindImage), newRemove(e, api.KindImage))
}

// importOptions are the flags of an import.
type importOptions struct {
	format   string
	size     string
	disk     string
	external bool
	beside   string
}

func newImport(e *environ) *cobra.Command {
	var o importOptions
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
             size; another format is unpacked into TMPDIR first

Formats can be nested, as in disk.qcow2.xz, or disk.raw in a .tar.gz. Other files (zip, 7z,
backups, saved states, ...) are refused; --format raw takes the bytes unchanged. FILE may be
"-" for standard input; a pipe of raw bytes needs --size.

A truncated image, or one that a VM has open, is refused. Zeros take no space. The image is
durable when the command returns; a failed or interrupted import leaves nothing behind.

A file that refers to other files (a backing file, a separate extent) is read only with
--allow-external, because an untrusted image could point at any file on this machine.`,
		Args: exactArgs("FILE", "NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := importImage(cmd.Context(), e, args[0], args[1], o)
			if err != nil {
				return err
			}
			return e.print(v, nil)
		},
	}
	cmd.Flags().StringVar(&o.format, "format", "", "format of the disk: "+strings.Join(qemuFormats, ", ")+" (default: detected from the content)")
	cmd.Flags().StringVar(&o.size, "size", "", "exact size of the disk, for raw bytes from a pipe")
	cmd.Flags().StringVar(&o.disk, "disk", "", "the archive member to import, if the archive has several disks")
	cmd.Flags().BoolVar(&o.external, "allow-external", false, "also read the other files that FILE refers to")
	cmd.Flags().StringVar(&o.beside, "beside", "", "store the image in the same consensus group as this image or volume, so that one VM can use clones of both")
	return cmd
}

// importImage imports one file.
func importImage(ctx context.Context, e *environ, file, name string, o importOptions) (v api.Volume, err error) {
	if err := checkFormat(o.format); err != nil {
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
		e.message("import %q: %d bytes, padded by %d zeros to a multiple of %d", file, src.sizeBytes, n, scstore.BlockSize)
	}
	err = e.withClient(func(c *api.Client) (err error) {
		p := newProgress(e, "import "+name, src.sizeBytes)
		v, err = c.ImportBeside(api.WithImportDataBytes(ctx, src.dataBytes), name, o.beside, padded, func(ctx context.Context, out *api.StreamWriter) error {
			return src.fill(ctx, out, p.at)
		})
		p.end()
		if err != nil {
			return err
		}
		v.PaddedBytes = padded - src.sizeBytes
		e.message("image %q: %s, %s of data", v.Name, humanSize(v.SizeBytes), dataSize(v.DataBytes))
		return nil
	})
	return v, err
}

// checkSizeFlag compares the --size flag with the size of the disk.
func checkSizeFlag(e *environ, text string, diskBytes int64) error {
	if text == "" {
		return nil
	}
	n, err := sizeFlag(e, "--size", text, diskfile.SectorSize)
	if err == nil && n != diskBytes {
		err = scstore.Hint(fmt.Errorf("--size is %d bytes, the disk has %d: %w", n, diskBytes, scstore.ErrInvalid), "leave out --size: the size is detected from the file")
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
			"the maximum disk size is %d bytes (%s)", int64(scstore.MaxVolumeBytes), humanSize(scstore.MaxVolumeBytes))
	case n%diskfile.SectorSize != 0:
		return 0, scstore.Hint(fmt.Errorf("%d bytes is not a multiple of %d, so the file is not a disk image: %w", n, diskfile.SectorSize, scstore.ErrInvalid),
			"if the file is truncated, fetch it again; if only zeros are missing at its end, add them with truncate -s %%%d", diskfile.SectorSize)
	}
	return (n + scstore.BlockSize - 1) / scstore.BlockSize * scstore.BlockSize, nil
}
