package main

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/base/wallclock"
)

// momentLayout shows a time with its zone, in a form that --at reads.
const momentLayout = "2006-01-02 15:04:05.000 MST"

// timeHelp is the part of a command's help that explains --at.
const timeHelp = `

With --at, the command uses the newest restore point at or before the given time, such as
09:15, 'yesterday 09:15', '2026-12-29 09:15', 2026-12-29T09:15:00Z or '10m ago'. The default
time zone is this machine's. scstore history ls NAME lists the restore points.`

func showTime(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05 MST") }

// atFlag declares --at, and returns a function that gives its value as the API takes it; empty without the flag.
func atFlag(cmd *cobra.Command) func() (string, error) {
	cmd.Long += timeHelp
	return timeFlag(cmd, "at", "use the restore point of this time, such as 09:15 or '10m ago'")
}

// timeFlag is atFlag for any flag that takes a time.
func timeFlag(cmd *cobra.Command, name, usage string) func() (string, error) {
	text := cmd.Flags().String(name, "", usage)
	return func() (string, error) {
		if !cmd.Flags().Changed(name) {
			return "", nil
		}
		at, err := userinput.Time(*text, wallclock.Now())
		return at.Format(time.RFC3339Nano), err
	}
}

// atMoment adds --at to a command whose first argument names a snapshot. With the flag, the argument is the name of a
// volume or a VM, and the command gets NAME@POINT instead.
func atMoment(e *environ, of api.Subject, cmd *cobra.Command) *cobra.Command {
	value, run := atFlag(cmd), cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		at, err := value()
		if err != nil {
			return err
		} else if at == "" {
			return run(cmd, args)
		}
		var h api.History
		err = e.withClient(func(c *api.Client) (err error) {
			h, err = c.History(cmd.Context(), api.HistoryQuery{Name: args[0], Of: of, At: at})
			return err
		})
		if errors.Is(err, scstore.ErrNotFound) && strings.Contains(args[0], "@") {
			return usageError(cmd, "name either a snapshot or a time with --at, and not both")
		} else if err != nil {
			return err
		}
		warnAll(e, h.Warnings)
		e.message("restore point of %q: %s", args[0], h.Points[0].At.Local().Format(momentLayout))
		return run(cmd, append([]string{args[0] + "@" + h.Points[0].Name}, args[1:]...))
	}
	return cmd
}

func warnAll(e *environ, warnings []string) {
	for _, text := range warnings {
		e.message("warning: %s", text)
	}
}

// tellUndo says how a rollback is undone.
func tellUndo(e *environ, of api.Subject, name, point string, dryRun, restarted bool) {
	switch {
	case dryRun:
	case point == "":
		e.message("warning: this cannot be undone, because not all hosts are known to run release 0.4 or later")
	case restarted:
		e.message("to undo this: scstore %s rollback --restart %s", of, shell.Operand(name+"@"+point))
	default:
		e.message("to undo this: scstore %s rollback %s", of, shell.Operand(name+"@"+point))
	}
}
