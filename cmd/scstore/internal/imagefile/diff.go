package imagefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// difference is the result of volume diff with --json.
type difference struct {
	Name         string      `json:"name"`
	Since        string      `json:"since"`
	ChangedBytes int64       `json:"changed_bytes"`
	Ranges       []api.Range `json:"ranges"`
}

// NewDiff returns the command "scstore volume diff".
func NewDiff(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "diff VOL@A VOL@B",
		Short: "list the byte ranges written between two snapshots",
		Long: `List the ranges of a volume that were written between two of its snapshots, in bytes.
Some of them may have the same content as before.

volume export --since writes only these ranges.`,
		Args: cli.ExactArgs("VOL@A", "VOL@B"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			out := difference{Since: args[0], Name: args[1], Ranges: []api.Range{}}
			for next, more := int64(0), true; more; {
				d, err := c.Diff(cmd.Context(), out.Name, out.Since, next)
				if err != nil {
					return err
				}
				for _, r := range d.Ranges {
					out.ChangedBytes += r.LengthBytes
				}
				out.Ranges = append(out.Ranges, d.Ranges...)
				next, more = d.NextBytes, d.NextBytes != 0
			}
			e.Message("%s in %s", show.Size(out.ChangedBytes), plural.Count(len(out.Ranges), "range"))
			return e.Print(out, func(w io.Writer) {
				fmt.Fprintln(w, "OFFSET\tLENGTH")
				for _, r := range out.Ranges {
					fmt.Fprintf(w, "%d\t%d\n", r.OffsetBytes, r.LengthBytes)
				}
			})
		}),
	}
}

// updateExport turns the export of an older snapshot into that of a newer one. A file that was updated in
// part becomes complete when the command is repeated, because it writes the same ranges again.
func updateExport(ctx context.Context, e *cli.Env, name, since, file string) error {
	out := exported{Name: name, Since: since, Kind: api.KindVolume, File: file}
	to, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return scstore.Hint(fmt.Errorf("update %q: %v: %w", file, err, scstore.ErrInvalid), "FILE must be an export of %s", since)
	}
	defer to.Close() // Sync returns any relevant error
	err = e.WithClient(func(c *api.Client) error {
		if err := checkExport(ctx, c, to, since, name); err != nil {
			return err
		}
		return fetchExport(ctx, e, c, &out, to)
	})
	if err != nil {
		return fmt.Errorf("update %q: %w", file, err)
	}
	e.Message("%s is %q now: %s of data were written", file, name, show.Size(out.DataBytes))
	return e.Print(out, nil)
}

// checkExport refuses, before anything is changed, snapshots that cannot be compared, and files that
// cannot be an export of one of them.
func checkExport(ctx context.Context, c *api.Client, file *os.File, since, name string) error {
	if _, err := c.Diff(ctx, name, since, 0); err != nil {
		return err
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	for _, snapshot := range []string{since, name} {
		size, err := exportSize(ctx, c, snapshot)
		if err != nil {
			return err
		}
		if info.Mode().IsRegular() && info.Size() == size {
			return nil
		}
	}
	return scstore.Hint(fmt.Errorf("the file has %d bytes, unlike %s: %w", info.Size(), since, scstore.ErrInvalid),
		"export the snapshot to a new file, without --since")
}

// exportSize returns the exact length of an export, which it begins and breaks off. In a listing, the
// sizes of files are rounded to blocks.
func exportSize(ctx context.Context, c *api.Client, name string) (size int64, err error) {
	enough := errors.New("the size is known")
	err = c.Export(ctx, api.KindVolume, name, "", func(n int64) error {
		size = n
		return enough
	}, nil)
	if errors.Is(err, enough) {
		err = nil
	}
	return size, err
}
