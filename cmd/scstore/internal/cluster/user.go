package cluster

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/plural"
)

const rolesHelp = `A role applies to one project, or to the whole cluster:

  monitor   can read the status and the metrics of the whole cluster, and nothing else
  reader    can list, inspect and read, including the content of disks
  operator  can also create, write, move and remove volumes and VMs
  admin     can also grant roles; a cluster admin also manages accounts, projects and hosts`

// NewUser returns the command "scstore user" with its subcommands.
func NewUser(e *cli.Env) *cobra.Command {
	return cli.Group("user", "manage user accounts for remote access",
		newUserAdd(e), newUserList(e), newUserRole(e), newUserPasswd(e), newUserRemove(e))
}

// roleFlags say where a role holds.
type roleFlags struct {
	project string
	cluster bool
}

func (f *roleFlags) define(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.project, "project", "", "apply the role to this project")
	cmd.Flags().BoolVar(&f.cluster, "cluster", false, "apply the role to the whole cluster")
}

func (f *roleFlags) membership(cmd *cobra.Command, role string) (api.Membership, error) {
	m := api.Membership{Project: projectName(f.project)}
	err := m.Role.UnmarshalText([]byte(role))
	inCluster := f.cluster || m.Role == scstore.RoleMonitor && m.Project == "" // the only place for that role
	if inCluster == (m.Project != "") {
		return m, cli.UsageError(cmd, "a role needs either --project NAME or --cluster")
	}
	return m, err
}

func rolesText(list ...api.Membership) string {
	var texts []string
	for _, m := range list {
		texts = append(texts, fmt.Sprintf("%s in %s", m.Role, cmp.Or(m.Project, "the cluster")))
	}
	return cmp.Or(strings.Join(texts, ", "), "no role")
}

func newUserAdd(e *cli.Env) *cobra.Command {
	var where roleFlags
	role, noPassword := "", false
	cmd := &cobra.Command{
		Use:   "add NAME [--role ROLE --project PROJECT|--cluster]",
		Short: "add a user",
		Long:  "Add a user. The command asks for the password, or reads it from standard input.\n\n" + rolesHelp,
		Args:  cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			req := api.AddUser{Name: args[0]}
			if role != "" || where != (roleFlags{}) {
				m, err := where.membership(cmd, role)
				if err != nil {
					return err
				}
				req.Project, req.Role = m.Project, m.Role
			}
			if !noPassword {
				password, err := e.Passwords(cli.NewPasswordPrompt)
				if err != nil {
					return err
				}
				req.Password = password[0]
			}
			u, err := c.AddUser(cmd.Context(), req)
			if err != nil {
				return err
			}
			e.Message("added user %s: %s", u.Name, rolesText(u.Roles...))
			return e.Print(u, nil)
		}),
	}
	where.define(cmd)
	cmd.Flags().StringVar(&role, "role", "", "monitor, reader, operator or admin")
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "create a service account, which uses only tokens or certificates")
	return cmd
}

func newUserList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the users with their roles",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Users(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(list, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tID\tTOKENS\tROLES")
				for _, u := range list {
					fmt.Fprintf(w, "%s\t%s\t%d\t%s\n", u.Name, u.ID, u.Tokens, rolesText(u.Roles...))
				}
			})
		}),
	}
}

func newUserRole(e *cli.Env) *cobra.Command {
	var where roleFlags
	cmd := &cobra.Command{
		Use:   "role NAME ROLE --project PROJECT|--cluster",
		Short: "grant or revoke a user's role",
		Long: rolesHelp + `

To revoke a role, set it to none. When a user loses a permission, all of the user's
connections are closed.`,
		Args: cli.ExactArgs("NAME", "ROLE"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			m, err := where.membership(cmd, args[1])
			if err == nil {
				err = c.SetRole(cmd.Context(), args[0], m)
			}
			if err != nil {
				return err
			}
			e.Message("user %s has the role %s", args[0], rolesText(m))
			return e.Print(m, nil)
		}),
	}
	where.define(cmd)
	return cmd
}

func newUserPasswd(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "passwd [NAME]",
		Short: "change your password, or reset another user's",
		Long: `Change your password. The command asks for the old and the new password. A cluster admin can
name another user, and needs only the new password. Scripts can pass the passwords on
standard input, one per line. The user is logged out everywhere; tokens and certificates
stay valid.`,
		Args: cli.OptionalArg("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			l, _, _ := e.ReadLogin() // without one, the user must be named
			name, wanted := cmp.Or(strings.Join(args, ""), l.Token.User), []string{cli.NewPasswordPrompt}
			if name == "" {
				return cli.UsageError(cmd, "you are not logged in: name the user")
			}
			if name == l.Token.User && c.Token != "" {
				wanted = []string{"old password", cli.NewPasswordPrompt}
			}
			got, err := e.Passwords(wanted...)
			if err != nil {
				return err
			}
			req := api.Password{New: got[len(got)-1]}
			if len(got) > 1 {
				req.Old = got[0]
			}
			if err := c.SetPassword(cmd.Context(), name, req); err != nil {
				return err
			}
			e.Message("user %s has a new password, and has to log in again", name)
			return e.Print(struct{}{}, nil)
		}),
	}
}

func newUserRemove(e *cli.Env) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "remove a user with all tokens and certificates",
		Args:  cli.ExactArgs("NAME"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			u, err := c.RemoveUser(cmd.Context(), args[0], dryRun)
			if err != nil {
				return err
			}
			e.Message("%s user %s (%s) with %s", removedText(dryRun), u.Name, rolesText(u.Roles...),
				plural.Phrase(u.Tokens, "token or certificate", "tokens and certificates"))
			return e.Print(u, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "report what would be removed, and change nothing")
	return cmd
}

func removedText(dryRun bool) string {
	if dryRun {
		return "would remove"
	}
	return "removed"
}
