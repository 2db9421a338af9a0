package main

import (
	"bytes"
	"strings"
	"testing"

	"scstore/cmd/scstore/internal/cli"
)

// TestUsage_NamesWhatWasMeant: and runs nothing. If a command did run, it would find no host: the
// address is in a folder of the test.
func TestUsage_NamesWhatWasMeant(t *testing.T) {
	nobody := "unix:" + t.TempDir() + "/api.sock"
	for line, want := range map[string]string{
		"vm strat web1":                "scstore vm start", //nolint:misspell // on purpose
		"vm statr":                     "scstore vm start",
		"vm delete web1":               "scstore vm rm",
		"vm list":                      "scstore vm ls",
		"vm move web1":                 "scstore vm migrate",
		"volume migrate v --to a":      "scstore volume move",
		"volme ls":                     "scstore volume",
		"host token lss":               "scstore host token ls",
		"snapshot v@s":                 "scstore vm snapshot or scstore volume snapshot",
		"host rm b1":                   "scstore host remove",
		"volume create v --sise 1G":    "--size",
		"volume create v -size 1G":     "--size",
		"volume create v --form i":     "--from",
		"status --jsno":                "--json",
		"vm create v --ssh-keys k.pub": "--ssh-key",
		"xyzzy":                        "",
		"vm qq":                        "",
		"volume ls --frobnicate":       "",
		"volume ls everything":         "",
	} {
		var out, complaint bytes.Buffer
		code := run(t.Context(), strings.Fields(line),
			&cli.Env{Stdout: cli.NewOutput(&out), Stderr: &complaint, Getenv: func(string) string { return nobody }})
		_, hint, _ := strings.Cut(complaint.String(), "\nhint: ")
		named := strings.HasPrefix(hint, "did you mean "+want+"? See scstore ") || want == "" && strings.HasPrefix(hint, "see scstore ")
		if code != 2 || !named || out.Len() > 0 {
			t.Errorf("%s: exit %d, %q, want the hint %q", line, code, complaint.String(), want)
		}
	}
}
