package policies

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

func newBackupVerify(e *cli.Env) *cobra.Command {
	var req api.VerifyBackups
	sample := ""
	cmd := &cobra.Command{
		Use:   "verify [NAME | FOLDER/] [--from TARGET] [--sample 5%]",
		Short: "check that backups are complete and undamaged",
		Long: `Check backups at their targets. The command reads every manifest and index, checks that
every data file exists, and reads all data, or a random part with --sample. It fails if
anything that a restore needs is damaged or missing.

The next backup uploads damaged blocks again; under a policy, that backup starts
immediately. Earlier backups that depend on a damaged object are not repaired. To prove that
a VM boots, use scstore vm drill --from TARGET.`,
		Example: `  scstore backup verify
  scstore backup verify prod/ --from cloud --sample 5%`,
		Args: cli.OptionalName,
	}
	cmd.RunE = e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
		percent, err := strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(sample, "%")), 64)
		if err != nil || math.IsNaN(percent) || percent < 0 || percent > 100 {
			return cli.UsageError(cmd, "--sample must be between 0% and 100%")
		}
		req.Name, req.SamplePercent = strings.Join(args, ""), &percent
		p := show.NewProgress(e, "verify", 0)
		out, err := c.VerifyBackups(cmd.Context(), req, p.Set)
		p.End()
		if err != nil {
			return err
		}
		show.Warnings(e, out.Warnings)
		if err := e.Print(out, func(w io.Writer) { printBackupDamage(w, out.Damage) }); err != nil {
			return err
		} else if out.DamagedBackups > 0 {
			return fmt.Errorf("%d of %s may not restore completely: %w",
				out.DamagedBackups, plural.Count(out.Backups, "backup"), scstore.ErrCorrupt)
		}
		e.Message("no damage in %s: their structure and %s of data were checked",
			plural.Count(out.Backups, "backup"), show.Size(out.ReadBytes))
		return nil
	})
	cmd.Flags().StringVar(&req.Target, "from", "", "check only this target (default: all targets)")
	cmd.Flags().StringVar(&sample, "sample", "100%", "percentage of the data to read; 0% checks only the structure")
	return cmd
}

func printBackupDamage(w io.Writer, list []api.BackupDamage) {
	for _, d := range list {
		fault := "damaged"
		if d.Missing {
			fault = "missing"
		}
		fmt.Fprintf(w, "%s at target %s: object %s is %s\n", backupName(d.Name), d.Target, d.Object, fault)
		fmt.Fprintf(w, "  it belongs to %s, from %s to %s\n",
			plural.Count(d.Backups, "backup"), showMoment(d.FirstAt), showMoment(d.LastAt))
		if d.Replaced {
			fmt.Fprintln(w, "  the next backup will not need it")
		}
	}
}
