package cli

import (
	"fmt"
	"io"
	"os"

	"golang.org/x/term"

	"scstore"
)

// Output is the standard output of a command. It keeps its first error, so that no command,
// not even help, succeeds if its output was lost. A closed standard output (`>&-`) is the
// exception: Go's runtime opens /dev/null in its place before the program starts.
type Output struct {
	w   io.Writer
	err error
}

// NewOutput returns an output that writes to w.
func NewOutput(w io.Writer) *Output { return &Output{w: w} }

// Err returns the error of the first write that has failed, or nil.
func (o *Output) Err() error { return o.err }

// Write writes p. After an error, every call returns that error.
func (o *Output) Write(p []byte) (int, error) {
	if o.err != nil {
		return 0, o.err
	}
	n, err := o.w.Write(p)
	switch {
	case err == nil:
	case IsNoSpace(err):
		o.err = scstore.Hint(fmt.Errorf("write to standard output: %w", scstore.ErrNoSpace),
			"free space for the output; the command itself was carried out")
	default:
		o.err = fmt.Errorf("write to standard output: %w", err)
	}
	return n, o.err
}

// IsTerminal reports whether the output is a terminal.
func (o *Output) IsTerminal() bool {
	f, ok := o.w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
