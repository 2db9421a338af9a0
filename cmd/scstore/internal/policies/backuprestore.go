package policies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/shell"
)

// restorePatience is how long --wait goes on while a restore has a problem that may pass.
const restorePatience = time.Minute

const clusterUsage = `select the backups of one cluster: its ID (see scstore backup ls --from TARGET), or "this"`

func newBackupRestore(e *cli.Env) *cobra.Command {
	var req api.RestoreBackup
	start, wait := false, false
	cmd := &cobra.Command{
		Use:   "restore NAME --from TARGET [--at TIME] [--as NEW]",
		Short: "create a VM or a volume from a backup, and use it at once",
		Long: `Create a virtual machine or a volume from its newest backup, on the host that receives the
command. You can use it immediately: the host fetches blocks on demand, and copies the rest
in the background, resuming after a crash. The target must stay reachable until the restore
is complete. A restore never overwrites an existing VM or volume.

A VM is restored with its disks, firmware, hardware, network cards and firewall rules.
Missing networks are created. With --volume, only the VM's disks are restored. To restore a
single disk, give its name.

If the name could mean backups of several clusters, timelines or volumes, the command takes
those that the existing VM or volume of that name descends from. Otherwise it lists the
candidates, and you choose with --cluster or --id.

--settings restores the accounts, projects, networks and folder policies that the cluster
lacks. On a new cluster, restore the settings first, so that tenants can find their backups.`,
		Example: `  scstore backup restore web1 --from nas --start
  scstore backup restore web1 --from nas --at 'yesterday 09:15' --as web1-old
  scstore backup restore --settings --from nas`,
		Args: cli.OptionalName,
	}
	name := settingsFlag(cmd)
	of := flags.Subject(cmd)
	at := flags.Time(cmd, "at", "use the newest backup made at or before this time, such as 09:15 or '2h ago'")
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		req.Name, err = name(args)
		if err != nil {
			return err
		}
		req.At, err = at()
		if err != nil {
			return err
		} else if req.Target == "" {
			return cli.UsageError(cmd, "--from is missing")
		}
		req.Of = of()
		if start {
			req.Of = api.SubjectVM
		}
		return restoreBackup(cmd.Context(), e, c, req, start, wait)
	})
	f := cmd.Flags()
	f.StringVar(&req.Target, "from", "", "name of the backup target")
	f.StringVar(&req.As, "as", "", "restore under this name")
	f.StringVar(&req.ID, "id", "", "select the backup with this ID (see scstore backup ls NAME)")
	f.StringVar(&req.Cluster, "cluster", "", clusterUsage)
	f.BoolVar(&start, "start", false, "start the restored VM")
	f.BoolVar(&wait, "wait", false, "return only when all blocks have arrived")
	f.BoolVar(&req.DryRun, "dry-run", false, "report what would be restored, and change nothing")
	cmd.MarkFlagsMutuallyExclusive("at", "id")
	cmd.MarkFlagsMutuallyExclusive("start", "volume", "settings")
	return cmd
}

func restoreBackup(ctx context.Context, e *cli.Env, c *api.Client, req api.RestoreBackup, start, wait bool) error {
	out, err := c.RestoreBackup(ctx, req)
	if err != nil {
		return err
	}
	tellRestored(e, &out)
	if out.DryRun || len(out.Volumes) == 0 {
		return e.Print(out, nil)
	}
	if start {
		if _, err := c.StartVM(ctx, out.Name); err != nil {
			return err
		}
		e.Message("started %q", out.Name)
	} else if out.VM {
		e.Message("to start it: scstore vm start %s", shell.Operand(out.Name))
	}
	if !wait {
		e.Message("until all its blocks have arrived, it needs the target and has no copies: scstore backup ls shows the progress")
	} else if err := awaitRestore(ctx, e, c, &out); err != nil {
		err = fmt.Errorf("the restore of %q is not complete: %w", out.Name, err)
		if ctx.Err() != nil {
			return scstore.Hint(err, "the restore goes on: see scstore backup ls; to give it up, remove what it has created")
		}
		return err
	}
	return e.Print(out, nil)
}

func tellRestored(e *cli.Env, out *api.Restored) {
	restored, what := "restored", "volume "+strings.Join(out.Volumes, ", ")
	verbs := []string{"removed", "added", "changed"}
	if out.DryRun {
		restored, verbs = "would restore", []string{"would remove", "would add", "would change"}
	}
	if out.VM {
		what = fmt.Sprintf("VM %q with %s", out.Name, what)
	} else if len(out.Volumes) == 0 {
		what = plural.Count(len(out.Settings), "missing setting")
	}
	source := showMoment(out.Backup.At)
	if out.OtherCluster {
		source += ", made by cluster " + api.ShortClusterID(out.Backup.Cluster)
	}
	e.Message("%s %s from the backup of %s", restored, what, source)
	for i, settings := range [][]string{out.RemovedSettings, out.Settings, out.ChangedSettings} {
		for _, setting := range settings {
			e.Message("%s %s", verbs[i], setting)
		}
	}
	show.Warnings(e, out.Warnings)
}

// awaitRestore returns when no volume of a restore needs its backup any more.
func awaitRestore(ctx context.Context, e *cli.Env, c *api.Client, of *api.Restored) error {
	const poll = 250 * time.Millisecond
	p, totals := show.NewProgress(e, "restore "+of.Name, 0), map[string]int64{}
	defer p.End()
	for wellAt := time.Now(); ; time.Sleep(poll) {
		status, err := c.BackupStatus(ctx)
		if err != nil {
			return err
		}
		running := slices.DeleteFunc(status.Restores, func(r api.LiveRestore) bool { return !slices.Contains(of.Volumes, r.Volume) })
		p.Set(restoreProgress(running, totals))
		switch i := slices.IndexFunc(running, func(r api.LiveRestore) bool { return r.Problem != "" }); {
		case len(running) == 0:
			for i := 0; i < len(of.Volumes) && err == nil; i++ { // one that was removed is not listed either
				_, err = c.Get(ctx, api.KindVolume, of.Volumes[i])
			}
			return err
		case i < 0:
			wellAt = time.Now()
		case running[i].Damaged:
			return scstore.Hint(fmt.Errorf("%s: %w", running[i].Problem, scstore.ErrCorrupt), api.DamagedRestoreHint)
		case time.Since(wellAt) > restorePatience:
			return scstore.Hint(errors.New(running[i].Problem), "the host keeps retrying the restore: see scstore backup ls")
		}
	}
}

// restoreProgress adds up the progress of some volumes. totals remembers those that are complete.
func restoreProgress(running []api.LiveRestore, totals map[string]int64) (done, total int64) {
	left := int64(0)
	for _, r := range running {
		if p := r.Progress; p != nil {
			totals[r.Volume], left = p.TotalBytes, left+p.TotalBytes-p.DoneBytes
		}
	}
	for _, bytes := range totals {
		total += bytes
	}
	return total - left, total
}
