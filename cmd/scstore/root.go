package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
)

// defaultDir is the default folder of a store.
const defaultDir = "/var/lib/scstore"

// apiSocket is the name of the API's socket in the folder of a store.
const apiSocket = "api.sock"

// minTimeout is the shortest --timeout, so that a host has time to answer.
const minTimeout = 100 * time.Millisecond

// environ is the environment of a command, so that tests can replace it.
type environ struct {
	stdin  io.Reader
	stdout *output
	stderr io.Writer
	getenv func(string) string

	// The global flags.
	host    string
	json    bool
	quiet   bool
	timeout time.Duration

	level slog.LevelVar // of the log of a host
}

// run runs one command line and returns the exit code.
func run(ctx context.Context, args []string, e *environ) int {
	root := newRoot(e)
	root.SetArgs(args)
	root.SetIn(e.stdin)
	root.SetOut(e.stdout)
	root.SetErr(e.stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		err = e.stdout.err
	}
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			err = context.Cause(ctx)
		}
		if errors.Is(err, errUsage) {
			e.json = e.json || slices.Contains(args, "--json") // a wrong flag before it ends the parsing
		}
		e.printError(err)
	}
	return exitCode(err)
}

// newRoot returns the tree of commands.
func newRoot(e *environ) *cobra.Command {
	root := &cobra.Command{
		Use:   "scstore",
		Short: "store VM disks at several sites, and move running VMs between them",
		Long: `scstore keeps VM disks at several sites, and moves the VMs between the sites while they run.
It also serves the disks as block devices over NBD, and as files.

  scstore setup                            set up this machine as a host, and start its service
  scstore image import FILE IMAGE          import a disk image
  scstore vm create NAME --image IMAGE     create a virtual machine from the image
  scstore vm start NAME                    start the virtual machine

  scstore host token --site SITE           create a token that lets a new host join
  scstore setup --join TOKEN               join the cluster; run this on the new host
  scstore placement set / --copies 2       keep every disk at two sites
  scstore vm migrate NAME --to SITE        move a running VM to another site

  scstore volume create NAME --from IMAGE  create a disk for another hypervisor
  scstore nbd url NAME                     print its URL for qemu, nbdcopy and others
  scstore volume move NAME --to SITE       hand the volume over to another site
  scstore mount DIR                        mount all volumes and images as files
  scstore serve --dir DIR                  run a host in the foreground, without the service

Commands connect to the host given by --host, SCSTORE_API or scstore login, in that order.
The default is unix:` + filepath.Join(defaultDir, apiSocket) + `.

` + exitHelp(),
		Args:              noArgs,
		RunE:              func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: false},
	}
	root.SetFlagErrorFunc(flagError)
	f := root.PersistentFlags()
	f.StringVar(&e.host, "host", "", "the host's API: unix:/path, host:port or https://host:port[#AUTHORITY] (env SCSTORE_API)")
	f.BoolVar(&e.json, "json", false, "print results and errors as JSON")
	f.BoolVarP(&e.quiet, "quiet", "q", false, "print only errors on standard error")
	e.timeout = retry.DefaultLimit
	durationFlag(f, &e.timeout, "timeout", "how long to wait for a leader or for a host that does not answer, such as 30s or 2m")
	root.AddCommand(
		newSetup(e), newServe(e), newStatus(e), newTop(e), newDoctor(e), newSupport(e), newScrub(e), newCluster(e), newGC(e), newDF(e),
		newImage(e), newVolume(e), newSnapshots(e), newNBD(e), newLibvirt(e), newMount(e), newUmount(e), newSite(e), newHost(e), newPlacement(e), newHistory(e), newTrash(e), newBackup(e), newLimit(e), newNet(e), newVM(e), newSchedule(e), newSim(e),
		newJob(e), newEvents(e), newLogin(e), newLogout(e), newUser(e), newUserToken(e), newProject(e),
		newBench(e), newBareLoop(), newManual(), newClaim(), newVersion(e),
	)
	return root
}

// group returns a command that only has subcommands.
func group(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(children...)
	return cmd
}

