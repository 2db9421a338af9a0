package flags

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
	"scstore/internal/api"
)

// Subject declares --vm and --volume, and returns a function that gives the choice. It is empty without one.
func Subject(cmd *cobra.Command) func() api.Subject {
	vm := cmd.Flags().Bool("vm", false, "treat the name as a virtual machine")
	volume := cmd.Flags().Bool("volume", false, "treat the name as a volume")
	cmd.MarkFlagsMutuallyExclusive("vm", "volume")
	return func() api.Subject {
		if *vm {
			return api.SubjectVM
		} else if *volume {
			return api.SubjectVolume
		}
		return ""
	}
}

// CheckTo checks the flag --to, which is needed. Errors: ErrInvalid.
func CheckTo(cmd *cobra.Command, to string) error { return CheckPlace(cmd, "--to", to) }

// CheckPlace checks a flag with SITE or SITE/HOST. Errors: ErrInvalid.
func CheckPlace(cmd *cobra.Command, flag, place string) error {
	if place == "" {
		return cli.UsageError(cmd, flag+" SITE[/HOST] is needed")
	}
	site, host, named := strings.Cut(place, "/")
	if site == "" || named && host == "" || strings.Contains(host, "/") {
		return scstore.Hint(fmt.Errorf("%s %q: %w", flag, place, scstore.ErrInvalid), "write SITE or SITE/HOST; scstore host ls lists them")
	}
	return nil
}
