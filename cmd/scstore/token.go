package main

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore/internal/api"
)

func newUserToken(e *environ) *cobra.Command {
	return group("token", "manage API tokens (for join tokens, see scstore host token)", newUserTokenNew(e), newUserTokenList(e), newUserTokenRemove(e))
}

func newUserTokenNew(e *environ) *cobra.Command {
	var req api.NewUserToken
	cmd := &cobra.Command{
		Use:   "new [USER]",
		Short: "print a new token",
		Long: `Create and print an API token for your account. Admins can name another user. The token is
shown only once, has the user's roles, and works at every host. scstore reads it from
SCSTORE_TOKEN; other programs send the header "Authorization: Bearer TOKEN".`,
		Args: optionalArg("USER"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			password, err := e.ownPassword(cmd)
			if err != nil {
				return err
			}
			req.User, req.Password = strings.Join(args, ""), password
			t, err := c.NewUserToken(cmd.Context(), req)
			if err != nil {
				return err
			}
			e.message("token %s of %s is valid until %s", t.ID, t.User, t.ExpiresAt.Local().Format(time.DateTime))
			return e.print(t, func(w io.Writer) { fmt.Fprintln(w, t.Text) })
		}),
	}
	durationFlag(cmd.Flags(), &req.Valid, "valid", "how long the token is valid, such as 12h or 90d (default 30d)")
	cmd.Flags().StringVar(&req.Project, "project", "", "restrict the token to this project")
	cmd.Flags().StringVar(&req.Note, "note", "", "a description of the token, shown by scstore token ls")
	return withPasswordFlag(cmd)
}

func newUserTokenList(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "list your tokens, logins and certificates; admins see everyone's",
		Args:  noArgs,
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, _ []string) error {
			list, err := c.UserTokens(cmd.Context())
			if err != nil {
				return err
			}
			return e.print(list, func(w io.Writer) {
				fmt.Fprintln(w, "ID\tUSER\tKIND\tEXPIRES\tNOTE")
				for _, t := range list {
					fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", t.ID, t.User, t.Kind, t.ExpiresAt.Local().Format(time.RFC3339), orDash(t.Note))
				}
			})
		}),
	}
}

func newUserTokenRemove(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "rm ID",
		Short: "revoke a token, a login or a certificate, and end its connections",
		Args:  exactArgs("ID"),
		RunE: e.calling(func(cmd *cobra.Command, c *api.Client, args []string) error {
			t, err := c.RemoveUserToken(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			e.message("revoked %s %s of %s", t.Kind, t.ID, t.User)
			return e.print(t, nil)
		}),
	}
}
