package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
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

func newExport(e *environ, kind api.Kind) *cobra.Command {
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

The file gets its final name only when it is complete and synced to disk.`, kind, note),
		Args: exactArgs("NAME", "FILE"),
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
func export(ctx context.Context, e *environ, kind api.Kind, name, file string, force bool) error {
	if file == "-" {
		return exportStdout(ctx, e, kind, name)
	}
	if err := checkTarget(file, force); err != nil {
		return fmt.Errorf("export to %q: %w", file, err)
	}
	out := exported{Name: name, Kind: kind, File: file}
	err := e.withClient(func(c *api.Client) error {
		// Get the volume first, so that a wrong name creates no file.
		if _, err := c.Get(ctx, kind, name); err != nil {
			return err
		}
		tmp, err := os.CreateTemp(filepath.Dir(file), ".scstore-*.partial")
		if err != nil {
			return fmt.Errorf("export to %q: %v: %w", file, errors.Unwrap(err), scstore.ErrInvalid)
		}
		defer func() {
			_ = tmp.Close()           // Sync has returned any relevant error
			_ = os.Remove(tmp.Name()) // renamed already, if all went well
		}()
		if err := fetchExport(ctx, e, c, &out, tmp); err != nil {
			return err
		}
		return publishFile(tmp, file, force)
	})
	if err != nil {
		return err
	}
	e.message("%s %q is in %s: %s, %s of data", kind, name, file, humanSize(out.SizeBytes), humanSize(out.DataBytes))
	return e.print(out, nil)
}

// fetchExport writes the content to a new file, or the changes to an older one.
func fetchExport(ctx context.Context, e *environ, c *api.Client, out *exported, to *os.File) error {
	var p *progress
	err := c.Export(ctx, out.Kind, out.Name, out.Since,
		func(size int64) error {
			out.SizeBytes = size
			p = newProgress(e, "export "+out.Name, size)
			return fileError(to.Truncate(size))
		},
		func(f api.Frame) error {
			p.at(f.Offset + f.Length)
			if f.Data == nil {
				return fileError(punch(to, f.Offset, f.Length))
			}
			_, err := to.WriteAt(f.Data, f.Offset)
			out.DataBytes += f.Length
			return fileError(err)
		})
	if p != nil {
		p.end()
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
	if isNoSpace(err) {
		return scstore.Hint(fmt.Errorf("write the file: %w", scstore.ErrNoSpace), "free space on the file system of the output file, or choose another path")
	}
	return fmt.Errorf("write the file: %w", err)
}

// checkTarget refuses early what publishFile would refuse at the end.
func checkTarget(file string, force bool) error {
	info, err := os.Lstat(file)
	switch {
	case file == "" || strings.HasSuffix(file, "/"):
		return scstore.Hint(fmt.Errorf("the path has no file name: %w", scstore.ErrInvalid), "name the file to write")
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%v: %w", errors.Unwrap(err), scstore.ErrInvalid)
	case info.IsDir():
		return scstore.Hint(fmt.Errorf("it is a directory: %w", scstore.ErrInvalid), "name the file to write")
	case !info.Mode().IsRegular():
		return scstore.Hint(fmt.Errorf("it is not a regular file: %w", scstore.ErrInvalid), "export to standard output, and use a pipe: scstore ... export NAME - | dd of=%s bs=1M", shell.Quote(file))
	case !force:
		return scstore.Hint(fmt.Errorf("the file: %w", scstore.ErrExists), "choose another name, or replace it with --force")
	}
	return nil
}

// publishFile gives a complete file its name, durably.
func publishFile(tmp *os.File, file string, force bool) error {
	if err := tmp.Chmod(0o666 &^ umask()); err != nil {
		return fmt.Errorf("export to %q: %w", file, err)
	}
	place := os.Rename
	if !force {
		place = os.Link // fails if the name exists
	}
	switch err := place(tmp.Name(), file); {
	case errors.Is(err, os.ErrExist):
		return fmt.Errorf("export to %q: the file: %w", file, scstore.ErrExists)
	case err != nil && !force:
		// The file system does not support links: check again, then rename.
		if err := checkTarget(file, false); err != nil {
			return fmt.Errorf("export to %q: %w", file, err)
		}
		if err := os.Rename(tmp.Name(), file); err != nil {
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
func exportStdout(ctx context.Context, e *environ, kind api.Kind, name string) error {
	if e.stdout.isTerminal() {
		return scstore.Hint(fmt.Errorf("export: standard output is a terminal: %w", scstore.ErrInvalid), "give a file name, or redirect the output")
	}
	if e.json {
		return scstore.Hint(fmt.Errorf("export to standard output with --json: %w", errUsage), "export to a file, or leave out --json")
	}
	return e.withClient(func(c *api.Client) error {
		w := bufio.NewWriterSize(e.stdout, copyBytes)
		var p *progress
		at, size := int64(0), int64(0)
		err := c.Export(ctx, kind, name, "",
			func(n int64) error { size, p = n, newProgress(e, "export "+name, n); return nil },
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
				p.at(at)
				_, err := w.Write(f.Data)
				return err
			})
		if p != nil {
			p.end()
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
