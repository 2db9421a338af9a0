package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"scstore/cmd/scstore/internal/cli"
)

var (
	// documentedCommand matches the arguments of scstore in an example, or the text of a code span.
	documentedCommand = regexp.MustCompile("(?m)(?:^ {4,}(?:\\w*[#$] )?|&& |\\$\\()scstore ([^\n#&|$)]+)|`(scstore )?([^`]+)`")
	documentedFlag    = regexp.MustCompile(`\s--([a-z][a-z0-9-]*)`)
)

func TestDocs_CommandsAndFlagsExist(t *testing.T) {
	paths, _ := filepath.Glob("../../docs/*.md")
	root, checked := newRoot(&cli.Env{}), 0
	root.InitDefaultHelpCmd()
	for _, path := range append(paths, "../../README.md", "../../CHANGELOG.md") {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range documentedCommand.FindAllStringSubmatch(string(text), -1) {
			line := m[1] + m[3]
			cmd, rest, _ := root.Find(strings.Fields(line))
			if cmd == root && m[1]+m[2] == "" || strings.HasPrefix(line, "backup 1 ") {
				continue // other code, or the label of a key in backup-format.md
			}
			checked++
			if cmd.HasSubCommands() && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
				t.Errorf("%s: %q: %s has no command %q", path, line, cmd.CommandPath(), rest[0])
			}
			for _, flag := range documentedFlag.FindAllStringSubmatch(line, -1) {
				if flag[1] != "help" && cmd.Flag(flag[1]) == nil {
					t.Errorf("%s: %q: %s has no flag --%s", path, line, cmd.CommandPath(), flag[1])
				}
			}
		}
	}
	if checked < 300 {
		t.Errorf("only %d commands were checked", checked)
	}
}
