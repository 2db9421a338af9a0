package monitor

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/host"
)

// NewDoctor returns the command "scstore doctor".
func NewDoctor(e *cli.Env) *cobra.Command {
	var dir, volume string
	var rebuild, log bool
	cmd := &cobra.Command{
		Use:   "doctor [--dir DIR [--rebuild-index | --cluster-log [--volume NAME]]]",
		Short: "check a host and its data for problems",
		Long: `Check a host's stored data, sockets, free space and versions. The host keeps serving during
the check.

With --dir, check the data directory of a stopped host, including every file and all stored data.
Each damaged volume is listed with its name, its ID and its unreadable ranges.
--rebuild-index first rebuilds a damaged or lost index from the log.

--cluster-log checks nothing. It prints the latest decisions of the cluster as that data directory
has them: who wrote each volume, which host had which data, and what was refused. Passwords,
keys and user data are hidden. --volume selects the entries about one volume, which may have
been removed or renamed since.

Exit code 20 means that the check found at least one error.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case rebuild && dir == "":
				return cli.UsageError(cmd, "--rebuild-index requires --dir: the host must not be running")
			case log && dir == "":
				return cli.UsageError(cmd, "--cluster-log requires --dir: the host must not be running")
			case log && rebuild:
				return cli.UsageError(cmd, "--cluster-log and --rebuild-index cannot be used together")
			case cmd.Flags().Changed("volume") && (!log || volume == ""):
				return cli.UsageError(cmd, "--volume requires --cluster-log, and the name or the id of a volume")
			case log:
				return printClusterLog(cmd.Context(), e, dir, volume)
			}
			report, err := examine(cmd.Context(), e, dir, rebuild)
			if err != nil {
				return err
			}
			if report.Findings == nil {
				report.Findings = []api.Finding{}
			}
			if err := e.Print(report, func(w io.Writer) { printReport(w, report) }); err != nil {
				return err
			}
			if report.Worst() == api.SeverityError {
				return cli.ErrFindings
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "check this data directory of a stopped host")
	cmd.Flags().BoolVar(&rebuild, "rebuild-index", false, "rebuild the index from the log first")
	cmd.Flags().BoolVar(&log, "cluster-log", false, "print the entries of the cluster log in the data directory")
	cmd.Flags().StringVar(&volume, "volume", "", "print only the entries about the volume with this name or id")
	return cmd
}

// examine runs doctor on the host, or checks a folder directly.
func examine(ctx context.Context, e *cli.Env, dir string, rebuild bool) (api.Report, error) {
	var p *show.Progress
	show := func(done, total int64) {
		if p == nil {
			p = show.NewShare(e, "doctor")
		}
		p.Set(done, total)
	}
	defer func() {
		if p != nil {
			p.End()
		}
	}()
	if dir != "" {
		return host.Check(ctx, host.Options{Dir: dir, Version: e.Version}, rebuild, show)
	}
	var report api.Report
	err := e.WithClient(func(c *api.Client) error {
		status, err := c.Status(ctx)
		if err != nil {
			return err
		}
		report, err = c.Doctor(ctx, show)
		if err != nil {
			return err
		}
		if status.Version != e.Version {
			report.Findings = append(report.Findings, api.Finding{
				Severity: api.SeverityWarning, Subject: c.Addr().String(),
				Message: fmt.Sprintf("the host runs version %s, this program is %s", status.Version, e.Version),
				Hint:    "use the same version, or restart the host",
			})
		}
		return nil
	})
	return report, err
}

func printReport(w io.Writer, r api.Report) {
	fmt.Fprintf(w, "checked %s, %s\n", show.Size(r.VerifiedBytes), plural.Count(len(r.Findings), "finding"))
	printEncryption(w, r.Encryption)
	for _, f := range r.Findings {
		fmt.Fprintf(w, "%s: %s: %s\n", f.Severity, f.Subject, cli.OneLine(f.Message))
		if f.Volume != "" && f.VolumeID != "" {
			fmt.Fprintf(w, "  volume id %s\n", f.VolumeID)
		}
		for _, r := range f.Ranges {
			fmt.Fprintf(w, "  bytes %d to %d\n", r.OffsetBytes, r.OffsetBytes+r.LengthBytes-1)
		}
		if f.Hint != "" {
			fmt.Fprintf(w, "  hint: %s\n", cli.OneLine(f.Hint))
		}
	}
}

// printEncryption prints one line that says which hosts have which encryption.
func printEncryption(w io.Writer, hosts map[string]api.Encryption) {
	byKind := map[api.Encryption][]string{}
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		byKind[hosts[name]] = append(byKind[hosts[name]], name)
	}
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		parts = append(parts, fmt.Sprintf("%s on %s", kind, strings.Join(byKind[kind], ", ")))
	}
	if len(parts) > 0 {
		fmt.Fprintf(w, "encryption at rest: %s\n", strings.Join(parts, "; "))
	}
}
