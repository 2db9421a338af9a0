package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

const rolesHelp = `A role holds in one project, or in the whole cluster:

  reader    lists, describes and reads, also the content of disks
  operator  also creates, writes, moves and removes volumes and VMs
  admin     also gives roles; in the cluster, also manages accounts, projects and hosts`

func newUser(e *environ) *cobra.Command {
	return group("user", "accounts for clients on other machines", newUserAdd(e), newUserList(e), newUserRole(e), newUserPasswd(e), newUserRemove(e))
}

// roleFlags say where a role holds.
type roleFlags struct {
	project string
	cluster bool
}

func (f *roleFlags) define(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.project, "project", "", "the role holds in this project")
	cmd.Flags().BoolVar(&f.cluster, "cluster", false, "the role holds in the whole cluster")
}

func (f *roleFlags) membership(cmd *cobra.Command, role string) (api.Membership, error) {
	m := api.Membership{Project: projectName(f.project)}
	if f.cluster == (m.Project != "") {
		return m, usageError(cmd, "a role needs either --project NAME or --cluster")
	}
	err := m.Role.UnmarshalText([]byte(role))
	return m, err
}

func rolesText(list ...api.Membership) string {
	var texts []string
	for _, m := range list {
		texts = append(texts, fmt.Sprintf("%s in %s", m.Role, cmp.Or(m.Project, "the cluster")))
	}
	return cmp.Or(strings.Join(texts, ", "), "no role")
}

func newUserAdd(e *environ) *cobra.Command {
	var where roleFlags
	role, noPassword := "", false
	cmd := &cobra.Command{
		Use:   "add NAME [--role ROLE --project PROJECT|--cluster]",
		Short: "add a user",
		Long:  "Add a user. The command asks for the password, or reads it from standard input.\n\n" + rolesHelp,
		Args:  exactArgs("NAME"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			req := api.AddUser{Name: args[0]}
			if role != "" || where != (roleFlags{}) {
				m, err := where.membership(cmd, role)
				if err != nil {
					return err
				}
				req.Project, req.Role = m.Project, m.Role
			}
			if !noPassword {
				password, err := e.passwords(newPassword)
				if err != nil {
					return err
				}
				req.Password = password[0]
			}
			u, err := c.AddUser(cmd.Context(), req)
			if err != nil {
				return err
			}
			e.message("added user %s: %s", u.Name, rolesText(u.Roles...))
			return e.print(u, nil)
		}),
	}
	where.define(cmd)
	cmd.Flags().StringVar(&role, "role", "", "reader, operator or admin")
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "for a program, which uses tokens or certificates")
	return cmd
}

func newUserList(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list the users with their roles",
		Args:  noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.Users(cmd.Context())
			if err != nil {
				return err
			}
			return e.print(list, func(w io.Writer) {
				fmt.Fprintln(w, "NAME\tID\tTOKENS\tROLES")
				for _, u := range list {
					fmt.Fprintf(w, "%s\t%s\t%d\t%s\n", u.Name, u.ID, u.Tokens, rolesText(u.Roles...))
				}
			})
		}),
	}
}

func newUserRole(e *environ) *cobra.Command {
	var where roleFlags
	cmd := &cobra.Command{
		Use:   "role NAME ROLE --project PROJECT|--cluster",
		Short: "give a user a role, or take it with the role none",
		Long:  rolesHelp + "\n\nThe role none takes it away. A user who loses a right loses all connections.",
		Args:  exactArgs("NAME", "ROLE"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			m, err := where.membership(cmd, args[1])
			if err == nil {
				err = c.SetRole(cmd.Context(), args[0], m)
			}
			if err != nil {
				return err
			}
			e.message("user %s has the role %s", args[0], rolesText(m))
			return e.print(m, nil)
		}),
	}
	where.define(cmd)
	return cmd
}

func newUserPasswd(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "passwd [NAME]",
		Short: "change your password, or set that of a user",
		Long: `Change the password of your login: the command asks for the old one and the new one. Admins
of the cluster can name a user, and need only the new one. Scripts give them as lines on
standard input. The user's logins end; tokens and certificates stay.`,
		Args: optionalArg("NAME"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			l, _, _ := e.readLogin() // without one, the user must be named
			name, wanted := cmp.Or(strings.Join(args, ""), l.Token.User), []string{newPassword}
			if name == "" {
				return usageError(cmd, "you are not logged in: name the user")
			}
			if name == l.Token.User && c.Token != "" {
				wanted = []string{"old password", newPassword}
			}
			got, err := e.passwords(wanted...)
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
			e.message("user %s has a new password, and has to log in again", name)
			return e.print(struct{}{}, nil)
		}),
	}
}

func newUserRemove(e *environ) *cobra.Command {
	dryRun := false
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "remove a user with all tokens and certificates",
		Args:  exactArgs("NAME"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			u, err := c.RemoveUser(cmd.Context(), args[0], dryRun)
			if err != nil {
				return err
			}
			e.message("%s user %s (%s) with %d tokens and certificates", removedText(dryRun), u.Name, rolesText(u.Roles...), u.Tokens)
			return e.print(u, nil)
		}),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only say what would be removed")
	return cmd
}

func removedText(dryRun bool) string {
	if dryRun {
		return "would remove"
	}
	return "removed"
}
