package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"scstore"
	"scstore/internal/base/userinput"
)

// maxSecretsBytes bounds the passwords on standard input.
const maxSecretsBytes = 8 << 10

// Terminal returns the file descriptor of standard input, if that is a terminal.
func (e *Env) Terminal() (fd int, ok bool) {
	f, ok := e.Stdin.(*os.File)
	if !ok {
		return 0, false
	}
	return int(f.Fd()), term.IsTerminal(int(f.Fd()))
}

// Ask reads a line from the terminal; a secret is not shown.
func (e *Env) Ask(fd int, prompt string, secret bool) (line string, err error) {
	before, err := term.MakeRaw(fd) // so that Ctrl-C ends the reading
	if err != nil {
		return "", fmt.Errorf("use the terminal: %w", err)
	}
	defer func() { err = errors.Join(err, term.Restore(fd, before)) }()
	t := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{e.Stdin, e.Stderr}, prompt)
	if secret {
		line, err = t.ReadPassword(prompt)
	} else {
		line, err = t.ReadLine()
	}
	if errors.Is(err, io.EOF) {
		err = ErrInterrupted
	}
	return line, err
}

// NewPasswordPrompt is the name of the password that a person types twice.
const NewPasswordPrompt = "new password"

// Passwords asks for passwords, or reads them from the lines of standard input if that is no terminal.
func (e *Env) Passwords(names ...string) ([]string, error) {
	fd, ok := e.Terminal()
	if !ok {
		return e.passwordLines(names)
	}
	var list []string
	for _, name := range names {
		line, err := e.Ask(fd, name+": ", true)
		again := line
		if err == nil && name == NewPasswordPrompt {
			again, err = e.Ask(fd, "once more: ", true)
		}
		if err != nil {
			return nil, err
		}
		if line == "" || again != line {
			return nil, fmt.Errorf("the %s is empty, or was not typed the same twice: %w", name, scstore.ErrInvalid)
		}
		list = append(list, line)
	}
	return list, nil
}

func (e *Env) passwordLines(names []string) ([]string, error) {
	b, err := io.ReadAll(io.LimitReader(e.Stdin, maxSecretsBytes))
	text := ""
	if err == nil {
		text, err = userinput.Text(b)
	}
	if err != nil {
		return nil, fmt.Errorf("read standard input: %w", err)
	}
	lines := strings.FieldsFunc(text, isLineEnd)
	if len(lines) != len(names) {
		return nil, scstore.Hint(fmt.Errorf("standard input has %d lines: %w", len(lines), scstore.ErrInvalid),
			"use a terminal, or give one line each for: %s", strings.Join(names, ", "))
	}
	return lines, nil
}

// WithPasswordFlag adds the flag that OwnPassword reads.
func WithPasswordFlag(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().Bool("password", false,
		"confirm with your password, so that the new credential can outlive your login or token; admins do not need this")
	return cmd
}

// OwnPassword returns the user's password if --password asks for it.
func (e *Env) OwnPassword(cmd *cobra.Command) (string, error) {
	if asked, err := cmd.Flags().GetBool("password"); !asked {
		return "", err
	}
	list, err := e.Passwords("password")
	if err != nil {
		return "", err
	}
	return list[0], nil
}
