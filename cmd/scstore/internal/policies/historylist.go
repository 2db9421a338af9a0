package policies

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// barWidth is the length of the bar for the highest rate of changes.
const barWidth = 20

func newHistoryList(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ls [NAME | FOLDER/]",
		Short: "list the restore points of a volume or a VM, or the policies",
		Long: `List the restore points of a volume or a virtual machine, oldest first, and its scheduled
snapshots. With a folder, or without a name, list the history policies.

CHANGED is the amount written since the previous restore point, and the bar shows the write
rate. Encryption by ransomware appears as a run of long bars; the restore point just above
the run is the last one before the encryption. HOSTS lists the hosts that store the point.

To use a restore point, pass its time as --at to volume clone, volume export, volume
rollback, vm clone, vm rollback or vm drill.`,
		Args: cli.OptionalName,
	}
	of := flags.Subject(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		name := strings.Join(args, "")
		if of() == "" && (name == "" || isFolder(name)) {
			return listHistoryPolicies(cmd.Context(), e, c, strings.TrimPrefix(name, "/"))
		}
		h, err := c.History(cmd.Context(), api.HistoryQuery{Name: name, Of: of()})
		if err != nil {
			return err
		}
		err = e.Print(h, func(w io.Writer) { printTimeline(w, h) })
		show.Warnings(e, h.Warnings)
		return err
	})
	return cmd
}

// listHistoryPolicies lists the policies in a folder and above it.
func listHistoryPolicies(ctx context.Context, e *cli.Env, c *api.Client, folder string) error {
	list, err := c.HistoryPolicies(ctx)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(s api.HistorySetting) bool {
		above := s.Name == "/" || isFolder(s.Name) && strings.HasPrefix(folder, s.Name)
		return !above && !strings.HasPrefix(s.Name, folder)
	})
	return e.Print(list, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tPOLICY\tWAITING CHANGE")
		for _, s := range list {
			change := "-"
			if s.NextAt != nil {
				change = fmt.Sprintf("from %s: %s", show.Time(*s.NextAt), historyFlags(s.Next))
			}
			fmt.Fprintf(w, "%s\t%s\t%s\n", s.Name, historyFlags(s.Policy), change)
		}
	})
}

func printTimeline(w io.Writer, h api.History) {
	rates, highest := make([]float64, len(h.Points)), 1.0
	for i := 1; i < len(rates); i++ {
		rates[i] = float64(h.Points[i].ChangedBytes) / max(float64(h.Points[i].ChangedWithinMs)/1000, 1)
		highest = max(highest, rates[i])
	}
	fmt.Fprintln(w, "TIME\tCHANGED\tHOSTS\tRATE")
	for i, p := range h.Points {
		changed, bar := show.Size(p.ChangedBytes), strings.Repeat("#", int(barWidth*rates[i]/highest))
		if i == 0 {
			changed = "-"
		}
		if p.BeforeRollback {
			bar = strings.TrimSpace(bar + " (before a rollback)")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", p.At.Local().Format(show.MomentLayout), changed, strings.Join(p.Hosts, ","), bar)
	}
	fmt.Fprintln(w)
	if len(h.Snapshots) > 0 {
		printScheduled(w, h.Snapshots)
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "policy\t%s%s\n", historyFlags(h.Policy), inheritedFrom(h.Name, h.From))
	if h.CapBytes > 0 {
		fmt.Fprintf(w, "cap\t%s\n", show.Size(h.CapBytes))
	}
	if d := h.LastDrill; d != nil {
		fmt.Fprintf(w, "last drill\t%s: %s\n", show.Time(d.At), show.Drill(*d))
	}
}

func printScheduled(w io.Writer, list []api.ScheduledSnapshot) {
	if len(list) > 0 {
		fmt.Fprintln(w, "SNAPSHOT\tFATE\tREASON")
	}
	for _, s := range list {
		fate := "expires"
		if s.Stays {
			fate = "stays"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", s.Name, fate, strings.Join(s.Reasons, ", "))
	}
}
