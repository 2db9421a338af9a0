package main

import (
	"cmp"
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
	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// login is the content of the file that "scstore login" writes.
type login struct {
	API   string        `json:"api"` // with the pinned authority
	Token api.UserToken `json:"token"`
}

// loginPath returns the path of that file; empty without a home folder.
func (e *environ) loginPath() string {
	if dir := e.getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "scstore", "login.json")
	}
	if dir := e.getenv("HOME"); dir != "" {
		return filepath.Join(dir, ".config", "scstore", "login.json")
	}
	return ""
}

// readLogin returns the login, which is empty if there is none that this user can read. Errors: ErrInvalid.
func (e *environ) readLogin() (l login, addr api.Addr, err error) {
	text, err := os.ReadFile(e.loginPath())
	if err != nil {
		return l, addr, nil
	}
	if err = json.Unmarshal(text, &l); err == nil {
		addr, err = api.ParseAddr(l.API)
	}
	if err != nil {
		err = scstore.Hint(fmt.Errorf("read %s: %v: %w", e.loginPath(), err, scstore.ErrInvalid), "remove the file, and log in again")
	}
	return l, addr, err
}

// target returns the host that the user has chosen, and the token for it. The token of the login goes only
// to its own host, or to one that is named with the same authority.
func (e *environ) target() (addr api.Addr, token string, err error) {
	if text := cmp.Or(e.host, e.getenv("SCSTORE_API")); text != "" {
		if addr, err = api.ParseAddr(text); err != nil || addr.Scheme == "" {
			return addr, "", err
		}
	}
	l, own, err := e.readLogin()
	switch {
	case addr.Address == "" && l.API == "":
		addr = api.Addr{Network: "unix", Address: filepath.Join(defaultDir, apiSocket)}
	case addr.Address == "", addr.Address == own.Address && addr.Authority == "":
		addr, token = own, l.Token.Text
	case addr.Authority == own.Authority && own.Authority != "":
		token = l.Token.Text
	}
	return addr, cmp.Or(strings.TrimSpace(e.getenv("SCSTORE_TOKEN")), token), err
}

func newLogin(e *environ) *cobra.Command {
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
that.

A host that has lost quorum grants a read-only login, valid for an hour and only on that
host.`,
		Args: exactArgs("https://HOST:PORT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !strings.Contains(args[0], "/") {
				args[0] = api.SchemeAPI + "://" + args[0]
			}
			addr, err := api.ParseAddr(args[0])
			if err != nil || addr.Scheme != api.SchemeAPI {
				return usageError(cmd, fmt.Sprintf("address %q, want https://HOST:PORT", args[0]))
			}
			if fd, ok := e.terminal(); ok && user == "" {
				if user, err = e.ask(fd, "user: ", false); err != nil {
					return err
				}
			}
			if user == "" {
				return usageError(cmd, "--user is missing")
			}
			return logIn(cmd.Context(), e, addr, user)
		},
	}
	cmd.Flags().StringVarP(&user, "user", "u", "", "the name of the account")
	return cmd
}

// pin returns an address with the authority to trust.
func pin(ctx context.Context, e *environ, addr api.Addr) (api.Addr, error) {
	_, earlier, err := e.readLogin()
	if err != nil || earlier.Address == addr.Address && addr.Authority == "" {
		return earlier, err
	}
	pinned, err := addr.Pin(ctx)
	if err == nil && pinned != addr {
		e.message("the cluster's authority is %s: compare it with scstore status at the host", pinned.Authority)
	}
	return pinned, err
}

func logIn(ctx context.Context, e *environ, addr api.Addr, user string) error {
	path := e.loginPath()
	if path == "" {
		return scstore.Hint(fmt.Errorf("there is no folder for the login: %w", scstore.ErrInvalid), "set HOME or XDG_CONFIG_HOME")
	}
	addr, err := pin(ctx, e, addr)
	if err != nil {
		return err
	}
	password, err := e.passwords("password")
	if err != nil {
		return err
	}
	l := login{API: addr.String()}
	e.host = l.API
	if err := e.withClient(func(c *api.Client) (err error) {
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
		err = replaceFile(path, text)
	}
	if err != nil {
		return fmt.Errorf("save the login: %w", err)
	}
	e.message("logged in at %s as %s, until %s", addr.Place(), user, l.Token.ExpiresAt.Local().Format(time.DateTime))
	if l.Token.ReadOnly {
		e.message("this host has no majority, so the login is read-only and works only on this host: log in again when the majority is back")
	}
	if e.getenv("SCSTORE_API") != "" {
		e.message("SCSTORE_API is set, and takes precedence over the login")
	}
	l.Token.Text = ""
	return e.print(l, nil)
}

func newLogout(e *environ) *cobra.Command {
	return &cobra.Command{
		Use:   "logout",
		Short: "log out, and make the local socket the default again",
		Args:  noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			l, addr, err := e.readLogin()
			if err != nil || l.API == "" {
				return err
			}
			if err := os.Remove(e.loginPath()); err != nil {
				return fmt.Errorf("remove the login: %w", err)
			}
			c := api.NewClient(addr)
			defer c.Close()
			c.Token, c.Limit = l.Token.Text, e.timeout
			if _, err := c.RemoveUserToken(cmd.Context(), l.Token.ID); err != nil && !errors.Is(err, scstore.ErrDenied) {
				return scstore.Hint(fmt.Errorf("the login is removed here, but its token is still valid: %w", err), "revoke it with scstore token rm %s", shell.Operand(l.Token.ID))
			}
			e.message("logged out")
			return nil
		},
	}
}
