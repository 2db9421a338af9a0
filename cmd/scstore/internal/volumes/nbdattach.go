package volumes

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/nbd/kernel"
)

func newNBDAttach(e *cli.Env) *cobra.Command {
	connections := 4
	cmd := &cobra.Command{
		Use:   "attach NAME /dev/nbdN",
		Short: "attach a volume as a block device on this machine",
		Long: `Attach a volume, an image or a snapshot as a block device, through the kernel's NBD driver.
Run the command as root on the host's machine. It needs Linux 5.14 or later, and modprobe
nbd.

The command keeps running and reconnects when scstore restarts. Requests wait for up to five
minutes meanwhile; with nbd-client they would fail. To detach the device, unmount it, and
then end the command with Ctrl-C or SIGTERM.

If the volume moves to another host, all requests to the device fail from then on.`,
		Args: cli.ExactArgs("NAME", "/dev/nbdN"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			n, x, err := findExport(cmd.Context(), c, args[0])
			if err != nil {
				return err
			}
			// The host has to see this process, to keep it from a volume that has changed without it.
			if addr, _, _ := e.Target(); addr.Network != "unix" || !strings.HasPrefix(n.Address, "unix:") {
				return scstore.Hint(fmt.Errorf("attach %q: this needs the host's unix sockets: %w", x.Name, scstore.ErrInvalid),
					"run the command on the host's machine, or use nbd-client")
			}
			d, err := kernel.Attach(cmd.Context(), x.URL, args[1], connections)
			if err != nil {
				return err
			}
			e.Message("%s is %q (%s) until this command ends", args[1], x.Name, access(x))
			printed := e.Print(x, nil)
			d.Keep(cmd.Context(), func(err error) {
				if err != nil {
					e.Message("%s waits for its host: %v", args[1], err)
				} else {
					e.Message("%s is connected again", args[1])
				}
			})
			return errors.Join(printed, d.Close())
		}),
	}
	cmd.Flags().IntVar(&connections, "connections", connections, "number of parallel NBD connections")
	return cmd
}
