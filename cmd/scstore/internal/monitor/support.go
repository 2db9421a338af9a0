package monitor

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// bundle is the result of support.
type bundle struct {
	File    string   `json:"file"`
	Missing []string `json:"missing"` // the parts that the host has not given, with the reasons
}

// NewSupport returns the command "scstore support".
func NewSupport(e *cli.Env) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "support FILE.zip",
		Short: "collect a host's diagnostics for a bug report",
		Long: `Collect the status, lists, jobs, events, metrics and profiles of a host in a ZIP file. It also
gets the latest lines of the host's log, including debug lines, whatever the log level is.

The file contains names, addresses, tags and descriptions. It contains no volume data, user
data, keys, tokens or passwords. Run the command before you restart the host, because the
debug lines are kept only in memory. For earlier lines, add journalctl -u scstore.`,
		Args: cli.ExactArgs("FILE"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			if _, err := c.Status(cmd.Context()); err != nil {
				return err
			}
			out := bundle{File: args[0]}
			err := cli.CheckTarget(out.File, force)
			if err == nil {
				out.Missing, err = saveBundle(cmd.Context(), c, out.File)
			}
			if err != nil {
				return fmt.Errorf("write %q: %w", out.File, err)
			}
			for _, m := range out.Missing {
				e.Message("warning: %s", cli.OneLine(m))
			}
			e.Message("wrote %s", out.File)
			return e.Print(out, nil)
		}),
	}
	cmd.Flags().BoolVar(&force, "force", false, "replace FILE if it exists")
	return cmd
}

// saveBundle writes a file that only its owner can read. After an error, a file that had its name is unchanged.
func saveBundle(ctx context.Context, c *api.Client, file string) (missing []string, err error) {
	var content bytes.Buffer
	missing, err = api.WriteBundle(ctx, c, &content)
	if err = errors.Join(err, context.Cause(ctx)); err != nil {
		return nil, err
	}
	return missing, cli.ReplaceFile(file, content.Bytes())
}
