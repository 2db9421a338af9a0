package policies

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

func newBackupList(e *cli.Env) *cobra.Command {
	var q api.BackupQuery
	cmd := &cobra.Command{
		Use:   "ls [NAME | FOLDER/] [--from TARGET]",
		Short: "show the status of backups, or list the backups at a target",
		Long: `Without arguments, show the backup policies, the newest backup of each VM and volume, the
running restores, and the traffic and last verification of each target. This does not contact
any target.

With --from, list the contents of a target, including backups of removed VMs and from other
clusters. With the name of a VM or a volume, list each of its backups. The name / also lists
the backups of the cluster's settings.`,
		Example: `  scstore backup ls
  scstore backup ls --from nas
  scstore backup ls web1`,
		Args: cli.OptionalName,
	}
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		q.Name = strings.Join(args, "")
		if q == (api.BackupQuery{}) {
			return showBackupStatus(cmd.Context(), e, c)
		}
		out, err := c.ListBackups(cmd.Context(), q)
		if err != nil {
			return err
		}
		show.Warnings(e, out.Warnings)
		return e.Print(out, func(w io.Writer) { printBackupSeries(w, out.Series) })
	})
	cmd.Flags().StringVar(&q.Target, "from", "", "list the backups at this target")
	return cmd
}

func showBackupStatus(ctx context.Context, e *cli.Env, c *api.Client) error {
	status, err := c.BackupStatus(ctx)
	if err != nil {
		return err
	}
	show.Warnings(e, status.Warnings)
	if len(status.Targets) == 0 {
		e.Message("there is no backup target: an admin adds one with scstore backup target add")
	} else if len(status.Subjects)+len(status.Restores) == 0 {
		e.Message("no present VM or volume has a backup or a policy; scstore backup ls --from %s lists what that target has",
			status.Targets[0].Name)
	}
	return e.Print(status, func(w io.Writer) {
		printBackupTargets(w, status.Targets)
		printTargetProblems(w, status.Targets)
		printSection(w, "POLICY OF\tTARGET\tKEEP\tEVERY", status.Policies, policyCells)
		printSection(w, "NAME\tTARGET\tKEEP\tEVERY\tNEWEST BACKUP\tSTATE", status.Subjects, subjectCells)
		printSection(w, "RESTORING\tTARGET\tPROGRESS", status.Restores, func(r api.LiveRestore) []string {
			return []string{r.Volume, r.Target, withProblem(transferText(r.Progress), r.Problem)}
		})
	})
}

// printSection prints a further table, unless it is empty.
func printSection[T any](w io.Writer, header string, rows []T, cells func(T) []string) {
	if len(rows) > 0 {
		fmt.Fprintf(w, "\n%s\n", header)
	}
	for _, row := range rows {
		fmt.Fprintln(w, cli.OneLine(strings.Join(cells(row), "\t")))
	}
}

func policyCells(p api.BackupPolicy) []string {
	return []string{p.Name, p.Target, periodOrDash(p.KeepMs), periodOrDash(p.EveryMs)}
}

func subjectCells(s api.BackupSubject) []string {
	newest, state := "none", "waits for its first backup"
	origin := inheritedFrom(s.Name, s.From)
	s.Name = backupName(s.Name)
	if s.NewestAt != nil {
		newest, state = showMoment(*s.NewestAt), "has changed since"
	}
	switch s.State {
	case api.BackupCurrent:
		state = "up to date"
	case api.BackupRunning:
		state = "running: " + transferText(s.Progress)
	case api.BackupUnknown:
		state = "unknown"
	case api.BackupChanged:
	}
	if s.KeepMs == 0 {
		state += "; no policy"
	}
	if d := s.LastDrill; d != nil && d.Passed {
		state += "; drill passed " + show.Time(d.At)
	}
	return append(policyCells(s.BackupPolicy), newest, withProblem(state, s.Problem)+origin)
}

func withProblem(text, problem string) string { return strings.TrimSuffix(text+"; "+problem, "; ") }

func transferText(t *api.Transfer) string {
	if t == nil {
		return "nothing yet"
	}
	text := fmt.Sprintf("%s of %s, %s/s", show.Size(t.DoneBytes), show.Size(t.TotalBytes), show.Size(t.BytesPerSecond))
	if t.LeftMs > 0 {
		text += ", " + show.Duration(max(t.LeftMs, 1000)) + " left"
	}
	return text
}

func printBackupSeries(w io.Writer, list []api.BackupSeries) {
	var each []api.Backup
	fmt.Fprintln(w, "NAME\tKIND\tTARGET\tBACKUPS\tOLDEST\tNEWEST\tSIZE\tSTORED\tCLUSTER")
	for _, s := range list {
		cluster := "this"
		each = append(each, s.Backups...)
		if s.OtherCluster {
			cluster = "other " + api.ShortClusterID(s.Cluster)
		}
		if s.RestoredFrom != "" && s.RestoredFrom != s.Cluster {
			cluster += ", restored from " + api.ShortClusterID(s.RestoredFrom)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\t%s\t%s\t%s\t%s\n", backupName(s.Name), s.Kind, s.Target, s.Count,
			showMoment(s.OldestAt), showMoment(s.At), show.Size(s.SizeBytes), show.Size(s.StoredBytes), cluster)
	}
	printSection(w, "BACKUP OF\tID\tKIND\tTARGET\tCLUSTER", each, func(b api.Backup) []string {
		return []string{showMoment(b.At), b.ID, string(b.Kind), b.Target, api.ShortClusterID(b.Cluster)}
	})
}
