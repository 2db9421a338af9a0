package policies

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
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

const limitOperand = "(VOL | FOLDER/ | --vm VM)"

// NewLimit returns the command "scstore limit" with its subcommands.
func NewLimit(e *cli.Env) *cobra.Command {
	return cli.Group("limit", "limit the IOPS and bandwidth of volumes, VMs and folders",
		newLimitSet(e), newLimitGet(e), newLimitList(e), newLimitUnset(e), asRemove(newLimitUnset(e)))
}

// limitTarget declares --vm, and returns a function that makes a request of the command's operand.
func limitTarget(cmd *cobra.Command) func(name string) api.SetLimit {
	isVM := cmd.Flags().Bool("vm", false, "treat the name as a virtual machine")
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

func newLimitSet(e *cli.Env) *cobra.Command {
	var rates api.Rates
	bandwidth, burst, dryRun := "", time.Second, false
	cmd := &cobra.Command{
		Use:   "set " + limitOperand,
		Short: "set the limit of a volume, a folder or a VM",
		Long: `Limit IOPS and bandwidth. A limit applies to VMs, NBD clients and mounted files, and counts
reads and writes together. Requests over the limit are delayed, and never fail. The command
replaces the whole limit, and takes effect immediately, even on volumes in use.

The disks of a VM share the VM's limit. The volumes below a folder share the folder's limit,
which each host enforces separately. The folder / covers all volumes. If several limits
apply, all of them are enforced.`,
		Example: `  scstore limit set prod/db --iops 5000 --bandwidth 200M
  scstore limit set --vm prod/web1 --iops 500 --burst 1m
  scstore limit set test/ --bandwidth 100M`,
		Args: cli.ExactArgs("NAME"),
	}
	target := limitTarget(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) (err error) {
		if cmd.Flags().Changed("bandwidth") {
			rates.BytesPerSecond, err = flags.Size(e, "--bandwidth", strings.TrimSuffix(bandwidth, "/s"), 1)
			if err != nil {
				return err
			}
		}
		rates.BurstMs = burst.Milliseconds()
		if rates.BurstMs == 0 { // which the API takes for the default
			return cli.UsageError(cmd, "--burst must be at least 100ms")
		}
		req := target(args[0])
		req.Rates, req.DryRun = &rates, dryRun
		return setLimit(cmd.Context(), e, c, req)
	})
	f := cmd.Flags()
	f.BoolVar(&dryRun, "dry-run", false, "check the limit, and change nothing")
	f.Int64Var(&rates.IOPS, "iops", 0, "maximum operations per second (default: unlimited)")
	f.StringVar(&bandwidth, "bandwidth", "", "maximum bytes per second, such as 100M (default: unlimited)")
	flags.DurationVar(f, &burst, "burst", "allow bursts at full speed by saving up unused allowance for up to this long")
	return cmd
}

func newLimitUnset(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "unset " + limitOperand,
		Short: "remove the limit of a volume, a folder or a VM",
		Args:  cli.ExactArgs("NAME"),
	}
	target := limitTarget(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "check that the limit can be removed, and change nothing")
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		req := target(args[0])
		req.DryRun = *dryRun
		return setLimit(cmd.Context(), e, c, req)
	})
	return cmd
}

func setLimit(ctx context.Context, e *cli.Env, c *api.Client, req api.SetLimit) error {
	l, err := c.SetLimit(ctx, req)
	if err != nil {
		return err
	}
	noteNewFolder(e, l.Folder, l.NewFolder)
	text := "none"
	if r := l.Rates; r != nil {
		var parts []string
		if r.IOPS > 0 {
			parts = append(parts, plural.Count(int(r.IOPS), "operation"))
		}
		if r.BytesPerSecond > 0 {
			parts = append(parts, show.Size(r.BytesPerSecond))
		}
		text = fmt.Sprintf("%s a second, saved up for %v", strings.Join(parts, " and "), time.Duration(r.BurstMs)*time.Millisecond)
	}
	if l.DryRun {
		text = "would be: " + text
	}
	e.Message("limit of %s %q: %s", limitKind(l), l.Name(), text)
	return e.Print(l, nil)
}

func newLimitList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list all limits",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Limits(cmd.Context())
			if err != nil {
				return err
			}
			return printLimits(e, list)
		}),
	}
}

func newLimitGet(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "get " + limitOperand,
		Short: "list the limits that apply to a volume, a folder or a VM",
		Args:  cli.ExactArgs("NAME"),
	}
	target := limitTarget(cmd)
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		vm, names, err := limitedNames(cmd.Context(), c, target(args[0]))
		if err != nil {
			return err
		}
		list, err := c.Limits(cmd.Context())
		if err != nil {
			return err
		}
		return printLimits(e, slices.DeleteFunc(list, func(l api.Limit) bool {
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

func printLimits(e *cli.Env, list []api.Limit) error {
	return e.Print(list, func(w io.Writer) {
		fmt.Fprintln(w, "NAME\tKIND\tIOPS\tBANDWIDTH\tBURST\tSET BY")
		for _, l := range list {
			iops, bandwidth := "-", "-"
			if l.Rates.IOPS > 0 {
				iops = strconv.FormatInt(l.Rates.IOPS, 10)
			}
			if l.Rates.BytesPerSecond > 0 {
				bandwidth = show.Size(l.Rates.BytesPerSecond) + "/s"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%v\t%v\n",
				cli.OneLine(l.Name()), limitKind(l), iops, bandwidth, time.Duration(l.Rates.BurstMs)*time.Millisecond, l.SetBy)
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
