package volumes

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// NewMount returns the command "scstore mount".
func NewMount(e *cli.Env) *cobra.Command {
	var options string
	cmd := &cobra.Command{
		Use:   "mount DIR",
		Short: "mount all volumes and images as files",
		Long: `Mount the store on a folder of the host's machine. Volumes and images appear as files. Every
file that a program creates in the mount is a volume, which you can move, place, snapshot
and export over NBD.

The host mounts the folder now and at every start, until you run scstore umount. Only one
host at a time can write a file: the host that last opened it for writing. A reader on any
host sees all writes made before it opened the file.

To mount for a single run of the host, use scstore serve --mount DIR.`,
		Args: cli.ExactArgs("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withMountPoint(e, args[0], func(c *api.Client, dir string) (api.Mount, error) {
				return c.Mount(cmd.Context(), dir, options)
			})
		},
	}
	cmd.Flags().StringVarP(&options, "options", "o", "", "options of mount(8), as in ro,noexec (default: nosuid,nodev)")
	return cmd
}

// NewUmount returns the command "scstore umount".
func NewUmount(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "umount DIR",
		Aliases: []string{"unmount"},
		Short:   "end a mount",
		Args:    cli.ExactArgs("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withMountPoint(e, args[0], func(c *api.Client, dir string) (api.Mount, error) { return c.Unmount(cmd.Context(), dir) })
		},
	}
}

// withMountPoint calls the host with a mount point, which must be an absolute path.
func withMountPoint(e *cli.Env, name string, do func(c *api.Client, dir string) (api.Mount, error)) error {
	dir, err := filepath.Abs(name)
	if err != nil {
		return fmt.Errorf("find the folder %q: %w", name, err)
	}
	return e.WithClient(func(c *api.Client) error {
		m, err := do(c, dir)
		if err != nil {
			return err
		}
		return e.Print(m, func(w io.Writer) { fmt.Fprintln(w, m.Dir) })
	})
}
