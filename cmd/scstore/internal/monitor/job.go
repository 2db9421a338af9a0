package monitor

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// NewJob returns the command "scstore job" with its subcommands.
func NewJob(e *cli.Env) *cobra.Command {
	return cli.Group("job", "list, wait for and cancel long-running operations",
		newJobList(e), newJobInfo(e), newJobWait(e), newJobCancel(e))
}

func newJobList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the jobs of all hosts",
		Long: `List the jobs of all hosts: imports, exports, snapshots, rollbacks, moves, promotes,
migrations, evacuations, doctor and gc. A job keeps running if the command that started it
exits, except for imports and exports. Each host keeps up to 1000 finished jobs for a day.`,
		Args: cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Jobs(cmd.Context())
			if err != nil {
				return err
			}
			for _, host := range list.Silent {
				e.Message("host %s does not answer: its jobs are missing", host)
			}
			return e.Print(list, func(w io.Writer) {
				fmt.Fprintln(w, "ID\tKIND\tABOUT\tHOST\tUSER\tBEGUN\tSTATE")
				for _, j := range list.Jobs {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", j.ID, j.Kind, show.OrDash(j.About),
						j.Host, show.OrDash(j.Caller), j.BegunAt.Local().Format(time.RFC3339), jobState(&j))
				}
			})
		}),
	}
}

func newJobInfo(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "info ID",
		Short: "show the phases, progress and result of a job",
		Args:  cli.ExactArgs("ID"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			j, err := c.Job(cmd.Context(), args[0], 0)
			if err != nil {
				return err
			}
			return printJob(e, &j)
		}),
	}
}

func newJobWait(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "wait ID",
		Short: "wait for a job to finish",
		Long: `Wait for a job to finish, and print its result. If the job fails, the command fails with the
same error. Ctrl-C stops waiting, but does not cancel the job.`,
		Args: cli.ExactArgs("ID"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			j, err := awaitJob(cmd.Context(), e, c, args[0])
			if err == nil {
				err = j.Err()
			}
			if err != nil {
				return err
			}
			return printJob(e, &j)
		}),
	}
}

func newJobCancel(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "cancel ID",
		Short: "cancel a job",
		Long: `Cancel a job, and wait until it has stopped. No partial results are left. A move or a
migration that has passed the point of no return can no longer be cancelled.`,
		Args: cli.ExactArgs("ID"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			j, err := c.CancelJob(cmd.Context(), args[0])
			if err == nil {
				j, err = awaitJob(cmd.Context(), e, c, args[0])
			}
			if err != nil {
				return err
			}
			e.Message("job %s: %s", j.ID, jobState(&j))
			return e.Print(j, nil)
		}),
	}
}

// awaitJob shows the progress of a job until it has ended.
func awaitJob(ctx context.Context, e *cli.Env, c *api.Client, id string) (api.Job, error) {
	var p *show.Progress
	for {
		j, err := c.Job(ctx, id, time.Second)
		if p == nil && err == nil {
			p = show.NewProgress(e, j.Kind+" "+j.About, j.TotalBytes)
			defer p.End()
		}
		if err != nil || j.Ended() {
			return j, err
		}
		p.Set(j.DoneBytes, j.TotalBytes)
	}
}

// jobState describes the state of a job in a few words.
func jobState(j *api.Job) string {
	switch {
	case j.Failure != nil:
		return fmt.Sprintf("%s: %s", j.State, cli.OneLine(j.Failure.Message))
	case j.Ended() && j.DryRun:
		return string(j.State) + " (dry run)"
	case j.Ended():
		return string(j.State)
	case j.Waiting != "":
		return "waits for " + j.Waiting
	}
	text := string(j.State)
	if n := len(j.Phases); n > 0 {
		text = j.Phases[n-1].Name
	}
	if j.TotalBytes > 0 {
		text += fmt.Sprintf(", %s of %s", show.Size(j.DoneBytes), show.Size(j.TotalBytes))
	}
	if j.LeftMs > 0 {
		text += fmt.Sprintf(", %s left", (time.Duration(j.LeftMs) * time.Millisecond).Round(time.Second))
	}
	return text
}

// printJob prints a job with its phases and its result.
func printJob(e *cli.Env, j *api.Job) error {
	result, err := json.Marshal(j.Result)
	if err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return e.Print(j, func(w io.Writer) {
		line := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
		line("job", "%s", strings.TrimSpace(j.Kind+" "+j.About))
		line("host", "%s", j.Host)
		line("user", "%s", show.OrDash(j.Caller))
		line("begun", "%s", j.BegunAt.Local().Format(time.RFC3339))
		for _, p := range j.Phases {
			line("phase", "%s after %s", p.Name, show.Milliseconds(p.BegunAt.Sub(j.BegunAt).Milliseconds()))
		}
		if j.EndedAt != nil {
			line("ended", "%s", j.EndedAt.Local().Format(time.RFC3339))
		}
		line("state", "%s", jobState(j))
		if j.NoReturn {
			line("cancel", "no longer possible")
		}
		if j.Result != nil {
			line("result", "%s", result)
		}
	})
}
