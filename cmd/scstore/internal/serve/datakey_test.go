package serve

import (
	"testing"

	"scstore/internal/storage/encryption"
)

func TestWithDataKey_KeepsTheOtherLinesOrRefuses(t *testing.T) {
	const line = "data-key-command: 'vault read: key # 1'\n"
	for text, want := range map[string]string{
		"# mine\nsite: ams": "# mine\nsite: ams\n" + line,
		"data-key-file: /old\n# data-key-file: /older\n":  "# data-key-file: /older\n" + line,
		"data-key-command: >\n  cat\n  /old\nsite: ams\n": "site: ams\n" + line,
		"advertise:\n  - a:1\ndata-key-file:\n":           "advertise:\n  - a:1\n" + line,
		"{site: ams}":                                     "",
		"  site: ams\n":                                   "",
		"site: ams\n...\n":                                "",
	} {
		got, err := withDataKey(text, encryption.Source{Command: "vault read: key # 1"})
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}
