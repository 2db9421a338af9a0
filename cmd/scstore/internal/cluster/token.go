package cluster

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/cmd/scstore/internal/cli"
	"scstore/cmd/scstore/internal/flags"
	"scstore/cmd/scstore/internal/show"
	"scstore/internal/api"
)

// NewUserToken returns the command "scstore token" with its subcommands.
func NewUserToken(e *cli.Env) *cobra.Command {
	return cli.Group("token", "manage API tokens (for join tokens, see scstore host token)",
		newUserTokenNew(e), newUserTokenList(e), newUserTokenRemove(e))
}

func newUserTokenNew(e *cli.Env) *cobra.Command {
	var req api.NewUserToken
	cmd := &cobra.Command{
		Use:   "new [USER]",
		Short: "print a new token",
		Long: `Create and print an API token for your account. Admins can name another user. The token is
shown only once, has the user's roles, and works at every host. scstore reads it from
SCSTORE_TOKEN; other programs send the header "Authorization: Bearer TOKEN".`,
		Args: cli.OptionalArg("USER"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			password, err := e.OwnPassword(cmd)
			if err != nil {
				return err
			}
			req.User, req.Password = strings.Join(args, ""), password
			t, err := c.NewUserToken(cmd.Context(), req)
			if err != nil {
				return err
			}
			e.Message("token %s of %s is valid until %s", t.ID, t.User, t.ExpiresAt.Local().Format(time.DateTime))
			return e.Print(t, func(w io.Writer) { fmt.Fprintln(w, t.Text) })
		}),
	}
	flags.DurationVar(cmd.Flags(), &req.Valid, "valid", "how long the token is valid, such as 12h or 90d (default 30d)")
	cmd.Flags().StringVar(&req.Project, "project", "", "restrict the token to this project")
	cmd.Flags().StringVar(&req.Note, "note", "", "a description of the token, shown by scstore token ls")
	return cli.WithPasswordFlag(cmd)
}

func newUserTokenList(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list your tokens, logins and certificates; admins see everyone's",
		Args:  cli.NoArgs,
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.UserTokens(cmd.Context())
			if err != nil {
				return err
			}
			return e.Print(list, func(w io.Writer) {
				fmt.Fprintln(w, "ID\tUSER\tKIND\tEXPIRES\tNOTE")
				for _, t := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", t.ID, t.User, t.Kind,
						t.ExpiresAt.Local().Format(time.RFC3339), show.OrDash(t.Note))
				}
			})
		}),
	}
}

func newUserTokenRemove(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "rm ID",
		Short: "revoke a token, a login or a certificate, and end its connections",
		Args:  cli.ExactArgs("ID"),
		RunE: e.Calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			t, err := c.RemoveUserToken(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.Message("revoked %s %s of %s", t.Kind, t.ID, t.User)
			return e.Print(t, nil)
		}),
	}
}
