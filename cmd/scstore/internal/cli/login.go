package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"scstore"
	"scstore/internal/api"
)

// Login is the content of the file that "scstore login" writes.
type Login struct {
	API   string        `json:"api"` // with the pinned authority
	Token api.UserToken `json:"token"`
}

// LoginPath returns the path of the login file. It is empty without a home folder.
func (e *Env) LoginPath() string {
	if dir := e.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "scstore", "login.json")
	}
	if dir := e.Getenv("HOME"); dir != "" {
		return filepath.Join(dir, ".config", "scstore", "login.json")
	}
	return ""
}

// ReadLogin returns the login, which is empty if there is none that this user can read. Errors: ErrInvalid.
func (e *Env) ReadLogin() (l Login, addr api.Addr, err error) {
	text, err := os.ReadFile(e.LoginPath())
	if err != nil {
		return l, addr, nil
	}
	err = json.Unmarshal(text, &l)
	if err == nil {
		addr, err = api.ParseAddr(l.API)
	}
	if err != nil {
		err = scstore.Hint(fmt.Errorf("read %s: %v: %w", e.LoginPath(), err, scstore.ErrInvalid), "remove the file, and log in again")
	}
	return l, addr, err
}

// Target returns the host that the user has chosen, and the token for it. The token of the login goes only
// to its own host, or to one that is named with the same authority.
func (e *Env) Target() (addr api.Addr, token string, err error) {
	if text := cmp.Or(e.Host, e.Getenv("SCSTORE_API")); text != "" {
		addr, err = api.ParseAddr(text)
		if err != nil || addr.Scheme == "" {
			return addr, "", err
		}
	}
	l, own, err := e.ReadLogin()
	switch {
	case addr.Address == "" && l.API == "":
		addr = api.Addr{Network: "unix", Address: filepath.Join(DefaultDir, APISocket)}
	case addr.Address == "", addr.Address == own.Address && addr.Authority == "":
		addr, token = own, l.Token.Text
	case addr.Authority == own.Authority && own.Authority != "":
		token = l.Token.Text
	}
	return addr, cmp.Or(strings.TrimSpace(e.Getenv("SCSTORE_TOKEN")), token), err
}
