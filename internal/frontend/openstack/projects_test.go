package openstack_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/frontend/openstack"
)

var (
	routes   = openstack.New(openstack.Options{Logger: slog.Default()}).Routes()
	wildcard = regexp.MustCompile(`\{[a-z]+\}`)
	moments  = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+`)
)

// request returns a request for a route, with one id in all of its wildcards.
func request(r openstack.Route, id string) string {
	return wildcard.ReplaceAllString(strings.TrimSuffix(r.Pattern, "{$}"), id)
}

// furnish makes one object of each kind, and returns their ids.
func furnish(u user, name, cidr, address string) map[string]string {
	ids := map[string]string{"project": u.project, "user": u.get("/v3/users").at("users.0.id"), "image": u.image(name), "keypair": name}
	add := func(kind, path, body string, args ...any) {
		ids[kind] = u.make(path, kind, `"name": "`+name+`"`+body, args...)
	}
	ids["network"], ids["subnet"] = u.network(name, cidr)
	u.make("/compute/v2.1/os-keypairs", "keypair", `"name": %q`, name)
	add("server_group", "/compute/v2.1/os-server-groups", `, "policies": ["affinity"]`)
	add("subnetpool", neutron+"/subnetpools", `, "prefixes": [%q]`, cidr)
	add("security_group", neutron+"/security-groups", "")
	add("security_group_rule", neutron+"/security-group-rules", `, "security_group_id": %q, "direction": "ingress"`, ids["security_group"])
	add("port", neutron+"/ports", `, "network_id": %q`, ids["network"])
	add("router", neutron+"/routers", "")
	must(u.AddAddress(u.t.Context(), address, ""))
	ids["public"] = u.get(neutron + "/networks?router:external=true").at("networks.0.id")
	add("floatingip", neutron+"/floatingips", `, "floating_network_id": %q`, ids["public"])
	add("volume", volumes, `, "size": 1`)
	add("snapshot", "/volume/v3/snapshots", `, "volume_id": %q`, ids["volume"])
	ids["server"] = u.server(name, ids["image"], `, "networks": [{"uuid": %q}]`, ids["network"])
	return ids
}

// view returns the answers to all reads, for each of some ids, and with the parameters that widen a list.
func view(u user, ids ...string) map[string]string {
	all := map[string]string{}
	for _, r := range routes {
		for _, id := range ids {
			for _, query := range []string{"", "?all_tenants=1&all_projects=1&visibility=all"} {
				if key := request(r, id) + query; strings.HasPrefix(key, "GET ") && all[key] == "" && !strings.Contains(key, "usage") {
					all[key] = moments.ReplaceAllString(u.try(key, "").body, "") + "."
				}
			}
		}
	}
	return all
}

// references are requests whose body names an object of a kind, as THAT. Other capitals are the caller's own objects.
var references = [][3]string{
	{"image", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "THAT"}}`},
	{"network", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "IMAGE", "networks": [{"uuid": "THAT"}]}}`},
	{"port", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "IMAGE", "networks": [{"port": "THAT"}]}}`},
	{"keypair", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "IMAGE", "key_name": "THAT"}}`},
	{"security_group", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "IMAGE", "security_groups": [{"name": "THAT"}]}}`},
	{"server_group", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "imageRef": "IMAGE"}, "os:scheduler_hints": {"group": "THAT"}}`},
	{"volume", "POST " + servers, `{"server": {"name": "x", "flavorRef": "nano", "block_device_mapping_v2": [{"boot_index": 0, "source_type": "volume", "uuid": "THAT"}]}}`},
	{"image", "POST " + servers + "/SERVER/action", `{"rebuild": {"imageRef": "THAT"}}`},
	{"security_group", "POST " + servers + "/SERVER/action", `{"addSecurityGroup": {"name": "THAT"}}`},
	{"volume", "POST " + servers + "/SERVER/os-volume_attachments", `{"volumeAttachment": {"volumeId": "THAT"}}`},
	{"port", "POST " + servers + "/SERVER/os-interface", `{"interfaceAttachment": {"port_id": "THAT"}}`},
	{"image", "POST " + volumes, `{"volume": {"size": 1, "imageRef": "THAT"}}`},
	{"snapshot", "POST " + volumes, `{"volume": {"snapshot_id": "THAT"}}`},
	{"volume", "POST " + volumes, `{"volume": {"source_volid": "THAT"}}`},
	{"volume", "POST /volume/v3/snapshots", `{"snapshot": {"volume_id": "THAT"}}`},
	{"project", "POST " + neutron + "/networks", `{"network": {"project_id": "THAT"}}`},
	{"network", "POST " + neutron + "/subnets", `{"subnet": {"network_id": "THAT", "cidr": "10.9.0.0/24"}}`},
	{"network", "POST " + neutron + "/ports", `{"port": {"network_id": "THAT"}}`},
	{"security_group", "PUT " + neutron + "/ports/PORT", `{"port": {"security_groups": ["THAT"]}}`},
	{"security_group", "POST " + neutron + "/security-group-rules", `{"security_group_rule": {"security_group_id": "THAT", "direction": "ingress"}}`},
	{"security_group", "POST " + neutron + "/security-group-rules", `{"security_group_rule": {"security_group_id": "GROUP", "direction": "ingress", "remote_group_id": "THAT"}}`},
	{"subnet", "PUT " + neutron + "/routers/ROUTER/add_router_interface", `{"subnet_id": "THAT"}`},
	{"port", "POST " + neutron + "/floatingips", `{"floatingip": {"floating_network_id": "PUBLIC", "port_id": "THAT"}}`},
	{"project", "GET /compute/v2.1/limits?tenant_id=THAT", ""},
	{"project", "GET " + servers + "/detail?all_tenants=1&tenant_id=THAT", ""},
	{"server", "GET " + servers + "?marker=THAT", ""},
	{"user", "GET /compute/v2.1/os-keypairs?user_id=THAT", ""},
}

func TestProjects_SeeNothingOfEachOther(t *testing.T) {
	w := newWorld(t)
	we, they := w.member("ours"), w.member("theirs")
	own := furnish(we, "open", "10.1.0.0/24", "198.51.100.1")
	before := view(we, we.project, own["server"])
	theirs := furnish(they, "secret", "10.2.0.0/24", "198.51.100.2")
	delete(theirs, "public")
	must(w.AddAddress(t.Context(), "198.51.100.3", ""))
	for key, now := range view(we, we.project, own["server"]) {
		if now != before[key] {
			t.Errorf("%s has changed:\n%s\n%s", key, before[key], now)
		}
	}
	var ids []string
	for _, id := range theirs {
		ids = append(ids, id)
	}
	whole := view(they, ids...)

	// Their ids get the answers of ids that do not exist.
	same := func(id, request, body string) {
		t.Helper()
		ask := func(id string) string {
			fill := strings.NewReplacer("THAT", id, "IMAGE", own["image"], "SERVER", own["server"], "PORT", own["port"], "GROUP", own["security_group"], "ROUTER", own["router"], "PUBLIC", own["public"])
			a := we.try(fill.Replace(request), fill.Replace(body))
			return fmt.Sprint(a.status, strings.ReplaceAll(moments.ReplaceAllString(a.body, ""), id, ""))
		}
		if got, want := ask(id), ask(id[:len(id)-4]+"0000"); got != want {
			t.Errorf("%s %s: %s, and for an unknown id: %s", request, body, got, want)
		}
	}
	for _, r := range routes {
		for _, id := range ids {
			if wildcard.MatchString(r.Pattern) {
				same(id, request(r, "THAT"), `{"metadata": {}, "meta": {}, "tags": [], "os-stop": null}`)
			}
		}
	}
	for _, r := range references {
		same(theirs[r[0]], r[1], r[2])
	}
	for key, now := range view(they, ids...) {
		if now != whole[key] {
			t.Errorf("their %s has changed:\n%s\n%s", key, whole[key], now)
		}
	}
}

func TestTokens_AdmitNobodyElse(t *testing.T) {
	w := newWorld(t)
	u, other := w.member("ours"), w.member("theirs")
	must(w.AddUser(t.Context(), api.AddUser{Name: "reader", Password: password, Project: "ours", Role: scstore.RoleReader}))
	reader, revoked := w.login("reader", "ours"), w.login("ours", "ours")
	revoked.do("DELETE /v3/auth/tokens", "")
	expired := user{world: w, token: must(w.NewUserToken(t.Context(), api.NewUserToken{User: "ours", Valid: time.Second})).Text + ".token." + u.project}
	if !retry.Until(t.Context(), time.Minute, func() bool { return expired.try("GET "+servers, "").status != http.StatusOK }) {
		t.Fatal("the token does not expire")
	}
	forged := "scs_x" + u.token[5:]
	if forged == u.token { // the secret is random
		forged = "scs_y" + u.token[5:]
	}
	for _, r := range routes {
		want := func(who string, u user, status int) {
			if a := u.try(request(r, "x"), "{}"); a.status != status {
				t.Errorf("%s for %s: %d %s", r.Pattern, who, a.status, a.body)
			}
		}
		for who, token := range map[string]string{
			"none": "", "garbage": "\xc3\xa4..", "another secret": forged, "revoked": revoked.token, "expired": expired.token,
			"another project": strings.Replace(u.token, u.project, other.project, 1),
		} {
			if r.Access != openstack.Public {
				want(who, user{world: w, token: token}, http.StatusUnauthorized)
			}
		}
		if r.Access == openstack.Admin {
			want("a member", u, http.StatusForbidden)
		} else if r.Access == openstack.Member && !strings.HasPrefix(r.Pattern, "GET ") {
			want("a reader", reader, http.StatusForbidden)
		}
	}
	for _, wrong := range [][]any{{"ours", "wrong one", "ours"}, {"nobody", password, "ours"}, {"ours", password, "theirs"}, {"ours", password, "none"}} {
		if a := u.try("POST /v3/auth/tokens", loginBody, wrong...); a.status != http.StatusUnauthorized {
			t.Errorf("%v: %d", wrong, a.status)
		}
	}
}

// A network that an operator has given to a project stays as isolated as it was.
func TestProjects_CannotOpenWhatTheyWereGiven(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	must(w.CreateNetwork(t.Context(), api.CreateNetwork{Name: "closed", Subnet: "10.1.0.0/24"}))
	must(w.SetProject(t.Context(), api.SetProject{Name: "ours", Networks: []string{"closed"}}))
	n := u.get(neutron + "/networks?name=closed")
	router := u.make(neutron+"/routers", "router", "")
	for request, body := range map[string]string{
		"PUT " + neutron + "/routers/" + router + "/add_router_interface": `{"subnet_id": "` + n.at("networks.0.subnets.0") + `"}`,
		"DELETE " + neutron + "/networks/" + n.at("networks.0.id"):        "", "DELETE " + neutron + "/subnets/" + n.at("networks.0.subnets.0"): "",
	} {
		if a := u.try(request, body); a.status != http.StatusForbidden {
			t.Errorf("%s: %d %s", request, a.status, a.body)
		}
	}
}
