package openstack_test

import (
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
)

const credentialLogin = `{"auth": {"identity": {"methods": ["application_credential"], "application_credential": {"id": %q, "secret": %q}}}}`

func TestCredentials_HaveOneProjectAndTheirRoles(t *testing.T) {
	w := newWorld(t)
	other := w.member("theirs")
	w.member("ours")
	must(w.AddUser(t.Context(), api.AddUser{Name: "ada+k8s@example.org", Password: password, Role: scstore.RoleAdmin}))
	u := w.login("ada+k8s@example.org", "ours")
	path := "/v3/users/" + u.get("/v3/auth/tokens").at("token.user.id") + "/application_credentials"
	login := func(made answer) user {
		a := user{world: w}.do("POST /v3/auth/tokens", credentialLogin, made.at("application_credential.id"), made.at("application_credential.secret"))
		return user{world: w, token: a.header.Get("X-Subject-Token"), project: a.at("token.project.id")}
	}
	made := u.do("POST "+path, `{"application_credential": {"name": "ci"}}`)
	program, reader := login(made), login(u.do("POST "+path, `{"application_credential": {"name": "ro", "secret": "chosen by a user", "roles": [{"name": "reader"}]}}`))
	program.network("blue", "10.1.0.0/24")
	reader.refused(http.StatusForbidden, "POST "+volumes, `{"volume": {"size": 1}}`)
	program.refused(http.StatusForbidden, "POST /compute/v2.1/flavors", `{"flavor": {"name": "x", "vcpus": 1, "ram": 64}}`)
	program.refused(http.StatusForbidden, "POST "+path, `{"application_credential": {"name": "more"}}`)
	other.refused(http.StatusForbidden, "GET "+path, "")
	u.refused(http.StatusConflict, "POST "+path, `{"application_credential": {"name": "ci"}}`)
	u.refused(http.StatusUnauthorized, "POST /v3/auth/tokens", credentialLogin, made.at("application_credential.id"), "another secret")
	secret, _, _ := strings.Cut(program.token, ".")
	user{world: w, token: secret + ".token." + other.project}.refused(http.StatusUnauthorized, "GET "+servers, "")
	if list := u.get(path); list.at("application_credentials.#") != "2" || strings.Contains(list.body, made.at("application_credential.secret")) {
		t.Error(list.body)
	}

	w.stop()
	w.start()
	program.get(servers)
	u.do("DELETE "+path+"/"+made.at("application_credential.id"), "")
	program.refused(http.StatusUnauthorized, "GET "+servers, "")
}

func TestVersions_AreListedWhateverIsAskedFor(t *testing.T) {
	u := newWorld(t).member("ours")
	u.versions = "volume 3.70, compute 2.96"
	if a := u.get("/volume/"); a.at("versions.0.version") != "3.60" || u.get("/compute/v2.1").at("version.version") != "2.67" {
		t.Error(a.body)
	}
	u.refused(http.StatusNotAcceptable, "GET "+volumes, "")
}

func TestServer_BootsATypedVolumeOfAStagedImage(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	u.versions = "compute 2.67"
	w.admin.make("/volume/v3/types", "volume_type", `"name": "fast"`)
	id := u.do("POST "+images, `{"disk_format": "raw", "hw_qemu_guest_agent": "no", "os_shutdown_timeout": "0"}`).at("id")
	u.refused(http.StatusConflict, "POST "+images+"/"+id+"/import", `{"method": {"name": "glance-direct"}}`)
	u.do("PUT "+images+"/"+id+"/stage", halting)
	u.refused(http.StatusBadRequest, "POST "+volumes, `{"volume": {"size": 1, "imageRef": %q}}`, id)
	u.refused(http.StatusBadRequest, "POST "+images+"/"+id+"/import", `{"method": {"name": "web-download", "uri": "http://192.0.2.1/"}}`)
	u.do("POST "+images+"/"+id+"/import", `{"method": {"name": "glance-direct"}}`)

	u.make("/compute/v2.1/os-keypairs", "keypair", `"name": "winrm", "type": "x509"`)
	group := u.make("/compute/v2.1/os-server-groups", "server_group", `"name": "g", "policy": "anti-affinity", "rules": {"max_server_per_host": 1}`)
	server := u.server("a", "", `, "key_name": "winrm", "user_data": %q, "block_device_mapping_v2": [{"boot_index": 0, "source_type": "image", "destination_type": "volume",
		"uuid": %q, "volume_size": 1, "volume_type": "fast", "disk_bus": "scsi"}]`, base64.StdEncoding.EncodeToString([]byte(`{"ignition": {"version": "3.4.0"}}`)), id)
	vm := must(w.VM(t.Context(), "ours/a"))
	if vm.DiskBus != "scsi" || vm.ID != strings.ReplaceAll(server, "-", "") || u.get(volumes+"/detail").at("volumes.0.volume_type") != "fast" {
		t.Errorf("%+v", vm)
	}
	if a := u.get("/compute/v2.1/os-server-groups/" + group); a.at("server_group.policy") != "anti-affinity" {
		t.Error(a.body)
	}
}

