package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/internal/base/plural"
)

// OptionalName accepts at most one argument.
func OptionalName(cmd *cobra.Command, args []string) error {
	if len(args) > 1 {
		return UsageError(cmd, "at most one NAME is allowed")
	}
	return nil
}

// Group returns a command that only has subcommands.
func Group(use, short string, children ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use: use, Short: short,
		Args: NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(children...)
	return cmd
}

// UsageError is the error for a mistake in the command line.
func UsageError(cmd *cobra.Command, message string) error {
	message, _, _ = strings.Cut(message, "\n")
	return scstore.Hint(fmt.Errorf("%s: %w", message, ErrUsage), "see %s --help", cmd.CommandPath())
}

// NoArgs refuses arguments. Those of a command with subcommands are taken for one of them.
func NoArgs(cmd *cobra.Command, args []string) error {
	switch {
	case len(args) == 0:
		return nil
	case !cmd.HasAvailableSubCommands():
		return UsageError(cmd, fmt.Sprintf("unknown argument %q", args[0]))
	}
	return meant(UsageError(cmd, fmt.Sprintf("unknown command %q for %q", args[0], cmd.CommandPath())), cmd, nearestCommand(cmd, args[0]))
}

// ExactArgs requires these arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != len(names) {
			got := plural.Count(len(args), "argument")
			return UsageError(cmd, fmt.Sprintf("%s needs %s, got %s", cmd.CommandPath(), strings.Join(names, " "), got))
		}
		return nil
	}
}

// SomeArgs requires this argument at least once.
func SomeArgs(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error { return ExactArgs(name)(cmd, args[:min(len(args), 1)]) }
}

// OptionalArg takes this argument, or none.
func OptionalArg(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		return ExactArgs(name)(cmd, args)
	}
}
