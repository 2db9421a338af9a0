package volumes

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/compute/libvirt"
)

const (
	// hostPatience is how long the start of a domain waits for a host that is starting too, as after a boot.
	hostPatience = 30 * time.Second
	// releasePatience limits the hook after a domain has ended. libvirt blocks that domain meanwhile.
	releasePatience = 10 * time.Second
)

// NewLibvirt returns the command "scstore libvirt" with its subcommands.
func NewLibvirt(e *cli.Env) *cobra.Command {
	return cli.Group("libvirt", "use scstore volumes as disks of libvirt guests, with live migration",
		newLibvirtSetup(e), newLibvirtHook(e))
}

// libvirtSetup has the flags of libvirt setup.
type libvirtSetup struct {
	socket, user   string
	remove, dryRun bool
}

// libvirtReport is the result of libvirt setup.
type libvirtReport struct {
	api.Libvirt
	Files    []string `json:"files"`    // that were written or removed
	Reloaded bool     `json:"reloaded"` // a running daemon was told to look for hooks
	DryRun   bool     `json:"dry_run"`

	Problems []api.Finding `json:"problems,omitempty"` // what AppArmor would still deny
}

func newLibvirtSetup(e *cli.Env) *cobra.Command {
	var o libvirtSetup
	cmd := &cobra.Command{
		Use:   "setup",
		Short: "connect libvirt to the scstore host on this machine",
		Long: `Connect libvirt to the scstore host on this machine. Run the command as root, once on each
machine. It is safe to repeat, and does not disturb running guests.

The command opens an NBD socket for QEMU's user, adds and loads rules for AppArmor,
installs the hook /etc/libvirt/hooks/qemu.d/scstore, and reloads libvirt. From then on,
virsh start moves a domain's volumes to this host unless they have another writer, and virsh
migrate --live moves them with the guest. Domains without scstore disks are not affected.

scstore nbd url NAME --libvirt prints the XML of a disk.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			if o.remove && (o.socket != "" || o.user != "") {
				return cli.UsageError(cmd, "--remove takes neither --socket nor --user")
			}
			r, err := setUpLibvirt(cmd.Context(), e, c, o)
			if err != nil {
				return err
			}
			explainLibvirt(e, r)
			return e.Print(r, func(w io.Writer) {
				if r.Socket != "" {
					fmt.Fprintf(w, "socket\t%s, for user %d\n", r.Socket, r.UID)
				}
				for _, file := range r.Files {
					fmt.Fprintf(w, "file\t%s\n", file)
				}
			})
		}),
	}
	cmd.Flags().StringVar(&o.socket, "socket", "",
		"path of the guests' NBD socket; must be the same on all hosts (default: the current path, or "+libvirt.DefaultSocket+")")
	cmd.Flags().StringVar(&o.user, "user", "", "the user that QEMU runs as (default: from /etc/libvirt/qemu.conf)")
	cmd.Flags().BoolVar(&o.remove, "remove", false, "remove the socket, the rule and the hook")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "list what would change, and change nothing")
	return cmd
}

func explainLibvirt(e *cli.Env, r libvirtReport) {
	switch folder := libvirt.ClosedFolder(r.Libvirt); {
	case r.DryRun:
		e.Message("nothing was changed")
	case r.Socket == "":
		e.Message("libvirt is no longer connected with this host")
	case len(r.Problems) > 0:
		for _, p := range r.Problems {
			e.Message("warning: %s; %s", p.Message, p.Hint)
		}
	case folder != "":
		e.Message("QEMU's user may be unable to reach the socket; if so, run: chmod o+x %s", shell.Operand(folder))
	case r.Reloaded:
		e.Message("libvirt is connected with this host")
	default:
		e.Message("no running libvirt daemon was found; it uses the hook from its next start on")
	}
}

func setUpLibvirt(ctx context.Context, e *cli.Env, c *api.Client, o libvirtSetup) (r libvirtReport, err error) {
	in, err := libvirtInstallation(ctx, e, c, o)
	if err != nil {
		return r, err
	}
	changes, err := in.Plan()
	if err == nil && !o.remove {
		r.Socket = in.Sockets[0]
		r.UID, err = libvirt.QEMUUser("", o.user)
	}
	r.DryRun, r.Files = o.dryRun, []string{}
	for _, change := range changes {
		r.Files = append(r.Files, change.Path)
	}
	if err != nil || o.dryRun {
		return r, err
	}
	if os.Geteuid() != 0 {
		return r, scstore.Hint(fmt.Errorf("change the files of libvirt: %w", scstore.ErrDenied), "run the command as root")
	}
	if _, err := c.SetLibvirt(ctx, r.Libvirt); err != nil {
		return r, err
	}
	for _, change := range changes {
		if err := change.Apply(); err != nil {
			return r, err
		}
	}
	if daemon := libvirt.Daemon(); daemon != nil {
		r.Reloaded, err = true, daemon.Signal(syscall.SIGHUP)
	}
	r.Problems = in.Findings()
	return r, errors.Join(err, in.ReloadProfiles(ctx))
}

// libvirtInstallation finds out how the hook reaches the host.
func libvirtInstallation(ctx context.Context, e *cli.Env, c *api.Client, o libvirtSetup) (in libvirt.Installation, err error) {
	addr, _, err := e.Target()
	if err != nil || addr.Network != "unix" {
		return in, scstore.Hint(fmt.Errorf("the hook needs the unix socket of this machine's host, not %s: %w", addr, scstore.ErrInvalid),
			"add --host %s", shell.Quote("unix:"+filepath.Join(cli.DefaultDir, cli.APISocket)))
	}
	n, err := c.NBD(ctx)
	if err != nil || o.remove {
		return in, err
	}
	socket, socketErr := filepath.Abs(cmp.Or(o.socket, n.Libvirt, libvirt.DefaultSocket))
	path, pathErr := filepath.Abs(addr.Address)
	in.API, in.Sockets = "unix:"+path, []string{socket}
	if own, _ := api.ParseAddr(n.Address); own.Network == "unix" {
		in.Sockets = append(in.Sockets, own.Address)
	}
	in.Program, err = os.Executable()
	return in, errors.Join(err, socketErr, pathErr)
}

func newLibvirtHook(e *cli.Env) *cobra.Command {
	var sockets []string
	cmd := &cobra.Command{
		Use:    "hook OPERATION",
		Short:  "act on a call of libvirt's hook, with the domain's XML on standard input",
		Hidden: true,
		Args:   cli.ExactArgs("OPERATION"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			text, err := io.ReadAll(io.LimitReader(e.Stdin, libvirt.MaxDomainBytes+1))
			if err != nil {
				return err
			}
			domain, err := libvirt.ParseDomain(text)
			if err != nil && slices.ContainsFunc(sockets, func(s string) bool { return bytes.Contains(text, []byte(s)) }) {
				return err
			}
			event, concerns := domain.Event(args[0], sockets)
			if !concerns {
				return nil
			}
			if event.Operation == libvirt.OpRestore || event.Operation == libvirt.OpRelease {
				event.ManagedSave, event.Unsaved = domain.ManagedSave(), libvirt.Unsaved(os.Getenv(libvirt.ReasonVariable))
			}
			err = callHook(cmd.Context(), c, event)
			if err == nil && event.Operation == libvirt.OpRestore {
				_, err = e.Stdout.Write(domain.Remarked(text))
			}
			return err
		}),
	}
	cmd.Flags().StringArrayVar(&sockets, "socket", nil, "an NBD socket of the host")
	return cmd
}

// callHook passes an event to the host. It prints nothing, because libvirt would take that for a new XML.
func callHook(ctx context.Context, c *api.Client, event api.LibvirtEvent) error {
	switch event.Operation {
	case libvirt.OpRestore, libvirt.OpPrepare:
		var err error
		answers := func() bool {
			ctx, cancel := context.WithTimeout(ctx, hostPatience) // a frozen host accepts the connection
			defer cancel()
			_, err = c.Cluster(ctx)
			return err == nil || api.Answered(err)
		}
		if !retry.Until(ctx, hostPatience, answers) {
			return fmt.Errorf("the scstore host does not answer: %w", err)
		}
	case libvirt.OpRelease:
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, releasePatience)
		defer cancel()
	}
	return c.LibvirtHook(ctx, event)
}

// printDiskXML is nbd url --libvirt. A volume is writable in it at any host, because the hook brings the volume there.
func printDiskXML(ctx context.Context, e *cli.Env, c *api.Client, n api.NBD, x api.NBDExport, target string) error {
	own, isUnix := strings.CutPrefix(n.Address, "unix:")
	if n.Libvirt == "" && !isUnix {
		return scstore.Hint(fmt.Errorf("the host has no socket for libvirt: %w", scstore.ErrNotFound), "run scstore libvirt setup first")
	}
	text, err := libvirt.DiskXML(cmp.Or(n.Libvirt, own), x.Name, target, x.Kind != api.KindVolume)
	if err != nil {
		return err
	}
	if n.Libvirt == "" {
		e.Message("QEMU's user may lack access to this socket, and the disk will not follow its guest: run scstore libvirt setup, " +
			"and then this command again")
	} else if err := c.OfferToLibvirt(ctx, api.LibvirtOffer{Export: x.Name}); errors.Is(err, scstore.ErrDenied) {
		e.Message("a domain gets this disk at its next start; to add it to a running one, run this command on the domain's host")
	} else if err != nil {
		return err
	}
	return show.XML(e, libvirt.WithReconnect(ctx, text))
}
