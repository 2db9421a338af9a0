package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

// NewProject returns the command "scstore project" with its subcommands.
func NewProject(e *cli.Env) *cobra.Command {
	return cli.Group("project", "manage projects: folders with members and a quota",
		newProjectCreate(e), newProjectSet(e), newProjectList(e), newProjectRemove(e))
}

// projectName also takes a project as people write a folder: "prod/".
func projectName(text string) string { return strings.TrimSuffix(text, "/") }

func defineProjectFlags(f *pflag.FlagSet) {
	f.Int64("volumes", 0, "maximum number of volumes and images; for every quota, 0 means no limit")
	f.String("bytes", "", "maximum total size of volumes and images, such as 2T")
	f.Bool("count-snapshots", false, "count the size of each snapshot towards --bytes; turn off with --count-snapshots=false")
	f.Int64("machines", 0, "maximum number of virtual machines")
	f.String("memory", "", "maximum total memory of the virtual machines, such as 64G")
	f.Int64("cpus", 0, "maximum total number of virtual CPUs")
	f.StringSlice("networks", nil, "networks that the project's members can see and use, separated by commas")
}

// applyProjectFlags changes the settings whose flags were given.
func applyProjectFlags(e *cli.Env, f *pflag.FlagSet, p *api.SetProject) (err error) {
	q := &p.Quota
	limits := map[string]*int64{
		"volumes": &q.Volumes, "bytes": &q.Bytes, "machines": &q.Machines, "memory": &q.MemoryBytes, "cpus": &q.CPUs,
	}
	f.Visit(func(given *pflag.Flag) {
		var wrong error
		switch given.Name {
		case "networks":
			p.Networks, wrong = f.GetStringSlice(given.Name)
		case "count-snapshots":
			p.CountSnapshots = new(given.Value.String() == "true")
		case "bytes", "memory":
			*limits[given.Name] = 0
			if given.Value.String() != "0" {
				*limits[given.Name], wrong = flags.Size(e, "--"+given.Name, given.Value.String(), 1)
			}
		case "volumes", "machines", "cpus":
			*limits[given.Name], wrong = f.GetInt64(given.Name)
		}
		err = cmp.Or(err, wrong)
	})
	return err
}

// saveProject sends settings, changed by the flags, and prints the project.
func saveProject(
	e *cli.Env, cmd *cobra.Command, req api.SetProject, send func(context.Context, api.SetProject) (api.Project, error),
) error {
	if err := applyProjectFlags(e, cmd.Flags(), &req); err != nil {
		return err
	}
	p, err := send(cmd.Context(), req)
	if err != nil {
		return err
	}
	return e.Print(p, func(w io.Writer) { printProjects(w, p) })
}

func newProjectCreate(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "create a project",
		Long: `Create a project from the folder NAME. All existing and future volumes, images and VMs whose
names begin with NAME/ belong to the project. Add members with scstore user role.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			return saveProject(e, cmd, api.SetProject{Name: projectName(args[0])}, c.CreateProject)
		}),
	}
	defineProjectFlags(cmd.Flags())
	return cmd
}

func newProjectSet(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "change the quota or the networks of a project",
		Long: `Change a project's quota or networks. Settings that you omit stay unchanged. A project that
exceeds its quota keeps everything, but cannot grow.`,
		Args: cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			list, err := c.Projects(cmd.Context())
			if err != nil {
				return err
			}
			req := api.SetProject{Name: projectName(args[0])}
			if i := slices.IndexFunc(list, func(p api.Project) bool { return p.Name == req.Name || p.ID == req.Name }); i >= 0 {
				req.Networks, req.Quota = list[i].Networks, list[i].Quota
			}
			return saveProject(e, cmd, req, c.SetProject)
		}),
	}
	defineProjectFlags(cmd.Flags())
	return cmd
}

func newProjectList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list your projects with their members, usage and quotas",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Projects(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(list, func(w io.Writer) { printProjects(w, list...) })
		}),
	}
}

func newProjectRemove(e *cli.Env) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "remove a project and the roles in it; its volumes and VMs stay",
		Args:  cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			p, err := c.RemoveProject(cmd.Context(), projectName(args[0]), dryRun)
			if err != nil {
				return err
			}
			e.Message("%s project %s and the roles of %s; its %s and %s stay", removedText(dryRun), p.Name,
				plural.Count(len(p.Members), "member"), plural.Count(p.Used.Volumes, "volume"), plural.Count(p.Used.Machines, "VM"))
			return e.Print(p, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "report what would be removed, and change nothing")
	return cmd
}

func printProjects(w io.Writer, list ...api.Project) {
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	of := func(text func(int64) string, used, limit int64) string {
		if limit == 0 {
			return text(used)
		}
		return text(used) + " of " + text(limit)
	}
	fmt.Fprintln(w, "NAME\tVOLUMES\tBYTES\tMACHINES\tMEMORY\tCPUS\tNETWORKS\tMEMBERS")
	for _, p := range list {
		var members []string
		for _, name := range slices.Sorted(maps.Keys(p.Members)) {
			members = append(members, fmt.Sprintf("%s (%s)", name, p.Members[name]))
		}
		u, q := p.Used, p.Quota
		bytes := of(show.Size, u.Bytes, q.Bytes)
		if p.CountSnapshots {
			bytes += " with snapshots"
		}
		fmt.Fprintln(w, strings.Join([]string{
			p.Name, of(count, u.Volumes, q.Volumes), bytes, of(count, u.Machines, q.Machines), of(show.Size, u.MemoryBytes, q.MemoryBytes),
			of(count, u.CPUs, q.CPUs), show.OrDash(strings.Join(p.Networks, ", ")), show.OrDash(strings.Join(members, ", ")),
		}, "\t"))
	}
}
