package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// NewLogin returns the command "scstore login".
func NewLogin(e *cli.Env) *cobra.Command {
	user := ""
	cmd := &cobra.Command{
		Use:   "login https://HOST:PORT[#FINGERPRINT] [--user NAME]",
		Short: "log in to a host, and make it the default for later commands",
		Long: `Log in with a password. The login is valid for a week, and is saved in
~/.config/scstore/login.json. Later commands use this host and account, unless --host or
SCSTORE_API selects another host. Scripts can pass the password on standard input.

The fingerprint identifies the cluster's certificate authority; run scstore status on the
host to see it. If you omit it, the first login trusts the certificate authority that the
host presents, and prints its fingerprint. No other certificate authority is accepted after
that, until you log in with another fingerprint.

A host that has lost quorum grants a read-only login, valid for an hour and only on that
host.`,
		Args: cli.ExactArgs("https://HOST:PORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !strings.Contains(args[0], "/") {
				args[0] = api.SchemeAPI + "://" + args[0]
			}
			addr, err := api.ParseAddr(args[0])
			if err != nil || addr.Scheme != api.SchemeAPI {
				return cli.UsageError(cmd, fmt.Sprintf("address %q, want https://HOST:PORT", args[0]))
			}
			if fd, ok := e.Terminal(); ok && user == "" {
				user, err = e.Ask(fd, "user: ", false)
				if err != nil {
					return err
				}
			}
			if user == "" {
				return cli.UsageError(cmd, "--user is missing")
			}
			return logIn(cmd.Context(), e, addr, user)
		},
	}
	cmd.Flags().StringVarP(&user, "user", "u", "", "the name of the account")
	return cmd
}

// pin returns an address with the authority to trust.
func pin(ctx context.Context, e *cli.Env, addr api.Addr) (api.Addr, error) {
	_, earlier, err := e.ReadLogin()
	if err != nil || earlier.Address == addr.Address && addr.Authority == "" {
		return earlier, err
	}
	pinned, err := addr.Pin(ctx)
	if err == nil && pinned != addr {
		e.Message("the cluster's authority is %s: compare it with scstore status at the host", pinned.Authority)
	}
	return pinned, err
}

func logIn(ctx context.Context, e *cli.Env, addr api.Addr, user string) error {
	path := e.LoginPath()
	if path == "" {
		return scstore.Hint(fmt.Errorf("there is no directory for the login: %w", scstore.ErrInvalid), "set HOME or XDG_CONFIG_HOME")
	}
	addr, err := pin(ctx, e, addr)
	if err != nil {
		return err
	}
	password, err := e.Passwords("password")
	if err != nil {
		return err
	}
	l := cli.Login{API: addr.String()}
	e.Host = l.API
	if err := e.WithClient(func(c *api.Client) (err error) {
		l.Token, err = c.Login(ctx, api.Login{User: user, Password: password[0]})
		return err
	}); err != nil {
		return err
	}
	text, err := json.Marshal(l)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	}
	if err == nil {
		err = cli.ReplaceFile(path, text)
	}
	if err != nil {
		return fmt.Errorf("save the login: %w", err)
	}
	e.Message("logged in at %s as %s, until %s", addr.Place(), user, l.Token.ExpiresAt.Local().Format(time.DateTime))
	if l.Token.ReadOnly {
		e.Message("this host has no quorum, so the login is read-only and works only on this host: " +
			"log in again when the quorum is back")
	}
	if e.Getenv("SCSTORE_API") != "" {
		e.Message("SCSTORE_API is set, and takes precedence over the login")
	}
	l.Token.Text = ""
	return e.Print(l, nil)
}

// NewLogout returns the command "scstore logout".
func NewLogout(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "logout",
		Short: "log out, and make the local socket the default again",
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			l, addr, err := e.ReadLogin()
			if err != nil || l.API == "" {
				return err
			}
			if err := os.Remove(e.LoginPath()); err != nil {
				return fmt.Errorf("remove the login: %w", err)
			}
			c := api.NewClient(addr)
			defer c.Close()
			c.Token, c.Limit = l.Token.Text, e.Timeout
			if _, err := c.RemoveUserToken(cmd.Context(), l.Token.ID); err != nil && !errors.Is(err, scstore.ErrDenied) {
				return scstore.Hint(fmt.Errorf("the login is removed here, but its token is still valid: %w", err),
					"revoke it with scstore token rm %s", shell.Operand(l.Token.ID))
			}
			e.Message("logged out")
			return nil
		},
	}
}
