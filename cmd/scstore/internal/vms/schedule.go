package vms

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// NewSchedule returns the command "scstore schedule" with its subcommands.
func NewSchedule(e *cli.Env) *cobra.Command {
	explain, cost := "", false
	cmd := &cobra.Command{
		Use:   "schedule [--explain VM] [--cost]",
		Short: "show where virtual machines should run, and why",
		Long: `Show the scheduler's plan. For each virtual machine, the plan gives the mean round-trip time
of its clients at the current and at the proposed site, and the reason why the VM moves or
stays. This command moves nothing.

The scheduler places a VM near the clients that reach it through exposed ports, public
addresses and other network ports. Its second criterion is the price of the host (see
--prices in scstore serve --help). VMs that exchange a lot of traffic move together. A move
must save 10 ms and 10 % in three consecutive checks, five minutes apart, and is followed by
a one-hour cooldown.

The scheduler moves a VM automatically only if you enable it:

  scstore vm set web1 --schedule auto
  scstore vm set prod/ --sites ams,fra --hours 22:00-06:00     # a whole folder`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			s, err := c.Schedule(cmd.Context(), explain)
			if err != nil {
				return err
			}
			if !s.Majority {
				e.Message("host %s has no quorum: this may be outdated, and nothing moves", s.Host)
			}
			return e.Print(s, func(w io.Writer) {
				switch {
				case cost && s.Cost != nil:
					printCost(w, s.Cost)
				case explain != "":
					printExplained(w, s.VMs[0], s.Options)
				default:
					printPlan(w, s.VMs)
				}
			})
		}),
	}
	cmd.Flags().StringVar(&explain, "explain", "", "explain the choice of site for this VM")
	cmd.Flags().BoolVar(&cost, "cost", false, "show the cluster's hourly cost, and how the plan would change it")
	cmd.AddCommand(newScheduleApply(e), newScheduleHistory(e), newScheduleRules(e))
	return cmd
}

func moveCost(p api.Planned) string {
	switch {
	case p.To == "":
		return "-"
	case p.MovePrice > 0:
		return show.Size(p.MoveBytes) + " for " + show.Price(p.MovePrice)
	}
	return show.Size(p.MoveBytes)
}

func printPlan(w io.Writer, list []api.Planned) {
	var notes, commands []string
	fmt.Fprintln(w, "VM\tMODE\tHOST\tMOVE TO\tNOW\tTHEN\tSENDS\tREASON")
	for _, p := range list {
		reason := p.Reason
		if p.Wait != "" && p.Rules.Mode == "auto" {
			reason += "; not yet: " + p.Wait
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", p.VM, p.Rules.Mode, show.OrDash(p.From),
			show.OrDash(p.To), show.Latency(p.NowMs), show.Latency(p.ExpectedMs), moveCost(p), reason)
		commands = append(commands, p.Commands...)
		if p.Advice != "" {
			notes = append(notes, p.VM+": "+p.Advice)
		}
	}
	if len(notes) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(notes, "\n"))
	}
	if len(commands) > 0 {
		fmt.Fprintf(w, "\nscstore schedule apply carries this out, as would:\n  %s\n", strings.Join(commands, "\n  "))
	}
}

func printExplained(w io.Writer, p api.Planned, options []api.ScheduleOption) {
	plan := "stays at " + show.OrDash(p.From)
	if p.To != "" {
		plan = fmt.Sprintf("should move from %s to %s, which sends %s", p.From, p.To, moveCost(p))
	}
	for _, row := range [][2]string{
		{p.VM, plan}, {"reason", p.Reason}, {"not yet", p.Wait}, {"advice", p.Advice}, {"moves with", strings.Join(p.With, ", ")},
		{"rules", policyText(p.Rules)}, {"command", strings.Join(p.Commands, "; ")},
	} {
		if row[1] != "" {
			fmt.Fprintf(w, "%s\t%s\n", row[0], row[1])
		}
	}
	if len(options) > 0 {
		fmt.Fprintln(w, "\nSITE\tROUND TRIP\tPRICE AN HOUR\tHOST")
	}
	for _, o := range options {
		price := map[bool]string{true: show.Price(o.PricePerHour), false: "-"}[o.Why == ""]
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", o.Site, show.Latency(o.Ms), price, show.OrDash(cmp.Or(o.Host, o.Why)))
	}
}

