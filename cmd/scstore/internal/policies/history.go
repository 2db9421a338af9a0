package policies

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewHistory returns the command "scstore history" with its subcommands.
func NewHistory(e *cli.Env) *cobra.Command {
	return cli.Group("history", "manage restore points and scheduled snapshots of volumes and VMs",
		newHistorySet(e), newHistoryList(e), newHistoryUnset(e), asRemove(newHistoryUnset(e)))
}

func newHistorySet(e *cli.Env) *cobra.Command {
	var p api.HistoryPolicy
	var keep, drill, lock time.Duration
	size, dryRun := "", false
	cmd := &cobra.Command{
		Use:   "set (NAME | FOLDER/) --keep 7d",
		Short: "set the history policy of a volume, a VM or a folder",
		Long: `Set which past states of a volume or a virtual machine are kept. A folder's policy applies
to everything below it that has no policy of its own, and the folder / covers the whole
cluster. The command replaces the whole policy; --dry-run shows what would expire.

--keep creates restore points without pausing the guest. They are one second apart for the
last two minutes, and are thinned out as they age. Each restore point covers all disks of a
VM. Removed volumes and VMs stay in the trash for the same period.

--hourly, --daily, --weekly and --monthly take scheduled snapshots, and keep them for that
many periods. If the guest runs qemu-guest-agent, its file systems are frozen for each
snapshot.

--lock protects the history: a change that shortens retention takes effect only after the
given delay, and nothing can be purged. Only a cluster admin can lock a policy or change a
locked one.`,
		Example: `  scstore history set web1 --keep 7d
  scstore history set prod/ --keep 2d --daily 14 --monthly 6 --zone Europe/Berlin --lock 3d
  scstore history set prod/db --keep 7d --drill-every 1w --drill-port 5432`,
		Args: cli.ExactArgs("NAME"),
	}
	of := flags.Subject(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		if cmd.Flags().Changed("max-size") {
			p.MaxBytes, err = flags.Size(e, "--max-size", size, 1)
			if err != nil {
				return err
			}
		}
		p.KeepMs, p.DrillEveryMs, p.LockMs = keep.Milliseconds(), drill.Milliseconds(), lock.Milliseconds()
		return setHistory(cmd.Context(), e, c, api.SetHistory{Name: args[0], Of: of(), Policy: &p, DryRun: dryRun})
	})
	f := cmd.Flags()
	flags.DurationVar(f, &keep, "keep", "how long to keep restore points, such as 12h or 7d")
	f.StringVar(&size, "max-size", "",
		"space limit for the restore points of each volume or VM (default: three times its size, at least 8G)")
	f.IntVar(&p.Hourly, "hourly", 0, "keep an hourly snapshot for this many hours")
	f.IntVar(&p.Daily, "daily", 0, "keep a daily snapshot for this many days")
	f.IntVar(&p.Weekly, "weekly", 0, "keep a weekly snapshot for this many weeks; weeks begin on Monday")
	f.IntVar(&p.Monthly, "monthly", 0, "keep a monthly snapshot for this many months")
	f.StringVar(&p.Zone, "zone", "", "time zone of the snapshot schedule, such as Europe/Berlin (default UTC)")
	flags.DurationVar(f, &drill, "drill-every", "run scstore vm drill for each VM at this interval")
	f.Uint16Var(&p.DrillPort, "drill-port", 0, "TCP port that a guest must open to pass a drill (default: wait for the guest agent)")
	flags.DurationVar(f, &lock, "lock", "delay changes that shorten retention by this long, such as 3d")
	f.BoolVar(&dryRun, "dry-run", false, "report what would stay and what would expire, and change nothing")
	return cmd
}

func newHistoryUnset(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "unset (NAME | FOLDER/)",
		Short: "remove a history policy",
		Long: `Remove the history policy of a volume, a virtual machine or a folder. The policy of the
parent folder then applies. If there is none, restore points are deleted after a day or by
scstore gc, and scheduled snapshots are kept until you remove them. A locked policy stays in
effect until its delay has passed.`,
		Args: cli.ExactArgs("NAME"),
	}
	of, dryRun := flags.Subject(cmd), cmd.Flags().Bool("dry-run", false, "report what would expire, and change nothing")
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		return setHistory(cmd.Context(), e, c, api.SetHistory{Name: args[0], Of: of(), DryRun: *dryRun})
	})
	return cmd
}

// asRemove gives an unset command the name that it has had in release 0.4. An alias would not do, because the help and
// the shell's completion leave aliases out.
func asRemove(unset *cobra.Command) *cobra.Command {
	unset.Use = "rm" + strings.TrimPrefix(unset.Use, unset.Name())
	unset.Short = "the same as unset"
	return unset
}

func setHistory(ctx context.Context, e *cli.Env, c *api.Client, req api.SetHistory) error {
	out, err := c.SetHistory(ctx, req)
	if err != nil {
		return err
	}
	is, expire := "is", "expire"
	if out.DryRun {
		is, expire = "would be", "would expire"
	}
	e.Message("the history policy of %q %s: %s", out.Name, is, historyFlags(out.Policy))
	noteNewFolder(e, out.Name, out.NewFolder)
	if out.NextAt != nil {
		e.Message("it is locked, so the change waits until %s; from then on: %s", show.Time(*out.NextAt), historyFlags(out.Next))
	} else if out.Previous != nil && historyFlags(out.Previous) != historyFlags(out.Policy) {
		e.Message("before: %s", historyFlags(out.Previous))
	}
	if out.DryRun || out.ExpiringPoints+out.ExpiringSnapshots > 0 {
		e.Message("%s and %s %s", plural.Count(out.ExpiringPoints, "restore point"),
			plural.Count(out.ExpiringSnapshots, "scheduled snapshot"), expire)
	}
	show.Warnings(e, out.Warnings)
	return e.Print(out, func(w io.Writer) {
		if out.DryRun {
			printScheduled(w, out.Snapshots)
		}
	})
}

// historyFlags returns a policy as the flags that set it.
func historyFlags(p *api.HistoryPolicy) string {
	if p == nil {
		return "none"
	}
	var flags []string
	add := func(name string, given bool, value any) {
		if given {
			flags = append(flags, fmt.Sprint("--", name, " ", value))
		}
	}
	add("keep", p.KeepMs > 0, show.Duration(p.KeepMs))
	add("max-size", p.MaxBytes > 0, strings.ReplaceAll(show.Size(p.MaxBytes), " ", ""))
	add("hourly", p.Hourly > 0, p.Hourly)
	add("daily", p.Daily > 0, p.Daily)
	add("weekly", p.Weekly > 0, p.Weekly)
	add("monthly", p.Monthly > 0, p.Monthly)
	add("zone", p.Zone != "", p.Zone)
	add("drill-every", p.DrillEveryMs > 0, show.Duration(p.DrillEveryMs))
	add("drill-port", p.DrillPort > 0, p.DrillPort)
	add("lock", p.LockMs > 0, show.Duration(p.LockMs))
	return strings.Join(flags, " ")
}
