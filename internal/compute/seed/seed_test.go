package seed

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
)

// TestNew_AreOfUseToTheGuest: programs that call the API get the checks of the command
// line.
func TestNew_AreOfUseToTheGuest(t *testing.T) {
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ4UUz+qQr2BL/PQH1pi7nOAnmpfOKZ9zkMxUvGT9qTo me"
	for want, req := range map[string]api.CreateVM{
		"#cloud-config\n" + `{"ssh_authorized_keys":["` + key + `"]}`: {SSHKeys: []string{"\ufeff" + key + "\r\n"}},
		"#!/bin/sh\nexit 0\n": {UserData: []byte("\ufeff#!/bin/sh\r\nexit 0\r\n")},
	} {
		if files, err := New(&req, meta.VMID{}); err != nil || string(files[userData]) != want {
			t.Errorf("%q, %v; want %q", files[userData], err, want)
		}
	}
	for _, req := range []api.CreateVM{
		{SSHKeys: []string{key, "-----BEGIN OPENSSH PRIVATE KEY-----\nsecret"}}, {SSHKeys: []string{"secret"}}, {UserData: []byte("secret: 1\n")},
	} {
		if _, err := New(&req, meta.VMID{}); !errors.Is(err, scstore.ErrInvalid) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: %v, want ErrInvalid without the text", req, err)
		}
	}
}

func TestRevise_MakesANewInstanceOnlyForAChange(t *testing.T) {
	const key, mac = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ4UUz+qQr2BL/PQH1pi7nOAnmpfOKZ9zkMxUvGT9qTo me", "02:00:00:01:00:02"
	ids := map[string]bool{}
	for i, change := range []struct{ keys, macs []string }{{nil, []string{mac}}, {nil, nil}, {[]string{"other"}, []string{mac}}, {nil, []string{mac, "new"}}} {
		c, err := New(&api.CreateVM{Name: "prod/web1", UserData: []byte("#!/bin/sh\n"), SSHKeys: []string{key}}, meta.VMID{1})
		if err != nil {
			t.Fatal(err)
		}
		c.SetCards([]string{mac})
		changed, err := c.Revise(change.keys, change.macs)
		who, _ := c.instance()
		if err != nil || changed != (i > 0) || ids[who.ID] || who.Name != "web1" || !slices.Equal(who.Keys, append([]string{key}, change.keys...)) || string(c[userData]) != "#!/bin/sh\n" {
			t.Errorf("%+v: changed %v, %v: %s", change, changed, err, c)
		}
		ids[who.ID] = true
	}
}