//test:slow
func TestServer_StaysPausedOverARestartAndAMove(t *testing.T) {
	w := newWorld(t)
	w.join("ams", "b")
	u := w.member("ours")
	id := u.server("a", u.image("base"), "")
	step := func(action, status string, state api.VMState) {
		t.Helper()
		u.act(id, action)
		u.await(servers+"/"+id, "server.OS-EXT-STS:task_state", "")
		u.await(servers+"/"+id, "server.status", status)
		if vm := must(w.VM(t.Context(), "ours/a")); vm.State != state {
			t.Fatalf("after %s it is %s", action, vm.State)
		}
	}
	step(`{"pause": null}`, "PAUSED", api.VMPaused)
	u.refused(http.StatusConflict, "POST "+servers+"/"+id+"/action", `{"resume": null}`)
	for range 2 {
		from := must(w.VM(t.Context(), "ours/a")).Host
		step(`{"os-migrateLive": {"host": null, "block_migration": "auto"}}`, "PAUSED", api.VMPaused)
		if must(w.VM(t.Context(), "ours/a")).Host == from {
			t.Fatal(u.get(servers + "/" + id + "/os-instance-actions").body)
		}
	}
	step(`{"unpause": null}`, "ACTIVE", api.VMRunning)
	step(`{"suspend": null}`, "SUSPENDED", api.VMPaused)
	w.stop()
	w.start()
	u.await(servers+"/"+id, "server.status", "SUSPENDED")
	step(`{"resume": null}`, "ACTIVE", api.VMRunning)
	step(`{"shelve": null}`, "SHELVED_OFFLOADED", api.VMStopped)
	u.refused(http.StatusConflict, "POST "+servers+"/"+id+"/action", `{"os-start": null}`)
	step(`{"unshelve": null}`, "ACTIVE", api.VMRunning)
	step(`{"os-stop": null}`, "SHUTOFF", api.VMStopped)
}

func TestNativeAPI_RespectsProtectionsAndSeesEvents(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	image := u.image("kept")
	u.do("PATCH "+images+"/"+image, `[{"op": "replace", "path": "/protected", "value": true}]`)
	id := u.server("a", u.image("base"), "")
	u.act(id, `{"lock": null}`)
	_, locked := w.RemoveVM(t.Context(), "ours/a", api.RemoveOptions{Force: true})
	_, protected := w.Remove(t.Context(), api.KindImage, "ours/kept", api.RemoveOptions{Force: true})
	if !errors.Is(locked, scstore.ErrDenied) || !errors.Is(protected, scstore.ErrDenied) {
		t.Errorf("%v; %v", locked, protected)
	}
	w.admin.do("DELETE "+servers+"/"+id, "")
	u.await(servers, "servers.#", "0")

	u.do("DELETE "+neutron+"/routers/"+u.make(neutron+"/routers", "router", `"name": "out"`), "")
	var texts []string
	found := errors.New("found")
	if err := w.Events(t.Context(), api.EventFilter{Kind: api.EventCloud, Follow: true}, func(e api.Event) error {
		if texts = append(texts, e.By+": "+e.Text); strings.HasSuffix(e.Text, "out was removed") {
			return found
		}
		return nil
	}); !errors.Is(err, found) {
		t.Fatal(err)
	}
	for _, want := range []string{"ours: router ours/out was created", "ours: image ours/kept was changed", "ours: instance ours/a was changed"} {
		if !slices.Contains(texts, want) {
			t.Errorf("%q is not among %q", want, texts)
		}
	}
}
