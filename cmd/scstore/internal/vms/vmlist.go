package vms

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// vmOrders are the values of --sort. Amounts come with the largest first.
var vmOrders = map[string]func(a, b show.ListedVM) int{
	"name":  func(a, b show.ListedVM) int { return strings.Compare(a.Name, b.Name) },
	"state": func(a, b show.ListedVM) int { return cmp.Compare(a.State, b.State) },
	"host":  func(a, b show.ListedVM) int { return strings.Compare(a.Host, b.Host) },
	"cpus": func(a, b show.ListedVM) int {
		return cmp.Or(cmp.Compare(b.Used().CPUs, a.Used().CPUs), cmp.Compare(b.CPUs, a.CPUs))
	},
	"memory": func(a, b show.ListedVM) int {
		return cmp.Or(cmp.Compare(b.Used().MemoryBytes, a.Used().MemoryBytes), cmp.Compare(b.MemoryBytes, a.MemoryBytes))
	},
}

var vmStates = []api.VMState{
	api.VMStopped, api.VMStarting, api.VMRunning, api.VMPaused, api.VMAsleep, api.VMStopping, api.VMMoving, api.VMFailed,
}

// listVMs has the flags of "vm ls".
type listVMs struct {
	tags               []string
	state, site, order string
	usage              bool
}

func newVMList(e *cli.Env) *cobra.Command {
	var o listVMs
	orders := strings.Join(slices.Sorted(maps.Keys(vmOrders)), ", ")
	cmd := &cobra.Command{
		Use:   "ls [--tag TAG] [--usage]",
		Short: "list the virtual machines",
		Long: `List the virtual machines.

A VM is "asleep" if its guest has suspended itself, and "paused" after scstore vm pause.
scstore vm start resumes it in both cases. A VM is also "paused" while it waits for disk
space or for a new lease on its disks; it then resumes automatically.

--usage measures the VMs for one second, and shows their CPU and memory usage, disk and
network throughput, and mean disk latency. --sort can then order the list by usage.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			switch {
			case vmOrders[o.order] == nil:
				return cli.UsageError(cmd, fmt.Sprintf("--sort %q: want one of %s", o.order, orders))
			case o.state != "" && !slices.Contains(vmStates, api.VMState(o.state)):
				return cli.UsageError(cmd, fmt.Sprintf("--state %q: want one of %s", o.state, vmStates))
			}
			all, err := c.VMs(cmd.Context())
			var usage []api.VMUsage
			if err == nil && o.usage {
				usage, err = c.VMUsage(cmd.Context())
			}
			if err != nil {
				return err
			}
			list := o.choose(all, usage)
			return e.Print(struct {
				VMs []show.ListedVM `json:"vms"`
			}{list}, func(w io.Writer) { o.print(w, list) })
		}),
	}
	f := cmd.Flags()
	f.StringSliceVar(&o.tags, "tag", nil, "only VMs with this tag; if repeated, a VM must have all the tags")
	f.StringVar(&o.state, "state", "", "only VMs in this state, such as running")
	f.StringVar(&o.site, "site", "", "only VMs at this SITE or SITE/HOST")
	f.StringVar(&o.order, "sort", "name", "the order: "+orders)
	f.BoolVar(&o.usage, "usage", false, "show current CPU, memory, disk and network usage")
	return cmd
}

// choose filters and sorts.
func (o *listVMs) choose(all []api.VM, usage []api.VMUsage) []show.ListedVM {
	list := slices.DeleteFunc(show.WithUsage(all, usage), func(vm show.ListedVM) bool {
		lacksTag := slices.ContainsFunc(trimmed(o.tags), func(tag string) bool { return !slices.Contains(vm.Tags, tag) })
		otherState := o.state != "" && vm.State != api.VMState(o.state)
		otherSite := o.site != "" && !strings.HasPrefix(vm.Host+"/", o.site+"/")
		return lacksTag || otherState || otherSite
	})
	slices.SortStableFunc(list, vmOrders[o.order])
	return list
}

func (o *listVMs) print(w io.Writer, list []show.ListedVM) {
	if o.usage {
		show.VMUsage(w, list)
		return
	}
	tagged := slices.ContainsFunc(list, func(vm show.ListedVM) bool { return len(vm.Tags) > 0 })
	tags := func(text string) string { return map[bool]string{true: "\t" + text}[tagged] }
	fmt.Fprintln(w, "NAME\tSTATE\tCPUS\tMEMORY\tHOST\tDISKS"+tags("TAGS"))
	for _, vm := range list {
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s%s\n", vm.Name, vm.State, vm.CPUs, show.Size(vm.MemoryBytes), show.OrDash(vm.Host),
			strings.Join(diskNames(vm.VM), ", "), tags(show.OrDash(strings.Join(vm.Tags, ","))))
	}
}
