package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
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
		if got, err := joinToken(&environ{}, flag); err != nil || got != token {
			t.Errorf("--join %q: %q, %v; want %q", flag, got, err, token)
		}
	}
	for flag, want := range map[string]error{"@" + file + "x": scstore.ErrNotFound, "@" + writeFile(t, "blank", " \r\n"): scstore.ErrInvalid} {
		if got, err := joinToken(&environ{}, flag); !errors.Is(err, want) {
			t.Errorf("--join %q: %q, %v; want %v", flag, got, err, want)
		}
	}
}

func TestVMCreate_NamesThePublicKeyBesideAPrivateOne(t *testing.T) {
	key := writeFile(t, "id key", "-----BEGIN OPENSSH PRIVATE KEY-----\nsecret\n")
	for _, want := range []string{"ssh-keygen -y", "--ssh-key '" + key + ".pub'"} {
		o := createVM{memory: "1G", sshKey: key}
		err := o.complete(&environ{})
		if hint, ok := errors.AsType[*scstore.HintError](err); !ok || !errors.Is(err, scstore.ErrInvalid) || !strings.Contains(hint.Hint, want) {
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

func TestDuration_SpellingsOfPeople(t *testing.T) {
	for text, want := range map[string]time.Duration{"90s": 90 * time.Second, "1h30m": 90 * time.Minute, "5 m": 5 * time.Minute, "2d": 48 * time.Hour, "30": 0, "d": 0, "2 days": 48 * time.Hour, "": 0} {
		var d duration
		if err := d.Set(text); time.Duration(d) != want || (err == nil) != (want != 0) {
			t.Errorf("%q: %v, %v; want %v", text, time.Duration(d), err, want)
		}
	}
}
