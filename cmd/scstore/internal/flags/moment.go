package flags

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
)

// timeHelp is the part of a command's help that explains --at.
const timeHelp = `

With --at, the command uses the newest restore point at or before the given time, such as
09:15, 'yesterday 4pm', '2026-12-29 09:15', '29.12.2026 09:15', 2026-12-29T09:15:00Z,
@1798732800 or '10m ago'. The default time zone is this machine's. scstore history ls NAME
lists the restore points.`

// At declares --at, and returns a function that gives its value as the API takes it. It is empty without the flag.
func At(cmd *cobra.Command) func() (string, error) {
	cmd.Long += timeHelp
	return Time(cmd, "at", "use the restore point of this time, such as 09:15 or '10m ago'")
}

// Time declares a flag that takes a time, and returns a function that gives its value, as At does.
func Time(cmd *cobra.Command, name, usage string) func() (string, error) {
	text := cmd.Flags().String(name, "", usage)
	return func() (string, error) {
		if !cmd.Flags().Changed(name) {
			return "", nil
		}
		at, err := userinput.Time(*text, wallclock.Now())
		return at.Format(time.RFC3339Nano), err
	}
}

// AtMoment adds --at to a command whose first argument names a snapshot. With the flag, the argument is the name of a
// volume or a VM, and the command gets NAME@POINT instead.
func AtMoment(e *cli.Env, of api.Subject, cmd *cobra.Command) *cobra.Command {
	value, run := At(cmd), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		at, err := value()
		if err != nil {
			return err
		} else if at == "" {
			return run(cmd, args)
		}
		var h api.History
		err = e.WithClient(func(c *api.Client) (err error) {
			h, err = c.History(cmd.Context(), api.HistoryQuery{Name: args[0], Of: of, At: at})
			return err
		})
		if errors.Is(err, scstore.ErrNotFound) && strings.Contains(args[0], "@") {
			return cli.UsageError(cmd, "name either a snapshot or a time with --at, and not both")
		} else if err != nil {
			return err
		}
		show.Warnings(e, h.Warnings)
		e.Message("restore point of %q: %s", args[0], h.Points[0].At.Local().Format(show.MomentLayout))
		return run(cmd, append([]string{args[0] + "@" + h.Points[0].Name}, args[1:]...))
	}
	return cmd
}
