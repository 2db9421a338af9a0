package policies

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewBackup returns the command "scstore backup" with its subcommands.
func NewBackup(e *cli.Env) *cobra.Command {
	return cli.Group("backup", "back up VMs and volumes to a directory or an S3 bucket, and restore them",
		newBackupTarget(e), newBackupSet(e), newBackupUnset(e), newBackupNow(e),
		newBackupList(e), newBackupRestore(e), newBackupVerify(e), newBackupRemove(e))
}

func newBackupSet(e *cli.Env) *cobra.Command {
	var req api.SetBackupPolicy
	keep, every := time.Duration(0), 10*time.Second
	cmd := &cobra.Command{
		Use:   "set (NAME | FOLDER/) --to TARGET --keep 30d [--every 10s]",
		Short: "set the backup policy of a VM, a volume or a folder",
		Long: `Back up a virtual machine or a volume whenever it has changed, at most once per interval
(--every). The first backup starts immediately in the background. Later backups send only
the changes.

A folder's policy applies to every VM and volume below it that has no policy of its own for
the same target. The folder / covers the whole cluster, including its accounts, projects,
networks and policies. Policies for different targets apply side by side.

Older backups are thinned out over time, and deleted once they are older than --keep. The
newest backup is always kept.`,
		Example: `  scstore backup set web1 --to nas --keep 30d
  scstore backup set / --to cloud --keep 90d --every 1h`,
		Args: cli.ExactArgs("NAME"),
	}
	of := flags.Subject(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		if req.Target == "" || keep == 0 {
			return cli.UsageError(cmd, "a policy needs --to and --keep")
		} else if every < time.Second {
			return cli.UsageError(cmd, "--every must be at least 1s")
		}
		req.Name, req.Of, req.KeepMs, req.EveryMs = args[0], of(), keep.Milliseconds(), every.Milliseconds()
		return setBackupPolicy(cmd.Context(), e, c, req)
	})
	cmd.Flags().StringVar(&req.Target, "to", "", "name of the backup target")
	flags.DurationVar(cmd.Flags(), &keep, "keep", "how long to keep backups, such as 30d")
	flags.DurationVar(cmd.Flags(), &every, "every", "minimum time between two backups")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report what the policy would cover, and change nothing")
	return cmd
}

func newBackupUnset(e *cli.Env) *cobra.Command {
	req := api.SetBackupPolicy{Remove: true}
	cmd := &cobra.Command{
		Use:   "unset (NAME | FOLDER/) [--to TARGET]",
		Short: "remove a backup policy",
		Long: `Remove the backup policy of a virtual machine, a volume or a folder. The policy of the
parent folder then applies. If there is none, existing backups are kept until you delete
them with scstore backup rm.`,
		Args: cli.ExactArgs("NAME"),
	}
	of := flags.Subject(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		req.Name, req.Of = args[0], of()
		return setBackupPolicy(cmd.Context(), e, c, req)
	})
	cmd.Flags().StringVar(&req.Target, "to", "", "remove only the policy for this target")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report what would change, and change nothing")
	return cmd
}

func setBackupPolicy(ctx context.Context, e *cli.Env, c *api.Client, req api.SetBackupPolicy) error {
	out, err := c.SetBackupPolicy(ctx, req)
	if err != nil {
		return err
	}
	is := "is"
	if out.DryRun {
		is = "would be"
	}
	e.Message("the backup policy of %q %s: %s", req.Name, is, backupFlags(out.Policies))
	if len(out.Previous) > 0 && !slices.Equal(out.Previous, out.Policies) {
		e.Message("before: %s", backupFlags(out.Previous))
	}
	if !req.Remove && isFolder(req.Name) {
		e.Message("the folder has %s now", plural.Phrase(out.Covers, "VM or volume", "VMs and volumes"))
	}
	if !req.Remove && !req.DryRun {
		e.Message("backups run in the background: scstore backup ls shows them, and scstore backup now waits for one")
	}
	show.Warnings(e, out.Warnings)
	return e.Print(out, nil)
}

// backupFlags returns policies as the flags that set them.
func backupFlags(list []api.BackupPolicy) string {
	var each []string
	for _, p := range list {
		each = append(each, fmt.Sprintf("--to %s --keep %s --every %s", p.Target, show.Duration(p.KeepMs), show.Duration(p.EveryMs)))
	}
	return cmp.Or(strings.Join(each, ", and "), "none")
}

func newBackupNow(e *cli.Env) *cobra.Command {
	var req api.BackUp
	cmd := &cobra.Command{
		Use:   "now [NAME | FOLDER/] [--to TARGET]",
		Short: "make a backup now, and wait for it",
		Long: `Back up a virtual machine, a volume or a folder to the targets of its policies, and wait
until the targets have everything written so far. Without a name, the command backs up the
whole cluster.

With --to, no policy is needed. Such backups are kept until you delete them with scstore
backup rm, or set a policy.`,
		Example: `  scstore backup now web1
  scstore backup now --settings --to nas`,
		Args: cli.OptionalName,
	}
	of := flags.Subject(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		req.Name, req.Of = strings.Join(args, ""), of()
		p := show.NewProgress(e, "back up "+cmp.Or(req.Name, "/"), 0)
		out, err := c.BackUp(cmd.Context(), req, p.Set)
		p.End()
		if err != nil {
			return err
		} else if err := e.Print(out, func(w io.Writer) { printBackupReport(w, out) }); err != nil {
			return err
		}
		failed := slices.DeleteFunc(slices.Clone(out.Backups), func(b api.BackupOutcome) bool { return b.Failure == "" })
		if len(failed) > 0 {
			return fmt.Errorf("%d of %s failed", len(failed), plural.Count(len(out.Backups), "backup"))
		}
		return nil
	})
	cmd.Flags().StringVar(&req.Target, "to", "", "the backup target (default: the targets of the policies)")
	cmd.Flags().BoolVar(&req.Settings, "settings", false, "back up only the cluster's accounts, projects, networks and policies")
	return cmd
}

func printBackupReport(w io.Writer, report api.BackupReport) {
	fmt.Fprintln(w, "NAME\tTARGET\tBACKUP OF\tRESULT")
	for _, b := range report.Backups {
		at, result := showMoment(b.At), fmt.Sprintf("read %s, sent %s", show.Size(b.ReadBytes), show.Size(b.SentBytes))
		if b.Failure != "" {
			at, result = "-", "failed: "+cli.OneLine(b.Failure)
		} else if b.Unchanged {
			result = "unchanged since this backup"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", backupName(b.Name), b.Target, at, result)
	}
}

func showMoment(t time.Time) string { return t.Local().Format(show.MomentLayout) }

func backupName(name string) string {
	if name == api.SettingsName {
		return "(settings)"
	}
	return cmp.Or(cli.OneLine(name), "(unknown)")
}

// settingsFlag declares --settings for a command that takes either it or a name, and returns a function that gives the name.
func settingsFlag(cmd *cobra.Command) func(args []string) (string, error) {
	settings := cmd.Flags().Bool("settings", false,
		"select the cluster's accounts, projects, networks and policies instead of a VM or volume")
	return func(args []string) (string, error) {
		switch name := strings.Join(args, ""); {
		case *settings == (name != ""):
			return "", cli.UsageError(cmd, "specify either a NAME or --settings")
		case isFolder(name):
			return "", cli.UsageError(cmd, "name one VM or volume, and not a folder")
		default:
			return cmp.Or(name, api.SettingsName), nil
		}
	}
}
