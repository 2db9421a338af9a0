package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/host"
)

func newCluster(e *environ) *cobra.Command {
	return group("cluster", "continue after the loss of a majority", newClusterRecover(e))
}

func newClusterRecover(e *environ) *cobra.Command {
	dir, dryRun, lost := "", false, false
	cmd := &cobra.Command{
		Use:   "recover --dir DIR (--dry-run | --majority-is-lost)",
		Short: "make a new cluster of what one stopped host knows",
		Long: `Continue a cluster whose majority is lost for good, from what one stopped host knows. What
the cluster has decided after that is forgotten. If the lost hosts are only cut off, they
go on as a cluster of their own.

Stop the remaining hosts, and run --dry-run at each. Recover at the one that knows most
decisions, and start it. Start the others with --join and a token of it: they keep their
volumes. Then promote the volumes of the lost hosts. A lost host that returns is refused
until it joins in the same way; its writes since become branches.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir == "" || dryRun == lost {
				return usageError(cmd, "--dir DIR is needed, and either --dry-run or --majority-is-lost")
			}
			r, err := host.Recover(cmd.Context(), host.Options{Dir: dir, Version: build().version()}, dryRun)
			if err != nil {
				return err
			}
			if !r.Admits {
				e.message("warning: this host has never voted for a site, so no other host can join it; recover at one that has")
			}
			if dryRun {
				e.message("dry run: nothing was changed; --majority-is-lost does it")
			} else {
				e.message("recovered; start this host (scstore serve --dir %s), and each remaining one with --join and a token (scstore host token --site SITE)", shell.Quote(dir))
			}
			return e.print(r, func(w io.Writer) { printRecovery(w, r) })
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "the folder of a stopped host")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show what the host knows, and change nothing")
	cmd.Flags().BoolVar(&lost, "majority-is-lost", false, "recover: the other voters will not continue the old cluster")
	return cmd
}

func printRecovery(w io.Writer, r api.Recovery) {
	fmt.Fprintf(w, "host %s knows %d decisions; later ones are forgotten in incarnation %d\n", r.Host, r.Decisions, r.Incarnation)
	fmt.Fprintf(w, "refused until they join again: %s\n", orDash(strings.Join(r.Others, ", ")))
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
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", oneLine(v.Name), orDash(v.Owner), v.Head, orDash(strings.Join(copies, ", ")), fate)
	}
}
