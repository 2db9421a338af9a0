package vms

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"scstore"
	"scstore/cmd/scstore/internal/cli"
)

func TestVMCreate_NamesThePublicKeyBesideAPrivateOne(t *testing.T) {
	key := filepath.Join(t.TempDir(), "id key")
	if err := os.WriteFile(key, []byte("-----BEGIN OPENSSH PRIVATE KEY-----\nsecret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"ssh-keygen -y", "--ssh-key '" + key + ".pub'"} {
		o := createVM{memory: "1G", sshKey: key}
		err := o.complete(&cli.Env{})
		if hint, ok := errors.AsType[*scstore.HintError](err); !ok || !errors.Is(err, scstore.ErrInvalid) ||
			!strings.Contains(hint.Hint, want) {
			t.Errorf("%v, want the hint %q", err, want)
		}
		if o.req.SSHKeys != nil {
			t.Errorf("it would be sent: %q", o.req.SSHKeys)
		}
		if err := os.WriteFile(key+".pub", nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
