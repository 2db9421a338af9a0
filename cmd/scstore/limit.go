package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
)

const limitOperand = "(VOL | FOLDER/ | --vm VM)"

func newLimit(e *environ) *cobra.Command {
	return group("limit", "limit the operations and bytes a second of volumes, VMs and folders", newLimitSet(e), newLimitGet(e), newLimitList(e), newLimitRemove(e))
}

// limitTarget declares --vm, and returns a function that makes a request of the command's operand.
func limitTarget(cmd *cobra.Command) func(name string) api.SetLimit {
	isVM := cmd.Flags().Bool("vm", false, "the name is that of a virtual machine")
	return func(name string) api.SetLimit {
		switch {
		case *isVM:
			return api.SetLimit{VM: name}
		case isFolder(name):
			return api.SetLimit{Folder: name}
		}
		return api.SetLimit{Volume: name}
	}
}

func newLimitSet(e *environ) *cobra.Command {
	var rates api.Rates
	bandwidth, burst := "", time.Second
	cmd := &cobra.Command{
		Use:   "set " + limitOperand,
		Short: "set the limit of a volume, a folder or a VM",
		Long: `Limit the operations and bytes a second of guests, over NBD, in a mount and in VMs. Reads and
writes count together. Requests beyond the limit wait; none fails. The command replaces the whole
limit, and it holds at once for volumes that are in use.

The disks of a VM share its limit. The volumes below a folder share that of the folder, at each host
that serves some of them. A slash alone stands for all volumes. Where several limits apply, all hold.`,
		Example: `  scstore limit set prod/db --iops 5000 --bandwidth 200M
  scstore limit set --vm prod/web1 --iops 500 --burst 1m
  scstore limit set test/ --bandwidth 100M`,
		Args: exactArgs("NAME"),
	}
	target := limitTarget(cmd)
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		if cmd.Flags().Changed("bandwidth") {
			if rates.BytesPerSecond, err = e.size("--bandwidth", strings.TrimSuffix(bandwidth, "/s"), 1); err != nil {
				return err
			}
		}
		if rates.BurstMs = burst.Milliseconds(); rates.BurstMs == 0 { // which the API takes for the default
			return usageError(cmd, "--burst must be at least 100ms")
		}
		req := target(args[0])
		req.Rates = &rates
		return e.setLimit(cmd.Context(), c, req)
	})
	f := cmd.Flags()
	f.Int64Var(&rates.IOPS, "iops", 0, "operations a second; without it, any number")
	f.StringVar(&bandwidth, "bandwidth", "", "bytes a second, such as 100M; without it, any number")
	durationFlag(f, &burst, "burst", "save up the unused allowance of so much time, to be used at full speed")
	return cmd
}

func newLimitRemove(e *environ) *cobra.Command {
	cmd := &cobra.Command{Use: "rm " + limitOperand, Short: "remove the limit of a volume, a folder or a VM", Args: exactArgs("NAME")}
	target := limitTarget(cmd)
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		return e.setLimit(cmd.Context(), c, target(args[0]))
	})
	return cmd
}

func (e *environ) setLimit(ctx context.Context, c *api.Client, req api.SetLimit) error {
	l, err := c.SetLimit(ctx, req)
	if err != nil {
		return err
	}
	text := "none"
	if r := l.Rates; r != nil {
		var parts []string
		if r.IOPS > 0 {
			parts = append(parts, counted(int(r.IOPS), "operation", "operations"))
		}
		if r.BytesPerSecond > 0 {
			parts = append(parts, humanSize(r.BytesPerSecond))
		}
		text = fmt.Sprintf("%s a second, saved up for %v", strings.Join(parts, " and "), time.Duration(r.BurstMs)*time.Millisecond)
	}
	e.message("limit of %s %q: %s", limitKind(l), l.Name(), text)
	return e.print(l, nil)
}

func newLimitList(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list all limits",
		Args:  noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Limits(cmd.Context())
			if err != nil {
				return err
			}
			return e.printLimits(list)
		}),
	}
}

func newLimitGet(e *environ) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get " + limitOperand,
		Short: "list the limits that hold for a volume, in a folder, or for the disks of a VM",
		Args:  exactArgs("NAME"),
	}
	target := limitTarget(cmd)
	cmd.RunE = e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		vm, names, err := limitedNames(cmd.Context(), c, target(args[0]))
		if err != nil {
			return err
		}
		list, err := c.Limits(cmd.Context())
		if err != nil {
			return err
		}
		return e.printLimits(slices.DeleteFunc(list, func(l api.Limit) bool {
			return (vm == "" || l.VM != vm) && !slices.ContainsFunc(names, func(name string) bool {
				return l.Volume == name || l.Encloses(name) || slices.Contains(l.Disks, name)
			})
		}))
	})
	return cmd
}

// limitedNames returns the name of the VM that a request is about, if any, and those of its volumes or its folder. The
// request may have an id instead.
func limitedNames(ctx context.Context, c *api.Client, req api.SetLimit) (vm string, names []string, err error) {
	switch {
	case req.Folder != "":
		return "", []string{req.Folder}, nil
	case req.VM != "":
		found, err := c.VM(ctx, req.VM)
		for _, d := range found.Disks {
			if d.Volume != "" {
				names = append(names, d.Volume)
			}
		}
		return found.Name, names, err
	}
	v, err := c.Get(ctx, api.KindVolume, req.Volume)
	if errors.Is(err, scstore.ErrNotFound) {
		if image, other := c.Get(ctx, api.KindImage, req.Volume); other == nil {
			v, err = image, nil
		}
	}
	if at := strings.LastIndex(v.Name, "@"); at >= 0 && v.Kind == api.KindSnapshot {
		v.Name = v.Name[:at] // a snapshot has the limits of its volume
	}
	return "", []string{v.Name}, err
}

func (e *environ) printLimits(list []api.Limit) error {
	return e.print(list, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tKIND\tIOPS\tBANDWIDTH\tBURST\tSET BY")
		for _, l := range list {
			iops, bandwidth := "-", "-"
			if l.Rates.IOPS > 0 {
				iops = strconv.FormatInt(l.Rates.IOPS, 10)
			}
			if l.Rates.BytesPerSecond > 0 {
				bandwidth = humanSize(l.Rates.BytesPerSecond) + "/s"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%v\t%v\n", oneLine(l.Name()), limitKind(l), iops, bandwidth, time.Duration(l.Rates.BurstMs)*time.Millisecond, l.SetBy)
		}
	})
}

func limitKind(l api.Limit) string {
	switch {
	case l.VM != "":
		return "VM"
	case l.Folder != "":
		return "folder"
	}
	return "volume"
}
