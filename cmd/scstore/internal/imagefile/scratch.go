package imagefile

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// scratch is where an import unpacks a disk.
type scratch struct {
	dir      string
	maxBytes int64
	remedy   string // if that fails
}

// scratchFor returns the folder that an encrypted host on this machine offers, and otherwise cli.ScratchFolder. An import leaves half
// of the host's free space to its guests, and to the image itself.
func scratchFor(ctx context.Context, e *cli.Env) scratch {
	var status api.Status
	if addr, _, err := e.Target(); err == nil && addr.Network == "unix" {
		_ = e.WithClient(func(c *api.Client) (err error) { // The import itself reports a host that does not answer.
			status, err = c.Status(ctx)
			return err
		})
	}
	if _, err := os.Stat(status.ScratchDir); errors.Is(err, fs.ErrNotExist) { // The socket may be forwarded from another machine.
		return scratch{cli.ScratchFolder(), math.MaxInt64, "set TMPDIR to a directory with more space, or unpack the file first"}
	}
	const remedy = "an encrypted host unpacks in its data directory, with half of the free space: free some, or unpack the file first"
	return scratch{status.ScratchDir, status.Store.DiskFreeBytes / 2, remedy}
}

// writeError makes clear that the local disk caused the error.
func (s scratch) writeError(err error) error {
	if err != nil && cli.IsNoSpace(err) {
		return scstore.Hint(fmt.Errorf("write the temporary file: %w", scstore.ErrNoSpace), "%s", s.remedy)
	}
	if err != nil {
		return fmt.Errorf("write the temporary file: %w", err)
	}
	return nil
}
