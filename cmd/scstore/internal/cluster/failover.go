package cluster

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

func newSiteFailover(e *cli.Env) *cobra.Command {
	var req api.SiteFailover
	cmd := &cobra.Command{
		Use:   "failover SITE[/HOST] [FOLDER/] [--to SITE[/HOST]] [--dry-run]",
		Short: "continue without a lost site or host",
		Long: `Promote all volumes of a lost site or host, and start the VMs that were running there, in
their start order (scstore vm set --start-order). Each goes to the host that its verdict names
(scstore status --if-lost), or to --to. A folder limits the command to the VMs and volumes
in it.

The report lists what each one loses, and what cannot continue. Read it first with
--dry-run. Writes that are left out stay on the lost hosts, and become branches when those
return. The command fails if anything cannot continue. After that, or after an interruption,
you can repeat it on any host.

It is refused while a host of the site answers. A site that is only cut off may still be
running its guests, unless they have automatic failover. If the quorum is lost too, recover
the cluster first.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 2 {
				return cli.ExactArgs("SITE", "FOLDER")(cmd, args)
			}
			return cli.ExactArgs("SITE")(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if req.From = args[0]; len(args) == 2 {
				req.Folder = args[1]
			}
			if cmd.Flags().Changed("to") {
				if err := flags.CheckPlace(cmd, "--to", req.To); err != nil {
					return err
				}
			}
			return e.WithClient(func(c *api.Client) error {
				p := show.NewShare(e, "fail over "+req.From)
				report, err := c.FailOver(cmd.Context(), req, p.Set)
				if p.End(); err != nil {
					return err
				}
				return printSiteReport(e, report, "fail over from", "failed over from")
			})
		},
	}
	cmd.Flags().StringVar(&req.To, "to", "", "the site or SITE/HOST that takes over (default: the host that each verdict names)")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "report what would be lost, and change nothing")
	return cmd
}

func newSiteFailback(e *cli.Env) *cobra.Command {
	var req api.SiteFailback
	cmd := &cobra.Command{
		Use:   "failback SITE[/HOST] [--dry-run]",
		Short: "move volumes and VMs back to a site or host that has returned",
		Long: `Move the VMs and volumes back that a failover, a promote or a takeover has taken from a site
or host. The command waits until the copies there have caught up, and sends only what has
changed. Running VMs migrate live, and nothing is lost.

A volume that another program has open stays where it is, such as the disk of a libvirt
guest: migrate that guest with its platform. The command fails if anything stays, and can
be repeated.

The report names the branches, which have the writes that the failover left out. Export what
you need from them, and remove them with scstore volume rm.`,
		Args: cli.ExactArgs("SITE"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			req.To = args[0]
			p := show.NewShare(e, "fail back to "+req.To)
			report, err := c.FailBack(cmd.Context(), req, p.Set)
			if p.End(); err != nil {
				return err
			}
			return printSiteReport(e, report, "return to", "returned to")
		}),
	}
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "list what would move, and move nothing")
	return cmd
}

// printSiteReport prints the result of a failover or a failback. Errors: the reason of the first item that was left out.
func printSiteReport(e *cli.Env, r api.SiteReport, verb, pastVerb string) error {
	if err := e.Print(r, func(w io.Writer) { printRelocations(w, r) }); err != nil {
		return err
	}
	show.Warnings(e, r.Warnings)
	machines, volumes := 0, 0
	for _, item := range r.Items {
		if item.Error == nil && item.VM {
			machines++
		} else if item.Error == nil {
			volumes += 1 + len(item.With)
		}
	}
	counts := plural.Count(machines, "VM") + " and " + plural.Count(volumes, "other volume")
	switch {
	case len(r.Items) == 0:
		e.Message("nothing is left to %s %s", verb, r.Place)
	case r.DryRun:
		e.Message("%s would %s %s", counts, verb, r.Place)
	default:
		e.Message("%s %s %s in %.1f s", counts, pastVerb, r.Place, r.TotalMs/1000)
	}
	return r.Err()
}

func printRelocations(w io.Writer, r api.SiteReport) {
	if len(r.Items) > 0 {
		fmt.Fprintln(w, "NAME\tKIND\tFROM\tTO\tLOSS\tRESULT")
	}
	for _, item := range r.Items {
		kind, name := "volume", strings.Join(append([]string{item.Name}, item.With...), ", ")
		if item.VM {
			kind = "vm"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n",
			cli.OneLine(name), kind, item.From, show.OrDash(item.To), cli.OneLine(lossText(item)), cli.OneLine(resultText(item, r.DryRun)))
	}
	for _, branch := range r.Branches {
		fmt.Fprintf(w, "branch %s waits for a decision: export or remove it\n", cli.OneLine(branch))
	}
}

func lossText(item api.Relocation) string {
	text := cmp.Or(map[api.Loss]string{
		api.LossNothing: "nothing", api.LossUnflushed: "only unflushed writes", api.LossRecent: "what no surviving copy had yet",
		api.LossBounded: "the writes of at most " + show.Milliseconds(item.WithinMs), api.LossEverything: "everything",
	}[item.Loss], "-")
	if len(item.LostSnapshots) > 0 && item.Loss != api.LossEverything {
		text += "; " + strings.Join(item.LostSnapshots, ", ")
	}
	if item.Torn {
		text += "; its disks are from different moments"
	}
	return text
}

func resultText(item api.Relocation, dryRun bool) string {
	switch {
	case item.Error != nil:
		return "left out: " + item.Error.Message
	case dryRun && item.Started:
		return "would start"
	case dryRun:
		return "would move"
	case item.Started:
		return "started"
	}
	return "moved"
}
