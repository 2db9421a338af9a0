package evidence

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"runtime/debug"
	"strings"
	"testing"

	"scstore/internal/base/shell"
)

const (
	planName   = "plan.json"
	repeatName = "repeat.sh"
)

// Plan returns the plan of a seeded test, and saves it. That is the plan in the file SCSTORE_PLAN, or else the one that
// draw makes. draw must not look at running hosts, or the same seed would give other steps each time.
func Plan[P any](t testing.TB, draw func() P) (plan P) {
	t.Helper()
	text, err := json.MarshalIndent(draw(), "", "  ")
	if file := os.Getenv("SCSTORE_PLAN"); file != "" {
		text, err = os.ReadFile(file)
	}
	if err == nil { // a new plan is decoded too, so that the test cannot use anything that the file lacks
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(&plan)
	}
	if err != nil {
		t.Fatalf("read the plan: %v", err)
	}
	r := Of(t)
	r.Save(planName, text)
	r.Save(repeatName, []byte(repeatCommand(t, r.Path(planName))))
	return plan
}

// repeatCommand returns a script that runs a test again. It passes its arguments, such as -count=100, to go test.
func repeatCommand(t testing.TB, plan string) string {
	var words []string
	for _, name := range []string{"SCSTORE_SEED", "SCSTORE_SEEDS", "SCSTORE_LIVES", "CGO_ENABLED"} {
		if value := os.Getenv(name); value != "" {
			words = append(words, name+"="+shell.Quote(value))
		}
	}
	if plan != "" {
		words = append(words, "SCSTORE_PLAN="+shell.Quote(plan))
	}
	words = append(words, "go", "test", ".", "-count=1", "-timeout=12h", fmt.Sprint("-short=", testing.Short()))
	if build, known := debug.ReadBuildInfo(); known {
		for _, s := range build.Settings {
			if s.Key == "-tags" || s.Key == "-race" || s.Key == "-trimpath" {
				words = append(words, s.Key+"="+shell.Quote(s.Value))
			}
		}
	}
	run := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	folder, _ := os.Getwd() // go test starts in the folder of the package
	return fmt.Sprintf("cd %s &&\n%s -run %s \"$@\"\n", shell.Quote(folder), strings.Join(words, " "), shell.Quote(run))
}
