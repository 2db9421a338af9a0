package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
)

// These errors come from the command line itself, not from a host.
var (
	ErrUsage    = errors.New("wrong usage")
	ErrFindings = errors.New("doctor found errors")
)

// exitCodes maps errors to exit codes. Codes are never renumbered, because scripts depend
// on them. The first match counts.
var exitCodes = []struct {
	err     error
	code    int
	meaning string
}{
	{nil, 0, "done"},
	{ErrUsage, 2, "unknown command, flag or argument"},
	{scstore.ErrNotFound, 3, "no such name"},
	{scstore.ErrExists, 4, "the name is taken"},
	{scstore.ErrInvalid, 5, "the input is invalid"},
	{scstore.ErrReadOnly, 6, "the target is read-only"},
	{scstore.ErrFenced, 7, "another host took over"},
	{scstore.ErrBusy, 8, "the target is in use; nothing was changed"},
	{scstore.ErrIndeterminate, 9, "the outcome is unknown: check before you retry"},
	{scstore.ErrUnreachable, 10, "the host does not answer"},
	{scstore.ErrAbsent, 16, "the data are only on other hosts"},
	{scstore.ErrCorrupt, 11, "a checksum failed"},
	{scstore.ErrNoSpace, 12, "no space left; the host changed nothing"},
	{scstore.ErrPoisoned, 14, "the disk failed: restart the host"},
	{scstore.ErrClosed, 13, "the host is stopping"},
	{scstore.ErrVersion, 15, "made by another version of scstore"},
	{scstore.ErrNoMajority, 17, "too few hosts of the cluster answer; nothing was changed"},
	{scstore.ErrRemoved, 18, "a host that is needed was removed from the cluster; nothing was changed"},
	{scstore.ErrDenied, 19, "the account may not do this, or the login is missing or has expired"},
	{ErrFindings, 20, "doctor found an error"},
	{ErrTerminated, 143, "interrupted by SIGTERM; no partial results are left"},
	{ErrInterrupted, 130, "interrupted by SIGINT; no partial results are left"},
	{context.Canceled, 130, "interrupted; no partial results are left"},
}

// ExitFailure is the exit code of all other errors.
const ExitFailure = 1

// ExitCode returns the exit code of a command that ended with err.
func ExitCode(err error) int {
	if err == nil {
		return 0
	}
	for _, e := range exitCodes {
		if e.err != nil && errors.Is(err, e.err) {
			return e.code
		}
	}
	return ExitFailure
}

// NewExitCodes returns the topic "scstore help exit-codes".
func NewExitCodes() *cobra.Command {
	return &cobra.Command{Use: "exit-codes", Short: "the exit codes of all commands", Long: exitHelp()}
}

func exitHelp() string {
	var b strings.Builder
	b.WriteString("Exit codes:\n")
	for code := range 256 {
		if code == ExitFailure {
			fmt.Fprintf(&b, "  %3d  %s\n", code, "any other error")
		}
		for _, e := range exitCodes {
			if e.code == code && !errors.Is(e.err, context.Canceled) {
				fmt.Fprintf(&b, "  %3d  %s\n", code, e.meaning)
			}
		}
	}
	return b.String()
}
