package policies

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

func newBackupRemove(e *cli.Env) *cobra.Command {
	var req api.RemoveBackups
	cmd := &cobra.Command{
		Use:   "rm NAME --from TARGET (--all | --before TIME | --id ID)",
		Short: "delete backups permanently",
		Long: `Permanently delete backups of a VM or a volume, no matter which cluster made them. A policy
deletes only its own backups, so use this command to free the space of a removed VM or of a
cluster that no longer exists. You must be a cluster admin. If several clusters have backups
of the name, choose one with --cluster.

A backup is kept if Object Lock protects it, if a restore is reading it, or if a policy
needs it as the base of the next backup. The command then deletes the others, and fails.
It covers every VM or volume that has had the name, but among several it spares those that
have a policy under another name now.`,
		Example: `  scstore backup rm web1 --from nas --before '30d ago' --dry-run
  scstore backup rm web1 --from nas --all`,
		Args: cli.OptionalName,
	}
	name, before := settingsFlag(cmd), flags.Time(cmd, "before", "delete the backups that are older than this time")
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		req.Name, err = name(args)
		if err != nil {
			return err
		}
		req.Before, err = before()
		if err != nil {
			return err
		} else if req.Target == "" || !req.All && req.Before+req.ID == "" {
			return cli.UsageError(cmd, "specify --from and one of --all, --before and --id; to remove a policy, use scstore backup unset")
		}
		return removeBackups(cmd.Context(), e, c, req)
	})
	f := cmd.Flags()
	f.StringVar(&req.Target, "from", "", "name of the backup target")
	f.BoolVar(&req.All, "all", false, "delete all backups of NAME")
	f.StringVar(&req.ID, "id", "", "select the backup with this ID (see scstore backup ls NAME)")
	f.StringVar(&req.Cluster, "cluster", "", clusterUsage)
	f.BoolVar(&req.DryRun, "dry-run", false, "count the backups that would be deleted, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("all", "before", "id")
	return cmd
}

func removeBackups(ctx context.Context, e *cli.Env, c *api.Client, req api.RemoveBackups) error {
	out, err := c.RemoveBackups(ctx, req)
	if err != nil {
		return err
	}
	backups := func(n int) string { return plural.Count(n, "backup") }
	if out.DryRun {
		e.Message("would delete up to %s of %s", backups(out.Removed), backupName(req.Name))
	} else {
		e.Message("deleted %s of %s, and freed %s", backups(out.Removed), backupName(req.Name), show.Size(out.FreedBytes))
	}
	switch err := e.Print(out, nil); {
	case err != nil:
		return err
	case out.Locked > 0:
		return fmt.Errorf("the target's Object Lock still protects %s: %w", backups(out.Locked), scstore.ErrDenied)
	case out.InUse > 0:
		err := fmt.Errorf("a policy or a restore still needs %s", backups(out.InUse))
		if out.Removed == 0 || out.DryRun { // the exit code for "in use" promises that nothing was changed
			err = fmt.Errorf("%w: %w", err, scstore.ErrBusy)
		}
		return scstore.Hint(err, "see scstore backup ls; remove a policy with scstore backup unset")
	}
	return nil
}
