package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// Subject is a heading in the list of commands.
type Subject struct {
	Title    string
	Commands []*cobra.Command
}

// AddSubjects adds commands to the root, whose help lists them under these headings. Cobra's own help and completion
// come last.
//
// Programs take the indented lines after "Available Commands:" for the list of commands, up to the first empty line. So
// the headings stand inside that list, which Cobra's own groups would replace.
func AddSubjects(root *cobra.Command, subjects ...Subject) {
	for _, subject := range subjects {
		root.AddCommand(subject.Commands...)
	}
	usage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		if cmd != root {
			return usage(cmd)
		}
		_, err := fmt.Fprint(cmd.OutOrStderr(), rootUsage(root, subjects))
		return err
	})
}

func rootUsage(root *cobra.Command, subjects []Subject) string {
	var b strings.Builder
	list := func(cmd *cobra.Command) { fmt.Fprintf(&b, "  %-11s %s\n", cmd.Name(), cmd.Short) }
	b.WriteString("Available Commands:\n")
	for _, subject := range subjects {
		fmt.Fprintf(&b, " %s\n", strings.ToUpper(subject.Title))
		for _, cmd := range subject.Commands {
			list(cmd)
		}
	}
	for _, cmd := range root.Commands() {
		if cmd.Name() == "completion" || cmd.Name() == "help" {
			cmd.Short = builtIn[cmd.Name()]
			list(cmd)
		}
	}
	fmt.Fprintf(&b, "\nFlags:\n%s\n", root.LocalFlags().FlagUsages())
	b.WriteString("scstore COMMAND --help explains a command, and scstore help exit-codes the exit codes.\n")
	return b.String()
}

// builtIn describes Cobra's commands in the style of the others.
var builtIn = map[string]string{
	"completion": "print the completion script for a shell",
	"help":       "explain a command",
}

// Execute runs a command line. Cobra would answer --help after an unknown command with the root's help, as if that command
// existed.
func Execute(ctx context.Context, root *cobra.Command) error {
	var unknown error
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			unknown = NoArgs(root, root.Flags().Args())
		}
		if unknown == nil {
			help(cmd, args)
		}
	})
	err := root.ExecuteContext(ctx)
	return cmp.Or(err, unknown)
}
