package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
	"scstore/internal/base/userinput"
)

func newHistory(e *environ) *cobra.Command {
	return group("history", "manage restore points and scheduled snapshots of volumes and VMs", newHistorySet(e), newHistoryList(e), newHistoryRemove(e))
}

// subjectFlags declares --vm and --volume, and returns a function that gives the choice; empty without one.
func subjectFlags(cmd *cobra.Command) func() api.Subject {
	vm := cmd.Flags().Bool("vm", false, "treat the name as a virtual machine")
	volume := cmd.Flags().Bool("volume", false, "treat the name as a volume")
	cmd.MarkFlagsMutuallyExclusive("vm", "volume")
	return func() api.Subject {
		if *vm {
			return api.SubjectVM
		} else if *volume {
			return api.SubjectVolume
		}
		return ""
	}
}

func newHistorySet(e *environ) *cobra.Command {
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
		Args: exactArgs("NAME"),
	}
	of := subjectFlags(cmd)
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		if cmd.Flags().Changed("max-size") {
			if p.MaxBytes, err = sizeFlag(e, "--max-size", size, 1); err != nil {
				return err
			}
		}
		p.KeepMs, p.DrillEveryMs, p.LockMs = keep.Milliseconds(), drill.Milliseconds(), lock.Milliseconds()
		return setHistory(cmd.Context(), e, c, api.SetHistory{Name: args[0], Of: of(), Policy: &p, DryRun: dryRun})
	})
	f := cmd.Flags()
	durationFlag(f, &keep, "keep", "how long to keep restore points, such as 12h or 7d")
	f.StringVar(&size, "max-size", "", "space limit for the restore points of each volume or VM (default: three times its size, at least 8G)")
	f.IntVar(&p.Hourly, "hourly", 0, "keep an hourly snapshot for this many hours")
	f.IntVar(&p.Daily, "daily", 0, "keep a daily snapshot for this many days")
	f.IntVar(&p.Weekly, "weekly", 0, "keep a weekly snapshot for this many weeks; weeks begin on Monday")
	f.IntVar(&p.Monthly, "monthly", 0, "keep a monthly snapshot for this many months")
	f.StringVar(&p.Zone, "zone", "", "time zone of the snapshot schedule, such as Europe/Berlin (default UTC)")
	durationFlag(f, &drill, "drill-every", "run scstore vm drill for each VM at this interval")
	f.Uint16Var(&p.DrillPort, "drill-port", 0, "TCP port that a guest must open to pass a drill (default: wait for the guest agent)")
	durationFlag(f, &lock, "lock", "delay changes that shorten retention by this long, such as 3d")
	f.BoolVar(&dryRun, "dry-run", false, "report what would stay and what would expire, and change nothing")
	return cmd
}

func newHistoryRemove(e *environ) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rm (NAME | FOLDER/)",
		Short: "remove a history policy",
		Long: `Remove the history policy of a volume, a virtual machine or a folder. The policy of the
parent folder then applies. If there is none, restore points are deleted after a day or by
scstore gc, and scheduled snapshots are kept until you remove them. A locked policy stays in
effect until its delay has passed.`,
		Args: exactArgs("NAME"),
	}
	of, dryRun := subjectFlags(cmd), cmd.Flags().Bool("dry-run", false, "report what would expire, and change nothing")
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		return setHistory(cmd.Context(), e, c, api.SetHistory{Name: args[0], Of: of(), DryRun: *dryRun})
	})
	return cmd
}

func setHistory(ctx context.Context, e *environ, c *api.Client, req api.SetHistory) error {
	out, err := c.SetHistory(ctx, req)
	if err != nil {
		return err
	}
	is, expire := "is", "expire"
	if out.DryRun {
		is, expire = "would be", "would expire"
	}
	e.message("the history policy of %q %s: %s", out.Name, is, historyFlags(out.Policy))
	if out.NextAt != nil {
		e.message("it is locked, so the change waits until %s; from then on: %s", showTime(*out.NextAt), historyFlags(out.Next))
	} else if out.Previous != nil && historyFlags(out.Previous) != historyFlags(out.Policy) {
		e.message("before: %s", historyFlags(out.Previous))
	}
	if out.DryRun || out.ExpiringPoints+out.ExpiringSnapshots > 0 {
		e.message("%s and %s %s", counted(out.ExpiringPoints, "restore point", "restore points"), counted(out.ExpiringSnapshots, "scheduled snapshot", "scheduled snapshots"), expire)
	}
	warnAll(e, out.Warnings)
	return e.print(out, func(w io.Writer) {
		if out.DryRun {
			printScheduled(w, out.Snapshots)
		}
	})
}

func showMs(ms int64) string { return userinput.ShowDuration(time.Duration(ms) * time.Millisecond) }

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
	add("keep", p.KeepMs > 0, showMs(p.KeepMs))
	add("max-size", p.MaxBytes > 0, strings.ReplaceAll(humanSize(p.MaxBytes), " ", ""))
	add("hourly", p.Hourly > 0, p.Hourly)
	add("daily", p.Daily > 0, p.Daily)
	add("weekly", p.Weekly > 0, p.Weekly)
	add("monthly", p.Monthly > 0, p.Monthly)
	add("zone", p.Zone != "", p.Zone)
	add("drill-every", p.DrillEveryMs > 0, showMs(p.DrillEveryMs))
	add("drill-port", p.DrillPort > 0, p.DrillPort)
	add("lock", p.LockMs > 0, showMs(p.LockMs))
	return strings.Join(flags, " ")
}
