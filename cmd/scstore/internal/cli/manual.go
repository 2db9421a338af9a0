package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// NewManual returns the command with which make install writes the man pages.
func NewManual() *cobra.Command {
	return &cobra.Command{
		Use: "manual DIR", Short: "write a man page for each command", Hidden: true,
		Args: ExactArgs("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error { return writeManual(cmd.Root(), args[0]) },
	}
}

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// writeManual writes the pages of a command and of those below it. Texts keep their lines, because they have
// tables and examples; cobra's own generator would take them for Markdown.
func writeManual(cmd *cobra.Command, dir string) error {
	var page strings.Builder
	section := func(title, text string) {
		text = strings.TrimRight(text, "\n")
		if text != "" {
			fmt.Fprintf(&page, ".SH %s\n.nf\n\\&%s\n.fi\n", title, roff.Replace(text))
		}
	}
	fmt.Fprintf(&page, ".TH %s 1 \"\" scstore\n.SH NAME\n%s \\- %s\n",
		strings.ToUpper(pageName(cmd)), pageName(cmd), roff.Replace(cmd.Short))
	section("SYNOPSIS", cmd.UseLine())
	section("DESCRIPTION", cmd.Long)
	listSwitchesBare(cmd)
	section("OPTIONS", cmd.NonInheritedFlags().FlagUsagesWrapped(92))
	section("GLOBAL OPTIONS", cmd.InheritedFlags().FlagUsagesWrapped(92))
	others := ""
	if cmd.HasParent() {
		others = pageName(cmd.Parent()) + "(1)\n"
	}
	for _, child := range cmd.Commands() {
		if !child.IsAvailableCommand() && !child.IsAdditionalHelpTopicCommand() {
			continue
		}
		others += fmt.Sprintf("%-30s %s\n", pageName(child)+"(1)", child.Short)
		if err := writeManual(child, dir); err != nil {
			return err
		}
	}
	section("SEE ALSO", others)
	if err := os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), []byte(page.String()), 0o644); err != nil {
		return fmt.Errorf("write the manual: %w", err)
	}
	return nil
}

// roff escapes a text, so that it can be pasted from the page (groff_char(7)).
var roff = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "^", `\(ha`, "\n.", "\n\\&.")
