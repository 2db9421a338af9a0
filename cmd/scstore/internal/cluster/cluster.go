package cluster

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/host"
)

// NewCluster returns the command "scstore cluster" with its subcommands.
func NewCluster(e *cli.Env) *cobra.Command {
	return cli.Group("cluster", "recover a lost quorum, or replace the certificate authority", newClusterRecover(e), newReplaceAuthority(e))
}

func newClusterRecover(e *cli.Env) *cobra.Command {
	dir, dryRun, lost := "", false, false
	cmd := &cobra.Command{
		Use:   "recover --dir DIR (--dry-run | --majority-is-lost)",
		Short: "rebuild the cluster from the state of one stopped host",
		Long: `Recover a cluster that has permanently lost its quorum, using the state of one
surviving host. Decisions that never reached this host are lost. Make sure that the other
hosts are really gone: if they are only cut off, they keep running as a separate cluster.

  1. Stop the surviving hosts, and run this command with --dry-run on each of them.
  2. Run it with --majority-is-lost on the host that knows the most decisions.
  3. Start that host, and create a join token on it for each other survivor.
  4. Join the other survivors with scstore setup --join TOKEN. They keep their volumes.
  5. Continue the volumes and VMs of the lost hosts with scstore site failover.

If a lost host returns, it is refused until it joins in the same way. Writes that it
accepted in the meantime are kept as branches of their volumes.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" || dryRun == lost {
				return cli.UsageError(cmd, "--dir DIR is needed, and either --dry-run or --majority-is-lost")
			}
			r, err := host.Recover(cmd.Context(), host.Options{Dir: dir, Version: e.Version}, dryRun)
			if err != nil {
				return err
			}
			if !r.Admits {
				e.Message("warning: this host has never voted for a site, so no other host can join it; recover at one that has")
			}
			if dryRun {
				e.Message("dry run: nothing was changed; to recover, repeat the command with --majority-is-lost instead")
			} else {
				printNextSteps(e, dir)
			}
			return e.Print(r, func(w io.Writer) { printRecovery(w, r) })
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "the data directory of a stopped host")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what the host knows, and change nothing")
	cmd.Flags().BoolVar(&lost, "majority-is-lost", false, "confirm that the other voters are permanently gone, and recover")
	return cmd
}

// printNextSteps says what has to follow a recovery, in the order of the guide.
func printNextSteps(e *cli.Env, dir string) {
	e.Message("recovered; start this host (%s), create a token for each other survivor (scstore host token --site SITE), "+
		"and join it with %s", shell.Host().Start(dir), shell.Host().Join())
	e.Message("then continue the volumes and VMs of the lost hosts with scstore site failover SITE")
	e.Message("join those hosts in the same way if they return; otherwise remove them, " +
		"and any that were removed while this one was away, and run scstore cluster replace-authority")
}

func printRecovery(w io.Writer, r api.Recovery) {
	fmt.Fprintf(w, "host %s knows %d decisions; later ones are forgotten in incarnation %d\n", r.Host, r.Decisions, r.Incarnation)
	fmt.Fprintf(w, "refused until they join again: %s\n", show.OrDash(strings.Join(r.Others, ", ")))
	fmt.Fprintln(w, "VOLUME\tOWNER\tHEAD\tCOPIES\tIF ITS OWNER IS LOST")
	for _, v := range r.Volumes {
		var copies []string
		fate := "it is lost"
		for _, at := range slices.Sorted(maps.Keys(v.Copies)) {
			copies, fate = append(copies, fmt.Sprintf("%s at %s", at, v.Copies[at])), "promote a copy"
		}
		if v.Owner == r.Host || v.Owner == "" {
			fate = "-"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", cli.OneLine(v.Name),
			show.OrDash(v.Owner), v.Head, show.OrDash(strings.Join(copies, ", ")), fate)
	}
}
