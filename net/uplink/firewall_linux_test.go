package uplink

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore/internal/testkit"
)

func TestAdmit_SaysWhyIptablesLegacyCannotBeRead(t *testing.T) {
	for _, c := range []struct {
		tables, program string
		unread, remedy  string
		passing         bool
	}{
		{"nat", "exit 3", "", "", false},
		{"filter", "echo -P FORWARD ACCEPT", "", "", false},
		{"filter", "echo 'cannot initialize table: Permission denied (you must be root)' >&2; exit 3", "Permission denied", "CAP_NET_RAW", false},
		{"filter", "echo 'Another app is holding the xtables lock' >&2; exit 4", "lock", "iptables-legacy -S", true},
		{"filter", "", "not found", "install iptables", true},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		err := os.WriteFile(filepath.Join(dir, "tables"), []byte(c.tables), 0o600)
		if c.program != "" {
			err = errors.Join(err, testkit.WriteProgram(filepath.Join(dir, "iptables-legacy"), []byte("#!/bin/sh\n"+c.program)))
		}
		if err != nil {
			t.Fatal(err)
		}
		found := map[string]Obstacle{}
		admitLegacy(filepath.Join(dir, "tables"), []Link{{Device: "scs1"}}, found)
		if o, has := found["scs1"]; has != (c.unread != "") || !strings.Contains(o.Unread, c.unread) || !strings.Contains(o.Remedy, c.remedy) || o.Passing != c.passing {
			t.Errorf("%+v: got %+v", c, o)
		}
	}
}
