package monitor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// state is the result of status: the host and its cluster.
type state struct {
	api.Status
	Cluster api.Cluster `json:"cluster"`
	Safety  *api.Safety `json:"safety,omitempty"` // nil from a host of an earlier release

	// figures are those of all hosts, which know problems that this one does not. They are asked for only if it knows of none.
	figures []api.Peer
}

// NewStatus returns the command "scstore status".
func NewStatus(e *cli.Env) *cobra.Command {
	wait, watch, ifLost := false, false, ""
	cmd := &cobra.Command{
		Use:   "status [--wait [--timeout 1m] | --watch | --if-lost SITE[/HOST]]",
		Short: "show the state of the host and its cluster",
		Long: `Show the state of the host, and of its cluster as the host sees it.

--watch refreshes the status every second until you interrupt it. Without a terminal, it
prints one line per second.

--if-lost lists what would happen to each volume and VM if a site or a host were lost now.

--wait first waits until the cluster is ready for commands: the host responds, has joined
its cluster, and sees a leader and a quorum in every consensus group. Other problems, such
as a host that is down or low disk space, are reported but not waited for. After a minute,
or after --timeout, the command fails with exit code 10 if the host does not respond, 17 if
there is no quorum, or 8 if the host is still joining.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if wait && watch {
				return cli.UsageError(cmd, "--wait and --watch exclude each other")
			}
			if cmd.Flags().Changed("if-lost") && (wait || watch || ifLost == "") {
				return cli.UsageError(cmd, "--if-lost needs a site or a host, and excludes --wait and --watch")
			}
			timeout := defaultWait
			if cmd.Flags().Changed("timeout") {
				timeout = e.Timeout
			}
			return e.WithClient(func(c *api.Client) error {
				switch {
				case ifLost != "":
					return printWhatIf(cmd.Context(), e, c, ifLost)
				case watch:
					return watchState(cmd.Context(), e, c)
				case wait:
					return waitReady(cmd.Context(), e, c, timeout)
				}
				s, err := getState(cmd.Context(), c)
				if err != nil {
					return err
				}
				s.askOtherHosts(cmd.Context(), c)
				return printState(e, s)
			})
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the host and its cluster can be used")
	cmd.Flags().BoolVar(&watch, "watch", false, "refresh the status every second")
	cmd.Flags().StringVar(&ifLost, "if-lost", "", "show what the loss of this site or host would do")
	return cmd
}

// getState fetches a host's state.
func getState(ctx context.Context, c *api.Client) (state, error) {
	s, err := c.Status(ctx)
	if err != nil {
		return state{}, err
	}
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return state{}, err
	}
	safety, err := c.Safety(ctx)
	if errors.Is(err, scstore.ErrNotFound) || errors.Is(err, scstore.ErrVersion) {
		return state{Status: s, Cluster: cluster}, nil
	}
	return state{Status: s, Cluster: cluster, Safety: &safety}, err
}

// askOtherHosts adds the figures of all hosts, if this one knows of no problem. Without them the state is not called healthy.
func (s *state) askOtherHosts(ctx context.Context, c *api.Client) {
	if s.healthyHere() {
		s.figures, _ = c.HostList(ctx)
	}
}

// printState prints the result of status.
func printState(e *cli.Env, s state) error {
	return e.Print(s, func(w io.Writer) {
		printHealth(w, s)
		printProblem(w, s)
		printStatus(w, s.Status)
		printCluster(w, s.Cluster)
		printSafety(w, s.Safety)
		printDrains(w, s.Drains)
	})
}

// printHealth says that all is well, if every host says so. Volumes without a copy are no problem, but it does not hide them.
func printHealth(w io.Writer, s state) {
	if !s.healthyHere() || len(s.figures) == 0 {
		return
	}
	if remarks := problemsElsewhere(s.figures); len(remarks) > 0 {
		fmt.Fprintf(w, "elsewhere\t%s; scstore status there says more\n", cli.OneLine(strings.Join(remarks, ", ")))
		return
	}
	remark := ""
	if s.Safety != nil && s.Safety.Undecided > 0 {
		remark = fmt.Sprintf(", but %s no second copy", plural.Phrase(s.Safety.Undecided, "volume has", "volumes have"))
	}
	fmt.Fprintf(w, "healthy\tall hosts answer, and none reports a problem%s\n", remark)
}

// problemsElsewhere describes the first few other hosts that have a problem, or have not said that they have none.
func problemsElsewhere(hosts []api.Peer) (list []string) {
	for _, h := range hosts {
		switch {
		case h.Here || h.State != activeState:
		case h.Figures == nil:
			list = append(list, "host "+h.Name+" has not answered")
		case h.Problem != "":
			list = append(list, "host "+h.Name+" reports "+h.Problem)
		}
	}
	return list[:min(len(list), maxKindsShown)]
}

// healthyHere reports whether nothing that this host knows needs attention. A host that has just gone silent is not a problem yet.
func (s state) healthyHere() bool {
	silent := func(h api.Peer) bool { return h.State == activeState && !h.Here && !h.Reachable }
	if !s.Cluster.Majority || s.Cluster.Problem != "" || slices.ContainsFunc(s.Cluster.Hosts, silent) {
		return false
	}
	if s.Safety != nil && s.Safety.DownCount > 0 {
		return false
	}
	return len(s.Alerts) == 0 && len(s.Hints) == 0 && len(s.Lacking) == 0 && s.Rebuilds == nil && s.Store.DamagedBlocks == 0
}

// maxKindsShown keeps a status on one screen.
const maxKindsShown = 5

// printProblem prints the first problem and what to do, and then the first one of each other kind.
func printProblem(w io.Writer, s state) {
	if s.Cluster.Problem != "" {
		fmt.Fprintf(w, "problem\t%s\n", cli.OneLine(s.Cluster.Problem))
	}
	for _, hint := range s.Hints {
		fmt.Fprintf(w, "what to do\t%s\n", cli.OneLine(hint))
	}
	shown := map[string]bool{}
	for i, alert := range s.Alerts {
		if shown[alert.Code] || len(shown) == maxKindsShown {
			continue
		}
		shown[alert.Code] = true
		if i > 0 {
			fmt.Fprintf(w, "also\t%s\n", cli.OneLine(alert.Message))
		}
	}
	if len(s.Alerts) > len(shown) {
		fmt.Fprintln(w, "also\tmore problems, which scstore doctor lists")
	}
}

func printDrains(w io.Writer, list []api.Drain) {
	for _, d := range list {
		if len(d.Dependents) == 0 {
			fmt.Fprintf(w, "drained\t%s can be switched off\n", d.Host)
			if n := len(d.Weakened); n > 0 {
				fmt.Fprintf(w, "while it is off\t%s not hold; the first: %s\n",
					plural.Phrase(n, "placement does", "placements do"), cli.OneLine(d.Weakened[0].Text))
			}
		} else {
			fmt.Fprintf(w, "draining\t%s still has %s\n", d.Host, cli.OneLine(api.NameDependents(d.Dependents)))
		}
	}
}

func printStatus(w io.Writer, s api.Status) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("version", "%s", s.Version)
	line("running", "pid %d for %s", s.PID, time.Since(s.StartedAt).Round(time.Second))
	line("data directory", "%s", s.Dir)
	line("api", "%s", s.API)
	line("nbd", "%s (%s)", s.NBD, plural.Count(s.Conns, "connection"))
	for _, a := range []string{s.APITLS, s.NBDTLS} {
		if a != "" {
			line("tls", "%s", a)
		}
	}
	line("names", "%s, %s", plural.Count(s.Volumes, "volume"), plural.Count(s.Images, "image"))
	line("disk", "%s free of %s, including %s that are reclaimable",
		show.Size(s.Store.DiskFreeBytes+s.Store.ReusableBytes), show.Size(s.Store.DiskTotalBytes), show.Size(s.Store.ReusableBytes))
	line("log", "%s in %s, %s live, %s free for reuse",
		show.Size(s.Store.LogBytes), plural.Count(s.Store.Segments, "segment"), show.Size(s.Store.LiveBytes),
		show.Size(s.Store.ReusableBytes))
	for _, l := range s.Lacking {
		line("no space", "the copy of %s takes %s: free %s for it", l.Volume, show.Size(l.NeedsBytes), show.Size(l.LacksBytes))
	}
	if s.Rebuilds != nil {
		line("rebuild", "%s", show.Rebuilds(s.Rebuilds))
	}
	if s.Store.Recovery != "" {
		line("last start", "%s", s.Store.Recovery)
	}
	if s.Store.DamagedBlocks > 0 {
		line("damage", "%s cannot be read: see scstore doctor", plural.Count(s.Store.DamagedBlocks, "block"))
	}
}

func printCluster(w io.Writer, c api.Cluster) {
	line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
	line("cluster", "%s, %s, %s", c.ID, plural.Count(len(c.Sites), "site"), plural.Count(len(c.Hosts), "host"))
	line("site", "%s, as host %s", c.Site, c.Host)
	if c.Listen != "" {
		line("listen", "%s, UDP", c.Listen)
	}
	majority := "yes, in every group"
	if !c.Majority {
		majority = "no: volumes can be read and written where they are, unless they fail over automatically or have lost a sync copy; " +
			"nothing else can be changed"
	}
	line("quorum", "%s", majority)
	switch s := c.Survives; {
	case len(s.Sites) > 0 && len(s.Not) == 0:
		line("survives", "the loss of any one site, with a quorum")
	case len(s.Sites) > 0:
		line("survives", "the loss of %s, not of %s; %s", strings.Join(s.Sites, " or "), strings.Join(s.Not, " or "), s.Advice)
	case s.Advice != "":
		line("survives", "the loss of no site; %s", s.Advice)
	}
	switch s := c.Survives; {
	case len(s.Hosts) > 0 && len(s.NotHosts) == 0:
		line("survives", "the loss of any one host, with a quorum")
	case len(s.Hosts) > 0:
		line("survives", "the loss of any one host but %s; %s", strings.Join(s.NotHosts, " or "), s.HostAdvice)
	case s.HostAdvice != "":
		line("survives", "the loss of no host; %s", s.HostAdvice)
	}
	for _, g := range c.Groups {
		line(fmt.Sprintf("group %d", g.Number), "led by %s, voters %s", show.OrDash(g.Leader), show.OrDash(strings.Join(g.Voters, ", ")))
	}
	for _, h := range c.Hosts {
		if h.Here {
			continue
		}
		how := "unreachable"
		switch {
		case h.Reachable && h.RTTMs > 0:
			how = fmt.Sprintf("reachable, round trip %.1f ms", h.RTTMs)
		case h.Reachable:
			how = "reachable"
		case h.LastError != "":
			how += ": " + cli.OneLine(h.LastError)
		}
		if h.Witness {
			h.State += " witness"
		}
		line("host "+h.Name, "site %s, %s, %s", h.Site, h.State, how)
	}
}
