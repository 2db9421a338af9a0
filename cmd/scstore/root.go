package main

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/cluster"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/monitor"
	"scstore/cmd/scstore/internal/networks"
	"scstore/cmd/scstore/internal/policies"
	"scstore/cmd/scstore/internal/serve"
	"scstore/cmd/scstore/internal/vms"
	"scstore/cmd/scstore/internal/volumes"
	"scstore/internal/base/retry"
)

// run runs one command line and returns the exit code.
func run(ctx context.Context, args []string, e *cli.Env) int {
	e.Version = build().version()
	root := newRoot(e)
	root.SetArgs(args)
	root.SetIn(e.Stdin)
	root.SetOut(e.Stdout)
	root.SetErr(e.Stderr)
	err := cli.Execute(ctx, root)
	if err == nil {
		err = e.Stdout.Err()
	}
	if err != nil {
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			err = cli.Interrupted(ctx, err)
		}
		if errors.Is(err, cli.ErrUsage) {
			e.JSON = e.JSON || slices.Contains(args, "--json") // a wrong flag before it ends the parsing
		}
		e.PrintError(err)
	}
	return cli.ExitCode(err)
}

// newRoot returns the tree of commands.
func newRoot(e *cli.Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "scstore",
		Short: "store VM disks at several sites, and move running VMs between them",
		Long: `scstore keeps VM disks at several sites, and moves the VMs between the sites while they run.
It also serves the disks as block devices over NBD, and as files.

  scstore setup                            set up this machine as a host, and start its service
  scstore image import FILE IMAGE          import a disk image
  scstore vm create NAME --image IMAGE     create a virtual machine from the image
  scstore vm start NAME                    start the virtual machine

Commands connect to the host given by --host, SCSTORE_API or scstore login, in that order.
The default is unix:` + filepath.Join(cli.DefaultDir, cli.APISocket) + `.`,
		Args:              cli.NoArgs,
		RunE:              func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: false},
	}
	root.SetFlagErrorFunc(cli.FlagError)
	f := root.PersistentFlags()
	f.StringVar(&e.Host, "host", "", "the host's API: unix:/path, host:port or https://host:port[#AUTHORITY] (env SCSTORE_API)")
	f.BoolVar(&e.JSON, "json", false, "print results and errors as JSON")
	f.BoolVarP(&e.Quiet, "quiet", "q", false, "print only errors on standard error")
	e.Timeout = retry.DefaultLimit
	flags.DurationVar(f, &e.Timeout, "timeout", "how long to wait for a leader or for a host that does not answer, such as 30s or 2m")
	cli.AddSubjects(root, subjects(e)...)
	root.AddCommand(cli.NewExitCodes(), cli.NewManual(), serve.NewClaim(), serve.NewKeepMount(), monitor.NewBareLoop())
	cli.SetUsage(root)
	return root
}

// subjects returns the commands that the help lists, in its order.
func subjects(e *cli.Env) []cli.Subject {
	subject := func(title string, commands ...*cobra.Command) cli.Subject {
		return cli.Subject{Title: title, Commands: commands}
	}
	return []cli.Subject{
		subject("Hosts and sites", serve.NewSetup(e), serve.NewServe(e), cluster.NewHost(e), cluster.NewSite(e), cluster.NewCluster(e)),
		subject("Virtual machines", vms.NewVM(e), networks.NewNet(e), vms.NewSchedule(e), volumes.NewLibvirt(e)),
		subject("Disks", volumes.NewImage(e), volumes.NewVolume(e), volumes.NewNBD(e), volumes.NewMount(e), volumes.NewUmount(e),
			policies.NewLimit(e), volumes.NewDF(e), volumes.NewGC(e)),
		subject("Protection", policies.NewPlacement(e), policies.NewHistory(e), volumes.NewSnapshots(e), volumes.NewTrash(e),
			policies.NewBackup(e)),
		subject("Monitoring", monitor.NewStatus(e), monitor.NewTop(e), monitor.NewEvents(e), monitor.NewJob(e), monitor.NewDoctor(e),
			monitor.NewScrub(e), monitor.NewSupport(e)),
		subject("Accounts", cluster.NewLogin(e), cluster.NewLogout(e), cluster.NewUser(e), cluster.NewUserToken(e), cluster.NewProject(e)),
		subject("Tools", monitor.NewBench(e), vms.NewSim(e), newVersion(e)),
	}
}
