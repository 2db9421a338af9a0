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
	err := root.ExecuteContext(ctx)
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
The default is unix:` + filepath.Join(cli.DefaultDir, cli.APISocket) + `.

` + cli.ExitHelp(),
		Args:              cli.NoArgs,
		RunE:              func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{HiddenDefaultCmd: false},
	}
	root.SetFlagErrorFunc(cli.FlagError)
	cli.SetUsage(root)
	f := root.PersistentFlags()
	f.StringVar(&e.Host, "host", "", "the host's API: unix:/path, host:port or https://host:port[#AUTHORITY] (env SCSTORE_API)")
	f.BoolVar(&e.JSON, "json", false, "print results and errors as JSON")
	f.BoolVarP(&e.Quiet, "quiet", "q", false, "print only errors on standard error")
	e.Timeout = retry.DefaultLimit
	flags.DurationVar(f, &e.Timeout, "timeout", "how long to wait for a leader or for a host that does not answer, such as 30s or 2m")
	root.AddCommand(
		serve.NewSetup(e), serve.NewServe(e), serve.NewClaim(), serve.NewKeepMount(),
		monitor.NewStatus(e), monitor.NewTop(e), monitor.NewDoctor(e), monitor.NewSupport(e), monitor.NewScrub(e),
		monitor.NewJob(e), monitor.NewEvents(e), monitor.NewBench(e), monitor.NewBareLoop(),
		cluster.NewCluster(e), cluster.NewSite(e), cluster.NewHost(e), cluster.NewLogin(e), cluster.NewLogout(e),
		cluster.NewUser(e), cluster.NewUserToken(e), cluster.NewProject(e),
		volumes.NewGC(e), volumes.NewDF(e), volumes.NewImage(e), volumes.NewVolume(e), volumes.NewSnapshots(e),
		volumes.NewNBD(e), volumes.NewLibvirt(e), volumes.NewMount(e), volumes.NewUmount(e), volumes.NewTrash(e),
		policies.NewPlacement(e), policies.NewHistory(e), policies.NewBackup(e), policies.NewLimit(e),
		networks.NewNet(e),
		vms.NewVM(e), vms.NewSchedule(e), vms.NewSim(e),
		cli.NewManual(), newVersion(e),
	)
	return root
}
