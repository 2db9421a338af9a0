package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// shortID is how much of an id the trash shows. Its commands accept any beginning.
const shortID = 8

// NewTrash returns the command "scstore trash" with its subcommands.
func NewTrash(e *cli.Env) *cobra.Command {
	return cli.Group("trash", "list and purge removed volumes and VMs", &cobra.Command{
		Use:   "ls",
		Short: "list the removed volumes and VMs",
		Long: `List the removed volumes and VMs, most recent first. Restore them with scstore volume
undelete or scstore vm undelete.

PROMISED shows whether a history policy guarantees that the entry is kept until the time
shown. Other entries are purged earlier if a host needs the space, or if you run scstore gc.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.ListRemoved(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(list, func(w io.Writer) { printRemoved(w, list) })
		}),
	}, newTrashRemove(e))
}

func printRemoved(w io.Writer, list []api.Removed) {
	fmt.Fprintln(w, "NAME\tKIND\tID\tSIZE\tREMOVED\tUNTIL\tPROMISED")
	for _, r := range list {
		promised := "no"
		if r.Promised {
			promised = "yes"
		}
		fmt.Fprintf(w, "%s\t%s\t%.*s\t%s\t%s\t%s\t%s\n",
			r.Name, r.Kind, shortID, r.ID, show.Size(r.SizeBytes), show.Time(r.RemovedAt), show.Time(r.Until), promised)
	}
}

func trashFlags(cmd *cobra.Command, req *api.FromTrash) {
	cmd.Flags().StringVar(&req.ID, "id", "", "ID of the entry in scstore trash ls (default: the most recent entry with this name)")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report what would happen, and change nothing")
}

func newTrashRemove(e *cli.Env) *cobra.Command {
	var req api.FromTrash
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "permanently delete a volume or a VM from the trash",
		Long: `Permanently delete a volume from the trash, or a virtual machine together with its removed
volumes. This cannot be undone. If both a VM and a volume had the name, the VM is purged. A
volume or VM of the same name outside the trash is not affected.`,
		Args: cli.ExactArgs("NAME"),
	}
	of := flags.Subject(cmd)
	trashFlags(cmd, &req)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		req.Name, req.Kind = args[0], cmp.Or(of(), api.SubjectVM)
		err := purgeRemoved(cmd.Context(), e, c, req)
		req.Kind = api.SubjectVolume
		if of() == "" && errors.Is(err, scstore.ErrNotFound) {
			return purgeRemoved(cmd.Context(), e, c, req)
		}
		return err
	})
	return cmd
}

func purgeRemoved(ctx context.Context, e *cli.Env, c *api.Client, req api.FromTrash) error {
	r, err := c.Purge(ctx, req)
	if err != nil {
		return err
	}
	verb := "purged"
	if req.DryRun {
		verb = "would purge"
	}
	e.Message("%s %s %q, which was removed at %s", verb, r.Kind, r.Name, show.Time(r.RemovedAt))
	if r.PartOf != "" {
		e.Message("warning: the removed VM %q cannot be undeleted without this volume", r.PartOf)
	}
	return e.Print(r, nil)
}

// PurgeInstead lets rm --purge find in the trash what it has not found in use. Otherwise it returns the removal's error.
func PurgeInstead(ctx context.Context, e *cli.Env, c *api.Client, req api.FromTrash, purge bool, refusal error) error {
	if purge && errors.Is(refusal, scstore.ErrNotFound) {
		if err := purgeRemoved(ctx, e, c, req); !errors.Is(err, scstore.ErrNotFound) {
			return err
		}
	}
	return refusal
}

// NewUndelete returns the command "undelete" for volumes or for VMs.
func NewUndelete(e *cli.Env, kind api.Subject) *cobra.Command {
	req := api.Undelete{Kind: kind}
	cmd := &cobra.Command{
		Use:   "undelete NAME [--as NEW]",
		Short: "restore a volume from the trash",
		Long: `Restore a volume from the trash, with its history, placement and limit. scstore trash ls
lists the removed volumes.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			req.Name = args[0]
			out, err := c.Undelete(cmd.Context(), req)
			if err != nil {
				return err
			}
			verb := "brought back"
			if out.DryRun {
				verb = "would bring back"
			}
			e.Message("%s %s %q, which was removed at %s", verb, kind, out.Name, show.Time(out.Removed.RemovedAt))
			if kind == api.SubjectVM {
				e.Message("with the volumes: %s; start it with scstore vm start %s",
					show.OrDash(strings.Join(out.Volumes, ", ")), shell.Operand(out.Name))
			}
			show.Warnings(e, out.Warnings)
			return e.Print(out, nil)
		}),
	}
	if kind == api.SubjectVM {
		cmd.Short = "restore a virtual machine from the trash"
		cmd.Long = `Restore a virtual machine from the trash, with its disks, settings and firewall rules. The
VM is not started. It gets its addresses back unless other ports have taken them. scstore
trash ls lists the removed VMs.`
	}
	cmd.Flags().StringVar(&req.As, "as", "", "restore under this name")
	trashFlags(cmd, &req.FromTrash)
	return cmd
}

// TellTrash says whether and how long a removal can be undone.
func TellTrash(e *cli.Env, kind api.Subject, name string, t *api.InTrash, o api.RemoveOptions) {
	if t == nil {
		if !o.Purge && !api.InDrill(name) {
			e.Message("warning: it is not kept in the trash, which needs all hosts to have answered with release 0.4 or later once")
		}
		return
	}
	until := show.Time(t.Until)
	if !t.Promised {
		until += ", or until its space is needed"
	}
	if o.DryRun {
		e.Message("it would first stay in the trash until %s; --purge frees the space at once", until)
	} else {
		e.Message("it stays in the trash until %s: scstore %s undelete %s", until, kind, shell.Operand(name))
	}
}
