package shell_test

import (
	"os/exec"
	"strings"
	"testing"

	"scstore/internal/base/shell"
)

// Quoted words are unchanged by a shell, and simple names stay readable.
func TestQuote_AShellReadsWhatWasMeant(t *testing.T) {
	words := []string{
		"", "a", "prod/web1", "web1@one", "a b", "it's", `say "hi"`, "$HOME", "`id`", "a;b&c", "(x)", "*", "q?x=1#f", "~root", `b\c`,
		"büro/größe", "{a,b}", "=x", "!1", "|", "a\nb", "\t", "-x", "--help", "50%20", "<x>", "[a]",
	}
	out, err := exec.Command("sh", "-c", `printf '%s\0' `+strings.Join(shell.QuoteAll(words), " ")).Output()
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	for i, want := range words {
		if i >= len(got) || got[i] != want {
			t.Fatalf("word %d: the shell read %q, want %q", i, got, want)
		}
	}
	for _, plain := range []string{"a", "prod/web1", "web1@one", "/var/lib/scstore", "1.5G"} {
		if got := shell.Quote(plain); got != plain {
			t.Errorf("%s became %s", plain, got)
		}
	}
	if got := shell.Operand("-x y"); got != "-- '-x y'" {
		t.Errorf("a name that begins with a dash became %s", got)
	}
}
