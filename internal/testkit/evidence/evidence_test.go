package evidence

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// failed is a test that has failed, as far as the evidence can tell.
type failed struct{ testing.TB }

func (failed) Failed() bool { return true }

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestRecord_StaysOnlyAfterAFailure(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	var kept, dropped *Record
	t.Run("passes", func(t *testing.T) { dropped = Of(t) })
	t.Run("fails", func(t *testing.T) {
		kept = Of(failed{t})
		Plan(failed{t}, func() []int { return []int{4, 2} })
		fmt.Fprint(kept.Log("a1"), "time=1970-01-01T00:00:01.000Z first\ntime=1970-01-01T00:00:03.000Z third\n")
		fmt.Fprint(kept.Log("a1"), "time=1970-01-01T01:00:02.000+01:00 second\n")
		kept.Step("last")
		data := t.TempDir()
		if err := os.WriteFile(filepath.Join(data, "file"), []byte("bytes"), 0o600); err != nil {
			t.Fatal(err)
		}
		kept.KeepFolder("a1", data)
	})
	if _, err := os.Stat(dropped.dir); err == nil {
		t.Error("a test that has passed leaves files")
	}
	if got := read(t, kept.Path(timelineName)); !regexp.MustCompile(`a1.1 +first\n.*a1.2 +second\n.*a1.1 +third\n.*test.1 +last\n$`).MatchString(got) {
		t.Errorf("the timeline is:\n%s", got)
	}
	if got := read(t, kept.Path("a1.1.data/file")); got != "bytes" {
		t.Errorf("the kept folder has %q", got)
	}
	if got := read(t, kept.Path(repeatName)); !strings.Contains(got, kept.Path(planName)) || !strings.Contains(got, "$/^fails$") {
		t.Errorf("the command is %s", got)
	}
	t.Setenv("SCSTORE_PLAN", kept.Path(planName))
	if got := Plan(t, func() []int { return nil }); !slices.Equal(got, []int{4, 2}) {
		t.Errorf("the saved plan is %v", got)
	}
}
