package openstack_test

import (
	"encoding/base64"
	"net/http"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
)

// seedOf returns the bytes of the seed of a VM, in which each of its files is one run.
func (w *world) seedOf(name string) string {
	disks := must(w.VM(w.t.Context(), name)).Disks
	var all []byte
	seed := disks[slices.IndexFunc(disks, func(d api.VMDisk) bool { return d.Seed })]
	check(w.t, w.Export(w.t.Context(), api.KindVolume, seed.Volume, "", func(int64) error { return nil }, func(f api.Frame) error {
		all = append(all, f.Data...)
		return nil
	}))
	return string(all)
}

func TestServer_GetsPersonalityBesideUserData(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("ours")
	const ignition = `{"ignition": {"version": "3.4.0"}}`
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	has := func(parts ...string) {
		t.Helper()
		seed := w.seedOf("ours/a")
		for _, part := range parts {
			if !strings.Contains(seed, part) {
				t.Errorf("the seed lacks %s", part)
			}
		}
	}
	image := u.image("base")
	id := u.server("a", image, `, "user_data": %q, "personality": [{"path": "/etc/motd", "contents": %q}]`, encode(ignition), encode("first words"))
	has(ignition, "first words", `"files":[{"path":"/etc/motd","content_path":"/content/0000"}]`)

	u.act(id, `{"rebuild": {"imageRef": "`+image+`", "personality": [{"path": "/etc/issue", "contents": "`+encode("other words")+`"}]}}`)
	u.await(servers+"/"+id, "server.status", "ACTIVE")
	has(ignition, "other words", "/etc/issue")
	u.refused(http.StatusBadRequest, "POST "+servers+"/"+id+"/action", `{"rebuild": {"imageRef": %q, "personality": [{"contents": ""}]}}`, image)
}
