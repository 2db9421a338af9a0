package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// SetUsage makes the help of a command, and of those below it, list a switch as --json rather than as --json[=true|false].
func SetUsage(root *cobra.Command) {
	usage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		listSwitchesBare(cmd)
		return usage(cmd)
	})
}

// bareSwitch hides the method IsBoolFlag, by which pflag decides to list a flag's values. Parsing does not use that method.
type bareSwitch struct{ pflag.Value }

func listSwitchesBare(cmd *cobra.Command) {
	for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
		flags.VisitAll(func(flag *pflag.Flag) {
			if _, ok := flag.Value.(interface{ IsBoolFlag() bool }); ok {
				flag.Value = bareSwitch{flag.Value}
			}
		})
	}
}