// usageError is the error for a mistake in the command line.
func usageError(cmd *cobra.Command, message string) error {
	message, _, _ = strings.Cut(message, "\n")
	return scstore.Hint(fmt.Errorf("%s: %w", message, errUsage), "see %s --help", cmd.CommandPath())
}

// noArgs refuses arguments. Those of a command with subcommands are taken for one of them.
func noArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0:
		return nil
	case !cmd.HasAvailableSubCommands():
		return usageError(cmd, fmt.Sprintf("unknown argument %q", args[0]))
	}
	return meant(usageError(cmd, fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())), cmd, nearestCommand(cmd, args[0]))
}

// exactArgs requires these arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != len(names) {
			return usageError(cmd, fmt.Sprintf("%s needs %s, got %d arguments", cmd.CommandPath(), strings.Join(names, " "), len(args)))
		}
		return nil
	}
}

// someArgs requires this argument at least once.
func someArgs(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error { return exactArgs(name)(cmd, args[:min(len(args), 1)]) }
}

// optionalArg takes this argument, or none.
func optionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return exactArgs(name)(cmd, args)
	}
}

// client returns a client for the host that the user has chosen.
func (e *environ) client() (*api.Client, error) {
	addr, token, err := e.target()
	if err != nil {
		return nil, err
	}
	if e.timeout < minTimeout || e.timeout > retry.MaxLimit {
		return nil, fmt.Errorf("--timeout %v, want %v to %v: %w", e.timeout, minTimeout, retry.MaxLimit, scstore.ErrInvalid)
	}
	c := api.NewClient(addr)
	c.Limit, c.Token = e.timeout, token
	c.Waiting = func(what string) { e.message("waiting for %s", what) }
	return c, nil
}

// withClient runs f with a client.
func (e *environ) withClient(f func(c *api.Client) error) error {
	c, err := e.client()
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

// calling returns the function of a command that needs a client.
func (e *environ) calling(f func(cmd *cobra.Command, c *api.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return e.withClient(func(c *api.Client) error { return f(cmd, c, args) })
	}
}

// message prints a message on standard error, unless --quiet or --json suppresses it.
func (e *environ) message(format string, args ...any) {
	if !e.quiet && !e.json {
		fmt.Fprintf(e.stderr, "scstore: "+format+"\n", args...)
	}
}

// printError prints the error of a failed command.
func (e *environ) printError(err error) {
	wire, _ := api.NewError(err)
	wire.Message = oneLine(wire.Message)
	switch {
	case errors.Is(err, errUsage):
		wire.Code = "usage"
	case errors.Is(err, errFindings):
		wire.Code = "findings"
	case errors.Is(err, errInterrupted), errors.Is(err, errTerminated):
		wire.Code = api.CodeCancelled
	}
	if e.json {
		out := struct {
			Error    api.Error `json:"error"`
			ExitCode int       `json:"exit_code"`
		}{wire, exitCode(err)}
		_ = json.NewEncoder(e.stderr).Encode(out) // there is no other way to report it
		return
	}
	fmt.Fprintf(e.stderr, "scstore: %s\n", wire.Message)
	if wire.Hint != "" {
		fmt.Fprintf(e.stderr, "hint: %s\n", oneLine(wire.Hint))
	}
}

// oneLine joins the lines of a text. It keeps other spaces: names may contain several in a row.
func oneLine(text string) string { return strings.Join(strings.FieldsFunc(text, isLineEnd), " ") }

func isLineEnd(r rune) bool { return r == '\n' || r == '\r' }

// print prints the result: v as JSON, or the output of table.
func (e *environ) print(v any, table func(w io.Writer)) error {
	if e.json {
		out := json.NewEncoder(e.stdout)
		out.SetIndent("", "  ")
		if err := out.Encode(v); err != nil {
			return fmt.Errorf("print the result: %w", err)
		}
		return nil
	}
	if table == nil {
		return nil
	}
	w := tabwriter.NewWriter(e.stdout, 0, 0, 2, ' ', 0)
	table(w)
	if err := w.Flush(); err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return nil
}
