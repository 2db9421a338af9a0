package show

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"scstore/internal/api"
)

// ListedVM is a VM in a list.
type ListedVM struct {
	api.VM
	Usage *api.VMUsage `json:"usage,omitempty"` // with --usage, if it runs
}

// Used returns the usage of the VM, which is zero if it was not measured.
func (v ListedVM) Used() api.VMUsage { return *cmp.Or(v.Usage, &api.VMUsage{}) }

// WithUsage returns the VMs in their order, each with its usage if it has one. The list is never nil.
func WithUsage(all []api.VM, usage []api.VMUsage) []ListedVM {
	used := map[string]*api.VMUsage{}
	for i := range usage {
		used[usage[i].VM] = &usage[i]
	}
	list := []ListedVM{}
	for _, vm := range all {
		list = append(list, ListedVM{vm, used[vm.Name]})
	}
	return list
}

// VMUsage prints a table of VMs with their usage. A VM without one has dashes.
func VMUsage(w io.Writer, list []ListedVM) {
	rate := func(bytes float64) string { return Size(int64(bytes)) + "/s" }
	fmt.Fprintln(w, "NAME\tSTATE\tCPUS\tMEMORY\tREAD\tWRITTEN\tLATENCY\tSENT\tRECEIVED")
	for _, vm := range list {
		u := vm.Usage
		if u == nil {
			fmt.Fprintf(w, "%s\t%s%s\n", vm.Name, vm.State, strings.Repeat("\t-", 7))
			continue
		}
		fmt.Fprintf(w, "%s\t%s\t%.2f of %d\t%s of %s\t%s\t%s\t%.1f ms\t%s\t%s\n",
			vm.Name, vm.State, u.CPUs, vm.CPUs, Size(u.MemoryBytes), Size(vm.MemoryBytes),
			rate(u.ReadBytesPerSecond), rate(u.WrittenBytesPerSecond), u.LatencyMs,
			rate(u.SentBytesPerSecond), rate(u.ReceivedBytesPerSecond))
	}
}
