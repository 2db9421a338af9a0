package volumes

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/storage/folder"
)

// NewMount returns the command "scstore mount".
func NewMount(e *cli.Env) *cobra.Command {
	var options string
	cmd := &cobra.Command{
		Use:   "mount DIR",
		Short: "mount all volumes and images as files",
		Long: `Mount the store on a directory of the host's machine. Volumes and images appear as files. Every
file that a program creates in the mount is a volume, which you can move, place, snapshot
and export over NBD.

The host mounts the directory now and at every start, until you run scstore umount. Only one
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
		Long: `End the mount, now and for later starts. The command fails while a program or a bind mount
uses it. It also works while the host is down, for the user who runs the host.`,
		Args: cli.ExactArgs("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withMountPoint(e, args[0], func(c *api.Client, dir string) (api.Mount, error) {
				m, err := c.Unmount(cmd.Context(), dir)
				if errors.Is(err, scstore.ErrUnreachable) {
					return api.Mount{Dir: dir}, unmountOffline(e, dir, err)
				}
				return m, err
			})
		},
	}
}

// unmountOffline ends the mount of a host on this machine that does not run. For any other host it returns unreachable.
func unmountOffline(e *cli.Env, dir string, unreachable error) error {
	addr, _, err := e.Target()
	if err != nil || addr.Network != "unix" {
		return unreachable
	}
	err = folder.UnmountOffline(filepath.Dir(addr.Address), dir)
	if errors.Is(err, scstore.ErrNotFound) {
		return unreachable
	}
	return err
}

// withMountPoint calls the host with a mount point, which must be an absolute path.
func withMountPoint(e *cli.Env, name string, do func(c *api.Client, dir string) (api.Mount, error)) error {
	dir, err := filepath.Abs(name)
	if err != nil {
		return fmt.Errorf("find the directory %q: %w", name, err)
	}
	return e.WithClient(func(c *api.Client) error {
		m, err := do(c, dir)
		if err != nil {
			return err
		}
		return e.Print(m, func(w io.Writer) { fmt.Fprintln(w, m.Dir) })
	})
}