func printCost(w io.Writer, c *api.Cost) {
	row := func(name string, now, then float64) {
		fmt.Fprintf(w, "%s\t%s\t%s\n", name, show.Price(now), show.Price(then))
	}
	fmt.Fprintln(w, "AN HOUR\tNOW\tAFTER THE PLAN")
	row("hosts", c.HostsPerHour, c.HostsPerHour)
	row("  used by VMs", c.MachinesPerHour, c.PlannedMachinesPerHour)
	row("traffic between sites", c.TrafficPerHour, c.PlannedTrafficPerHour)
	row("together", c.HostsPerHour+c.TrafficPerHour, c.HostsPerHour+c.PlannedTrafficPerHour)
	fmt.Fprintf(w, "\nThe planned moves cost %s once.\n", show.Price(c.Moves))
	if len(c.Freed) > 0 {
		fmt.Fprintf(w, "Then no VM runs at: %s.\n", strings.Join(c.Freed, ", "))
	}
	if c.HostsPerHour+c.TrafficPerHour == 0 {
		fmt.Fprintf(w, "Nothing has a price: %s.\n", shell.Host().RestartWith("prices", "FILE"))
	}
}

func newScheduleApply(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "apply [VM...]",
		Short: "carry out the plan now",
		Long: `Carry out the plan that scstore schedule shows. If you name VMs, only they and the VMs that
move with them are affected. The command includes VMs in advise mode, and does not wait for
checks, cooldowns or allowed hours. VMs migrate live, one at a time. The command stops at
the first VM that cannot move.`,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			done, err := c.ApplySchedule(cmd.Context(), api.ApplySchedule{VMs: args})
			if err != nil {
				return err
			}
			if len(done.Decisions) == 0 {
				e.Message("nothing has to move")
				return e.Print(done, nil)
			}
			return e.Print(done, func(w io.Writer) { printDecisions(w, done.Decisions) })
		}),
	}
}

func newScheduleHistory(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "history [VM]",
		Short: "list the latest moves, with their reasons",
		Long: `List the scheduler's last 256 decisions, oldest first. If you name a VM, list only the
decisions about that VM.`,
		Args: cli.OptionalArg("VM"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			list, err := c.Decisions(cmd.Context())
			if err != nil {
				return err
			}
			list = slices.DeleteFunc(list, func(d api.Decision) bool {
				return len(args) > 0 && !slices.ContainsFunc(d.Moves, func(m api.DecidedMove) bool { return m.VM == args[0] })
			})
			return e.Print(api.Applied{Decisions: list}, func(w io.Writer) { printDecisions(w, list) })
		}),
	}
}

func printDecisions(w io.Writer, list []api.Decision) {
	fmt.Fprintln(w, "NUMBER\tTIME\tVM\tFROM\tTO\tCAUSE\tBY\tSTATE\tREASON")
	for _, d := range list {
		if d.Error != "" {
			d.Reason += "; " + cli.OneLine(d.Error)
		}
		for _, m := range d.Moves {
			fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", d.Number, d.At.Local().Format(time.DateTime),
				m.VM, m.From, m.To, d.Cause, show.OrDash(d.By), d.State, cli.OneLine(d.Reason))
		}
	}
}

func newScheduleRules(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rules",
		Short: "list the scheduling rules of VMs and folders",
		Long:  "List the scheduling rules of VMs and folders. Change them with scstore vm set.",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Policies(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(struct {
				Rules []api.Policy `json:"rules"`
			}{list}, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tRULES")
				for _, p := range list {
					fmt.Fprintf(w, "%s\t%s\n", p.Name, policyText(p))
				}
			})
		}),
	}
}

// policyText describes a policy in one line.
func policyText(p api.Policy) string {
	var parts []string
	for _, part := range [][2]string{
		{"schedule", p.Mode}, {"hours", p.Hours}, {"priority", map[bool]string{true: strconv.Itoa(p.Priority)}[p.Priority != 0]},
		{"near", strings.Join(p.Near, ",")}, {"apart", strings.Join(p.Apart, ",")}, {"sites", strings.Join(p.Sites, ",")},
	} {
		if part[1] != "" {
			parts = append(parts, part[0]+" "+part[1])
		}
	}
	return cmp.Or(strings.Join(parts, "; "), "none")
}
