package imagefile

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// exported is the result of an export with --json.
type exported struct {
	Name      string   `json:"name"`
	Since     string   `json:"since,omitempty"` // the snapshot that the file had before
	Kind      api.Kind `json:"kind"`
	File      string   `json:"file"`
	SizeBytes int64    `json:"size_bytes"`
	DataBytes int64    `json:"data_bytes"` // written; the rest is holes
}

// NewExport returns the command "export" for volumes or for images.
func NewExport(e *cli.Env, kind api.Kind) *cobra.Command {
	force, since := false, ""
	note := "An image never changes."
	if kind == api.KindVolume {
		note = `The export is crash-consistent: it shows the volume at a single moment, even if a guest
keeps writing.`
	}
	cmd := &cobra.Command{
		Use:   "export NAME FILE",
		Short: fmt.Sprintf("export the %s to a raw file", kind),
		Long: fmt.Sprintf(`Export the %s to a sparse raw file. If FILE is "-", write to standard output.

%s

The file has mode 0600, and gets its final name only when it is complete and synced to disk.`, kind, note),
		Args: cli.ExactArgs("NAME", "FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if since != "" {
				return updateExport(cmd.Context(), e, args[0], since, args[1])
			}
			return export(cmd.Context(), e, kind, args[0], args[1], force)
		},
	}
	if kind == api.KindVolume {
		cmd.Long += `

--since VOL@OLD updates FILE, an earlier export of the snapshot VOL@OLD, to a newer
snapshot. Only the changed ranges are read and written. If the update fails, FILE contains a
mix of both snapshots until the same command succeeds.`
		cmd.Flags().StringVar(&since, "since", "", "update FILE incrementally; it must be an export of this snapshot")
	}
	cmd.Flags().BoolVar(&force, "force", false, "replace FILE if it exists")
	return cmd
}

// export writes one volume or image.
func export(ctx context.Context, e *cli.Env, kind api.Kind, name, file string, force bool) error {
	if file == "-" {
		return exportStdout(ctx, e, kind, name)
	}
	if err := cli.CheckTarget(file, force); err != nil {
		return fmt.Errorf("export to %q: %w", file, err)
	}
	out := exported{Name: name, Kind: kind, File: file}
	err := e.WithClient(func(c *api.Client) error {
		// Get the volume first, so that a wrong name creates no file.
		if err := checkSource(ctx, e, c, kind, name); err != nil {
			return err
		}
		tmp, err := createPartial(filepath.Dir(file))
		if err != nil {
			return fmt.Errorf("export to %q: %v: %w", file, errors.Unwrap(err), scstore.ErrInvalid)
		}
		defer tmp.discard()
		if err := fetchExport(ctx, e, c, &out, tmp.File); err != nil {
			return err
		}
		return publishFile(tmp, file, force)
	})
	if err != nil {
		return err
	}
	e.Message("%s %q is in %s: %s, %s of data", kind, name, file, show.Size(out.SizeBytes), show.Size(out.DataBytes))
	return e.Print(out, nil)
}

// checkSource returns an error if there is nothing of that name. It warns if the export may come from a copy that is behind the owner.
func checkSource(ctx context.Context, e *cli.Env, c *api.Client, kind api.Kind, name string) error {
	v, err := c.Get(ctx, kind, name)
	if w := v.Where; err == nil && v.Kind == api.KindVolume && w != nil && w.Here != "owner" && w.Unknown != "" {
		e.Message("warning: the export may lack the last writes, also flushed ones: %s", w.Unknown)
	}
	return err
}

// fetchExport writes the content to a new file, or the changes to an older one.
func fetchExport(ctx context.Context, e *cli.Env, c *api.Client, out *exported, to *os.File) error {
	var p *show.Progress
	behind := writeBehind{file: to}
	err := c.Export(ctx, out.Kind, out.Name, out.Since,
		func(size int64) error {
			out.SizeBytes = size
			p = show.NewProgress(e, "export "+out.Name, size)
			return fileError(to.Truncate(size))
		},
		func(f api.Frame) error {
			p.At(f.Offset + f.Length)
			if f.Data == nil {
				return fileError(punch(to, f.Offset, f.Length))
			}
			out.DataBytes += f.Length
			return fileError(behind.writeAt(f.Data, f.Offset))
		})
	if p != nil {
		p.End()
	}
	if err != nil {
		return err
	}
	return fileError(to.Sync())
}

// fileError makes clear that the local disk caused the error.
func fileError(err error) error {
	if err == nil {
		return nil
	}
	if cli.IsNoSpace(err) {
		return scstore.Hint(fmt.Errorf("write the file: %w", scstore.ErrNoSpace),
			"free space on the file system of the output file, or choose another path")
	}
	return fmt.Errorf("write the file: %w", err)
}

// publishFile gives a complete file its name, durably.
func publishFile(tmp *partialFile, file string, force bool) error {
	if err := tmp.link(); err != nil {
		return fmt.Errorf("export to %q: %w", file, err)
	}
	place := os.Rename
	if !force {
		place = os.Link // fails if the name exists
	}
	switch err := place(tmp.path, file); {
	case errors.Is(err, os.ErrExist):
		return fmt.Errorf("export to %q: the file: %w", file, scstore.ErrExists)
	case err != nil && !force:
		// The file system does not support links: check again, then rename.
		if err := cli.CheckTarget(file, false); err != nil {
			return fmt.Errorf("export to %q: %w", file, err)
		}
		if err := os.Rename(tmp.path, file); err != nil {
			return fmt.Errorf("export to %q: %w", file, err)
		}
	case err != nil:
		return fmt.Errorf("export to %q: %w", file, err)
	}
	dir, err := os.Open(filepath.Dir(file))
	if err != nil {
		return fmt.Errorf("export to %q: %w", file, err)
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// exportStdout writes raw bytes, including zeros.
func exportStdout(ctx context.Context, e *cli.Env, kind api.Kind, name string) error {
	if e.Stdout.IsTerminal() {
		return scstore.Hint(fmt.Errorf("export: standard output is a terminal: %w", scstore.ErrInvalid),
			"give a file name, or redirect the output")
	}
	if e.JSON {
		return scstore.Hint(fmt.Errorf("export to standard output with --json: %w", cli.ErrUsage), "export to a file, or leave out --json")
	}
	return e.WithClient(func(c *api.Client) error {
		if err := checkSource(ctx, e, c, kind, name); err != nil {
			return err
		}
		w := bufio.NewWriterSize(e.Stdout, copyBytes)
		var p *show.Progress
		at, size := int64(0), int64(0)
		err := c.Export(ctx, kind, name, "",
			func(n int64) error { size, p = n, show.NewProgress(e, "export "+name, n); return nil },
			func(f api.Frame) error {
				if f.Data == nil {
					return nil
				}
				if f.Offset < at {
					return fmt.Errorf("export %q: its parts are out of order: %w", name, scstore.ErrCorrupt)
				}
				if err := writeZeros(w, f.Offset-at); err != nil {
					return err
				}
				at = f.Offset + f.Length
				p.At(at)
				_, err := w.Write(f.Data)
				return err
			})
		if p != nil {
			p.End()
		}
		if err != nil {
			return err
		}
		if err := writeZeros(w, size-at); err != nil {
			return err
		}
		return w.Flush()
	})
}

// writeZeros writes n zeros.
func writeZeros(w io.Writer, n int64) error {
	for n > 0 {
		part := min(n, int64(len(zeroBlock)))
		if _, err := w.Write(zeroBlock[:part]); err != nil {
			return err
		}
		n -= part
	}
	return nil
}
