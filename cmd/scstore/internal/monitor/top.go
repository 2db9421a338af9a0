package monitor

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// topOrder is a value of top's --sort: the amounts by which it orders, largest first. Volumes that have no such
// amount are ordered by all their traffic.
type topOrder struct {
	machine func(api.VMUsage) float64
	volume  func(volumeUse) float64
}

var topOrders = map[string]topOrder{
	"cpus":   {func(u api.VMUsage) float64 { return u.CPUs }, volumeUse.traffic},
	"memory": {func(u api.VMUsage) float64 { return float64(u.MemoryBytes) }, volumeUse.traffic},
	"read":   {func(u api.VMUsage) float64 { return u.ReadBytesPerSecond }, func(v volumeUse) float64 { return v.ReadBytesPerSecond }},
	"written": {
		func(u api.VMUsage) float64 { return u.WrittenBytesPerSecond },
		func(v volumeUse) float64 { return v.WrittenBytesPerSecond },
	},
	"latency": {func(u api.VMUsage) float64 { return u.LatencyMs }, func(v volumeUse) float64 { return v.LagSeconds }},
	"network": {func(u api.VMUsage) float64 { return u.SentBytesPerSecond + u.ReceivedBytesPerSecond }, volumeUse.traffic},
}

// volumeUse is the use of a volume between two samples.
type volumeUse struct {
	api.VolumeTraffic
	ReadBytesPerSecond    float64 `json:"read_bytes_per_second"`
	WrittenBytesPerSecond float64 `json:"written_bytes_per_second"`
}

func (v volumeUse) traffic() float64 { return v.ReadBytesPerSecond + v.WrittenBytesPerSecond }

// use is one picture of top.
type use struct {
	At      time.Time       `json:"at"`
	VMs     []show.ListedVM `json:"vms"`     // of the cluster
	Volumes []volumeUse     `json:"volumes"` // of the host
	state   state
}

// NewTop returns the command "scstore top".
func NewTop(e *cli.Env) *cobra.Command {
	order, once := "", false
	orders := strings.Join(slices.Sorted(maps.Keys(topOrders)), ", ")
	cmd := &cobra.Command{
		Use:   "top [--sort ORDER] [--once]",
		Short: "show the busiest VMs and volumes, updated every second",
		Long: `Show the cluster's VMs and the volumes in use on this host, busiest first. On a terminal,
press the first letter of a sort key (see --sort) to change the order, and q to quit.
Without a terminal, the command prints one sample after another; with --json, each sample is
one line.

A volume's lag is the age of its oldest write that has not reached any copy in its
placement.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			if _, known := topOrders[order]; !known {
				return cli.UsageError(cmd, fmt.Sprintf("--sort %q: want one of %s", order, orders))
			}
			if fd, ok := e.Terminal(); ok && e.Stdout.IsTerminal() && !once && !e.JSON {
				return runTopScreen(cmd.Context(), e, c, fd, order)
			}
			for {
				u, err := measureUse(cmd.Context(), c)
				if err != nil {
					return err
				}
				u.sort(order)
				if e.JSON {
					err = json.NewEncoder(e.Stdout).Encode(u)
				} else {
					_, err = fmt.Fprintln(e.Stdout, strings.Join(u.lines(len(u.VMs)+len(u.Volumes)), "\n"))
				}
				if err != nil || once {
					return err
				}
			}
		}),
	}
	cmd.Flags().StringVar(&order, "sort", "cpus", "the order: "+orders)
	cmd.Flags().BoolVar(&once, "once", false, "print one sample, and exit")
	return cmd
}

// measureUse takes a second.
func measureUse(ctx context.Context, c *api.Client) (u use, err error) {
	before, err := c.Traffic(ctx)
	if err != nil {
		return u, err
	}
	began := time.Now()
	usage, err := c.VMUsage(ctx)
	if err != nil {
		return u, err
	}
	select {
	case <-ctx.Done():
	case <-time.After(watchInterval - time.Since(began)):
	}
	after, err := c.Traffic(ctx)
	if err != nil {
		return u, err
	}
	u.At, u.Volumes = time.Now().UTC(), volumeUses(before, after, time.Since(began))
	all, err := c.VMs(ctx)
	if err != nil {
		return u, err
	}
	u.VMs = show.WithUsage(all, usage)
	u.state, err = getState(ctx, c)
	return u, err
}

// volumeUses returns the rates between two samples. A volume that the first one lacks has none yet.
func volumeUses(before, after []api.VolumeTraffic, between time.Duration) []volumeUse {
	list := []volumeUse{}
	for _, now := range after {
		then := now
		if i := slices.IndexFunc(before, func(t api.VolumeTraffic) bool { return t.Volume == now.Volume }); i >= 0 {
			then = before[i]
		}
		rate := func(bytes int64) float64 { return float64(max(bytes, 0)) / between.Seconds() }
		list = append(list, volumeUse{now, rate(now.ReadBytes - then.ReadBytes), rate(now.WrittenBytes - then.WrittenBytes)})
	}
	return list
}

// sort puts what is ill first, then the largest amounts.
func (u *use) sort(order string) {
	by := topOrders[order]
	ill := map[bool]int{true: -1}
	slices.SortFunc(u.VMs, func(a, b show.ListedVM) int {
		is := func(vm show.ListedVM) int { return ill[vm.State == api.VMFailed || vm.State == api.VMPaused] }
		return cmp.Or(is(a)-is(b), cmp.Compare(by.machine(b.Used()), by.machine(a.Used())), strings.Compare(a.Name, b.Name))
	})
	slices.SortFunc(u.Volumes, func(a, b volumeUse) int {
		return cmp.Or(ill[a.Stalled || a.Degraded]-ill[b.Stalled || b.Degraded],
			cmp.Compare(by.volume(b), by.volume(a)), strings.Compare(a.Volume, b.Volume))
	})
}

// lines returns the picture, with at most so many VMs and volumes together.
func (u *use) lines(rows int) []string {
	machines := min(len(u.VMs), max(rows/2, rows-len(u.Volumes)))
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s %s\n\n", u.At.Local().Format(time.TimeOnly), stateLine(u.state))
	show.VMUsage(w, u.VMs[:machines])
	fmt.Fprintln(w)
	printVolumeUses(w, u.Volumes[:min(len(u.Volumes), rows-machines)])
	_ = w.Flush() // into memory
	return strings.Split(b.String(), "\n")
}

func printVolumeUses(w io.Writer, list []volumeUse) {
	fmt.Fprintln(w, "VOLUME\tREAD\tWRITTEN\tLAG\tPROBLEM")
	for _, v := range list {
		problem := "-"
		if v.Stalled {
			problem = "waits for its lease"
		} else if v.Degraded {
			problem = "a site is not in sync"
		}
		fmt.Fprintf(w, "%s\t%s/s\t%s/s\t%.1f s\t%s\n",
			v.Volume, show.Size(int64(v.ReadBytesPerSecond)), show.Size(int64(v.WrittenBytesPerSecond)), v.LagSeconds, problem)
	}
}
