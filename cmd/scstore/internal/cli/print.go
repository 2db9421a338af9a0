package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"scstore/internal/api"
)

// Message prints a message on standard error, unless --quiet or --json suppresses it.
func (e *Env) Message(format string, args ...any) {
	if !e.Quiet && !e.JSON {
		fmt.Fprintf(e.Stderr, "scstore: "+format+"\n", args...)
	}
}

// PrintError prints the error of a failed command.
func (e *Env) PrintError(err error) {
	wire, _ := api.NewError(err)
	wire.Message = OneLine(wire.Message)
	switch {
	case errors.Is(err, ErrUsage):
		wire.Code = "usage"
	case errors.Is(err, ErrFindings):
		wire.Code = "findings"
	case errors.Is(err, ErrInterrupted), errors.Is(err, ErrTerminated):
		wire.Code = api.CodeCancelled
	}
	if e.JSON {
		out := struct {
			Error    api.Error `json:"error"`
			ExitCode int       `json:"exit_code"`
		}{wire, ExitCode(err)}
		_ = json.NewEncoder(e.Stderr).Encode(out) // there is no other way to report it
		return
	}
	fmt.Fprintf(e.Stderr, "scstore: %s\n", wire.Message)
	if wire.Hint != "" {
		fmt.Fprintf(e.Stderr, "hint: %s\n", OneLine(wire.Hint))
	}
}

// OneLine joins the lines of a text. It keeps other spaces: names may contain several in a row.
func OneLine(text string) string { return strings.Join(strings.FieldsFunc(text, isLineEnd), " ") }

func isLineEnd(r rune) bool { return r == '\n' || r == '\r' }

// Print prints the result: v as JSON, or the output of table.
func (e *Env) Print(v any, table func(w io.Writer)) error {
	if e.JSON {
		out := json.NewEncoder(e.Stdout)
		out.SetIndent("", "  ")
		if err := out.Encode(v); err != nil {
			return fmt.Errorf("print the result: %w", err)
		}
		return nil
	}
	if table == nil {
		return nil
	}
	w := tabwriter.NewWriter(e.Stdout, 0, 0, 2, ' ', 0)
	table(w)
	if err := w.Flush(); err != nil {
		return fmt.Errorf("print the result: %w", err)
	}
	return nil
}
