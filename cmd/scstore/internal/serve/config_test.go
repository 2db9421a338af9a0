package serve

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
	"pgregory.net/rapid"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
)

func TestConfig_TakesWhatPeopleWrite(t *testing.T) {
	packaged, err := os.ReadFile("../../../../scripts/package/scstore.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"":                                "map[]",
		"---\n# nothing\n":                "map[]",
		"site: no\r\nspot: Yes\r\n":       "map[site:[no] spot:[true]]",
		"socket-mode: 0660\nname: 1e3":    "map[name:[1e3] socket-mode:[0660]]",
		"advertise: [a:1, b:2]\nlisten:":  "map[advertise:[a:1 b:2] listen:[]]",
		`{"advertise": "a:1", "json": 1}`: "map[advertise:[a:1] json:[1]]",
		firstConfig:                       "map[api:[https://:7443]]",
		string(packaged):                  "map[api:[https://:7443] dir:[/var/lib/scstore] socket-group:[scstore] socket-mode:[0660]]",
	} {
		if got, err := parseConfig(text); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestConfig_SaysWhatIsWrong(t *testing.T) {
	for text, want := range map[string]string{
		"site: a\nsocket_mode: 1": "line 2: unknown key \"socket_mode\": invalid; did you mean socket-mode?",
		"--site: a":               "did you mean site?",
		"config: other.yaml":      "unknown key",
		"site: a\nsite: b":        "line 2: the key site appears twice",
		"site: [a, b]":            "site takes a plain value",
		"site: &x a\nname: *x":    "name takes a plain value",
		"scrub-every: 30":         "write a number and its unit",
		"spot: perhaps":           `spot "perhaps"`,
		"join: @token":            "put quotes around",
		"site=ams":                "the file has no keys",
		"site: a\n---\nname: b":   "several documents",
	} {
		_, err := parseConfig(text)
		said := fmt.Sprint(err)
		if hinted, ok := errors.AsType[*scstore.HintError](err); ok {
			said += "; " + hinted.Hint
		}
		if !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(said, want) {
			t.Errorf("%q: %s", text, said)
		}
	}
}

func TestConfig_HasEveryFlagOfServe(t *testing.T) {
	keys, _ := configFlags()
	NewServe(new(cli.Env)).Flags().VisitAll(func(f *pflag.Flag) {
		if keys.Lookup(f.Name) == nil && f.Name != "config" && f.Name != "check" {
			t.Errorf("--%s is no key", f.Name)
		}
	})
}

func TestConfig_KeepsAnyText(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := settings{"advertise": rapid.SliceOfN(rapid.StringMatching(`[ -~äß]*`), 1, 4).Draw(t, "texts")}
		text, err := yaml.Marshal(want)
		if got, parseErr := parseConfig(string(text)); err != nil || parseErr != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %q, %v, %v", text, got, err, parseErr)
		}
	})
}

func FuzzConfig(f *testing.F) {
	f.Add("site: a\napi: [unix:/a, 'https://:1']\nspot: on\n")
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := parseConfig(text); err != nil && !errors.Is(err, scstore.ErrInvalid) {
			t.Errorf("%q: %v", text, err)
		}
	})
}
