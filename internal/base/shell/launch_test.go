package shell

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLaunch_FollowsTheInstallationAndTheCommandLine(t *testing.T) {
	prefix := t.TempDir()
	units := filepath.Join(prefix, "lib/systemd/system")
	if err := errors.Join(os.MkdirAll(units, 0o700), os.WriteFile(filepath.Join(units, "scstore.service"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]Launch{
		"host token":                      AsService,
		"setup --join @token":             AsService,
		"serve --config " + SettingsFile:  AsService,
		"serve --config=" + SettingsFile:  AsService,
		"serve --dir /srv/other":          ByHand,
		"-q serve --config /srv/own.yaml": ByHand,
	} {
		if got := launchOf(filepath.Join(prefix, "bin/scstore"), strings.Fields(line)); got != want {
			t.Errorf("%s: %v, want %v", line, got, want)
		}
		if got := launchOf(filepath.Join(prefix, "src/bin/scstore"), strings.Fields(line)); got != ByHand {
			t.Errorf("%s without a unit: %v, want %v", line, got, ByHand)
		}
	}
}

func TestLaunch_AdviceNamesTheUsersTools(t *testing.T) {
	for l, want := range map[Launch][4]string{
		ByHand: {"scstore serve --join TOKEN --dir DIR", "scstore serve --dir '/my disks'", "restart scstore serve with --listen :7400", "--api or --nbd"},
		AsService: {
			"scstore setup --join TOKEN", "systemctl start scstore",
			`set "listen: :7400" in /etc/scstore/scstore.yaml, then run systemctl restart scstore`, "api or nbd in /etc/scstore/scstore.yaml",
		},
	} {
		if got := [...]string{l.Join(), l.Start("/my disks"), l.RestartWith("listen", ":7400"), l.Settings("--api or --nbd")}; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
