package serve

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
)

// writeFile writes a file into a new folder and returns its path.
func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestJoinToken_IsReadAsItWasSaved(t *testing.T) {
	const token = "scstore-join-AbC"
	var wide strings.Builder
	wide.WriteString("\xff\xfe")
	for _, c := range token + "\r\n" {
		wide.WriteString(string(c) + "\x00")
	}
	file := writeFile(t, "fra.token", wide.String()) // PowerShell's >
	for _, flag := range []string{"@" + file, file, token, " " + token + "\n"} {
		if got, err := joinToken(&cli.Env{}, flag); err != nil || got != token {
			t.Errorf("--join %q: %q, %v; want %q", flag, got, err, token)
		}
	}
	for flag, want := range map[string]error{
		"@" + file + "x": scstore.ErrNotFound, "@" + writeFile(t, "blank", " \r\n"): scstore.ErrInvalid,
	} {
		if got, err := joinToken(&cli.Env{}, flag); !errors.Is(err, want) {
			t.Errorf("--join %q: %q, %v; want %v", flag, got, err, want)
		}
	}
}
