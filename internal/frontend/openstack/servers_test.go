package openstack_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack"
)

func (u user) act(server, body string, args ...any) {
	u.t.Helper()
	u.do("POST "+servers+"/"+server+"/action", body, args...)
}

// names returns all that the cluster has.
func (w *world) names() (list []string) {
	for _, kind := range []api.Kind{api.KindVolume, api.KindImage} {
		for _, v := range must(w.List(w.t.Context(), kind)) {
			list = append(list, v.Name)
		}
	}
	for _, n := range must(w.Networks(w.t.Context())) {
		list = append(list, n.Subnet)
	}
	return list
}

func TestServer_Life(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	image := u.image("base")
	network, _ := u.network("blue", "10.1.0.0/24")
	data := "#cloud-config\n" + strings.Repeat("#", openstack.MaxUserData-14)
	id := u.server("Web <b>1", image, `, "user_data": %q`, base64.StdEncoding.EncodeToString([]byte(data)))
	path, second := servers+"/"+id, u.server("Web <b>1", image, "")
	if vm := must(w.VM(t.Context(), "ours/web-b-1")); vm.State != api.VMRunning || vm.Nets[0].Address != u.get(path).at("server.addresses.blue.0.addr") {
		t.Errorf("%+v", vm)
	}
	volume := u.make(volumes, "volume", `"size": 1`)
	u.make(path+"/os-volume_attachments", "volumeAttachment", `"volumeId": %q`, volume)
	u.do("DELETE "+images+"/"+image, "") // its clones need it still

	w.stop()
	w.start()
	w.admin.do("POST /compute/v2.1/flavors", `{"flavor": {"id": "more", "name": "more", "vcpus": 2, "ram": 96, "disk": 2}}`)
	u.act(id, `{"resize": {"flavorRef": "more"}}`)
	u.await(path, "server.status", "VERIFY_RESIZE")
	u.act(id, `{"confirmResize": null}`)
	later := u.do("POST "+path+"/action", `{"createImage": {"name": "later"}}`).at("image_id")
	u.await(images+"/"+later, "status", "active")
	u.act(id, `{"rebuild": {"imageRef": %q}}`, later)
	u.await(path, "server.status", "ACTIVE")
	if vm := must(w.VM(t.Context(), w.admin.get(path).at("server.OS-EXT-SRV-ATTR:instance_name"))); vm.CPUs != 2 || vm.Disks[0].SizeBytes != 2<<30 || len(vm.Disks) != 3 || vm.Nets[0].Address != "10.1.0.2" {
		t.Errorf("%+v", vm)
	}

	for _, server := range []string{id, second} {
		u.do("DELETE "+servers+"/"+server, "")
	}
	u.await(servers, "servers.#", "0")
	for _, path := range []string{volumes + "/" + volume, images + "/" + later, neutron + "/networks/" + network} {
		u.do("DELETE "+path, "")
	}
	if left := w.names(); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

// A clone stays in the group of its base, and the log has several groups.
func TestServer_TakesAnyClone(t *testing.T) {
	u := newWorld(t).member("ours")
	var clones []string
	for range 3 {
		snapshot := u.make("/volume/v3/snapshots", "snapshot", `"volume_id": %q`, u.make(volumes, "volume", `"size": 1`))
		clones = append(clones, u.make(volumes, "volume", `"snapshot_id": %q`, snapshot), u.make(volumes, "volume", `"size": 1, "imageRef": %q`, u.image("other")))
	}
	id := u.server("a", u.image("base"), "")
	for _, clone := range clones {
		u.make(servers+"/"+id+"/os-volume_attachments", "volumeAttachment", `"volumeId": %q`, clone)
	}
}

func TestServer_OfAnotherAPI(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	image := u.image("base")
	u.network("blue", "10.1.0.0/24")
	must(w.CreateVM(t.Context(), api.CreateVM{Name: "ours/plain", CPUs: 1, MemoryBytes: 80 << 20, Image: "ours/base", Networks: []string{must(w.Networks(t.Context()))[0].Name}}))
	list := u.get(servers + "/detail")
	for at, want := range map[string]string{"name": "plain", "status": "SHUTOFF", "flavor.ram": "80", "image.id": image, "addresses.blue.0.addr": "10.1.0.2"} {
		if got := list.at("servers.0." + at); got != want {
			t.Errorf("%s is %q", at, got)
		}
	}
	id := list.at("servers.0.id")
	u.do("PUT "+servers+"/"+id, `{"server": {"name": "shown"}}`)
	must(w.StartVM(t.Context(), "ours/plain"))
	if a := u.get(servers + "/" + id); a.at("server.name") != "shown" || a.at("server.status") != "ACTIVE" {
		t.Error(a.body)
	}
	must(w.RemoveVM(t.Context(), "ours/plain", api.RemoveOptions{Force: true}))
	if a := u.try("GET "+servers+"/"+id, ""); a.status != http.StatusNotFound {
		t.Error(a.body)
	}
}

func TestSecurityGroups_BecomeRules(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	image := u.image("base")
	u.network("blue", "10.1.0.0/24")
	group := u.make(neutron+"/security-groups", "security_group", `"name": "web"`)
	rule := func(body string, args ...any) string {
		return u.make(neutron+"/security-group-rules", "security_group_rule", `"security_group_id": "`+group+`", `+body, args...)
	}
	want := func(rules ...string) {
		t.Helper()
		var got []string
		for _, r := range must(w.Networks(t.Context()))[0].Rules {
			got = append(got, strings.Join(strings.Fields(fmt.Sprint(r.Port, " ", strings.Replace(r.Group, "openstack-"+group, "web", 1), " ", r.Direction, " ", r.Traffic, " ", r.Peer, map[bool]string{true: " opens"}[r.Opens])), " "))
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(rules))) {
			t.Errorf("got %q", got)
		}
	}
	id := u.server("a", image, `, "security_groups": [{"name": "web"}]`)
	closed := []string{"a openstack-deny", "openstack-deny in all 0.0.0.0/0", "openstack-deny out all 0.0.0.0/0"}
	out := append([]string{"a web", "web out all 0.0.0.0/1", "web out all 128.0.0.0/1"}, closed...)
	want(out...)
	added := []string{
		rule(`"direction": "ingress", "protocol": "tcp", "port_range_min": 22, "port_range_max": 22, "remote_ip_prefix": "192.0.2.7/24"`),
		rule(`"direction": "ingress", "protocol": 17, "remote_group_id": %q`, group), rule(`"direction": "egress", "remote_ip_prefix": "10.0.0.0/8"`),
		rule(`"direction": "egress", "remote_ip_prefix": "169.254.169.254"`),
	}
	want(append([]string{"web in tcp/22 192.0.2.0/24", "web in udp 10.1.0.2/32", "web out all 10.1.0.0/24"}, out...)...)
	for _, id := range added {
		u.do("DELETE "+neutron+"/security-group-rules/"+id, "")
	}
	want(out...)
	u.act(id, `{"removeSecurityGroup": {"name": "web"}}`)
	want(closed...)
	u.do("PUT "+neutron+"/ports/"+u.get(neutron+"/ports").at("ports.0.id"), `{"port": {"port_security_enabled": false}}`)
	want("a openstack-open", "openstack-open in all 0.0.0.0/0", "openstack-open source 0.0.0.0/0")
}

func TestRequests_AreRefusedWithASentence(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	network, _ := u.network("blue", "10.1.0.0/24")
	empty, group := u.make(neutron+"/networks", "network", ""), u.get(neutron+"/security-groups").at("security_groups.0.id")
	still, withoutDHCP := u.network("still", "10.3.0.0/24")
	u.do("PUT "+neutron+"/subnets/"+withoutDHCP, `{"subnet": {"enable_dhcp": false}}`)
	server := `{"server": {"name": "x", "flavorRef": "nano", "networks": "none", "imageRef": "` + u.image("base") + `", %s}}`
	rule, subnet := `{"security_group_rule": {"security_group_id": "`+group+`", "direction": "ingress", %s}}`, `{"subnet": {"network_id": "`+empty+`", %s}}`
	must(w.SetProject(t.Context(), api.SetProject{Name: "ours", Quota: api.Amount{Machines: 1}}))
	before := w.names()
	for _, c := range []struct {
		path, form, part string
		status           int
		says             string
	}{
		{servers, server, `"trusted_image_certificates": ["x"]`, 400, "will not ignore"},
		{servers, server, `"networks": [{"uuid": "` + still + `"}]`, 409, "enable_dhcp"},
		{servers, server, `"name": "\u0007"`, 400, "control character"},
		{servers, server, "\"name\": \"\xff\"", 400, "UTF-8"},
		{servers, server, `"user_data": "` + strings.Repeat("I", 4*openstack.MaxUserData/3+7) + `"`, 400, "at most 65536"},
		{servers, server, `"description": "` + strings.Repeat("x", openstack.MaxBodyBytes) + `"`, 413, "at most"},
		{servers, server, `"availability_zone": "mars"`, 400, "zones are ams"},
		{servers, server, `"availability_zone": "ams:a"`, 403, "choose a host"},
		{servers, server, `"max_count": 2`, 403, "Quota exceeded"},
		{neutron + "/security-group-rules", rule, `"protocol": "icmp", "port_range_max": 8`, 400, "ICMP type"},
		{neutron + "/security-group-rules", rule, `"protocol": "gre", "port_range_min": 8`, 400, "tcp or udp"},
		{neutron + "/security-group-rules", rule, `"protocol": 256`, 400, "not supported"},
		{neutron + "/security-group-rules", rule, `"remote_ip_prefix": "::/0"`, 400, "Conflicting value ethertype"},
		{neutron + "/security-group-rules", rule, `"remote_address_group_id": "x"`, 400, "will not ignore"},
		{neutron + "/subnets", subnet, `"cidr": "127.1.0.0/16"`, 400, "reserved"},
		{neutron + "/subnets", subnet, `"cidr": "10.2.0.0/24", "gateway_ip": "10.3.0.1"`, 400, "gateway"},
		{neutron + "/subnets", subnet, `"cidr": "10.2.0.0/24", "host_routes": [{}]`, 400, "nexthop"},
		{neutron + "/subnets", subnet, `"cidr": "10.2.0.0/24", "dns_nameservers": ["127.0.0.1"]`, 400, "name server"},
		{neutron + "/ports", `{"ports": [{"network_id": "` + network + `"}, {%s}]}`, `"network_id": "` + network + `", "allowed_address_pairs": [{}]`, 400, "not a valid address"},
		{images, `{%s}`, `"visibility": "public"`, 403, "admin"},
		{images, `{%s}`, `"hw_watchdog_action": "reset"`, 400, "will not ignore"},
		{volumes, `{"volume": {%s}}`, `"size": 1, "multiattach": true`, 400, "will not ignore"},
	} {
		if a := u.try("POST "+c.path, c.form, c.part); a.status != c.status || !strings.Contains(a.body, c.says) {
			t.Errorf("%.80s: %d %s", c.part, a.status, a.body)
		}
	}
	if now := w.names(); !slices.Equal(now, before) || u.get(neutron+"/ports").at("ports.#") != "0" || u.get(servers).at("servers.#") != "0" {
		t.Errorf("something was made: %v", now)
	}
}

func TestNames_StayText(t *testing.T) {
	u := newWorld(t).member("ours")
	for _, name := range []string{`<script>alert("x")</script>`, "../../etc", "a@b", "\u202eevil\u200d", "é\u0301", "😀", strings.Repeat("ß", 255), "%s%n", "-", "same", "same"} {
		text := string(must(json.Marshal(name)))
		id := u.make(volumes, "volume", `"size": 1, "name": %s, "metadata": {%s: %s}`, text, text, text)
		if a := u.get(volumes + "/" + id); a.at("volume.name") != name || strings.Contains(a.body, "<") || a.header.Get("Content-Type") != "application/json" {
			t.Errorf("%q: %s", name, a.body)
		}
	}
	for _, name := range u.names() {
		if strings.Count(name, "/") != 1 || !strings.HasPrefix(name, "ours/") {
			t.Errorf("a volume is at %q", name)
		}
	}
}

func TestUpload_ChecksTheFile(t *testing.T) {
	u := newWorld(t).member("ours")
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "raw"), []byte(halting), 0o600))
	qcow2 := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "qemu-img", append(args, "out")...)
		cmd.Dir = dir
		check(t, cmd.Run())
		return string(must(os.ReadFile(filepath.Join(dir, "out"))))
	}
	whole := qcow2("convert", "-O", "qcow2", "raw")
	for _, c := range []struct{ format, file, says string }{
		{"raw", whole, "disk_format is raw"}, {"qcow2", halting, "the file is not"}, {"raw", "", "empty"}, {"qcow2", whole[:len(whole)-1<<16], "invalid"},
		{"qcow2", qcow2("create", "-f", "qcow2", "-F", "raw", "-b", filepath.Join(dir, "raw")), "refers to another"}, {"qcow2", whole, ""},
	} {
		path := images + "/" + u.do("POST "+images, `{"disk_format": %q}`, c.format).at("id")
		if a := u.try("PUT "+path+"/file", c.file); (a.status == http.StatusBadRequest) != (c.says != "") || !strings.Contains(a.body, c.says) {
			t.Errorf("%s: %d %s", c.says, a.status, a.body)
		}
		u.await(path, "status", map[bool]string{true: "active", false: "queued"}[c.says == ""])
	}
	volume := u.make(volumes, "volume", `"size": 1, "imageRef": %q`, u.get(images+"?status=active").at("images.0.id"))
	copied := images + "/" + u.do("POST "+volumes+"/"+volume+"/action", `{"os-volume_upload_image": {"image_name": "copy"}}`).at("os-volume_upload_image.image_id")
	u.await(copied, "status", "active")
	r := must(http.NewRequestWithContext(t.Context(), http.MethodGet, u.url+copied+"/file", nil))
	r.Header.Set("X-Auth-Token", u.token)
	got, start := must(transport.RoundTrip(r)), make([]byte, len(halting))
	defer got.Body.Close()
	if must(io.ReadFull(got.Body, start)); string(start) != halting || got.ContentLength != 1<<30 {
		t.Errorf("the copy has %d bytes, and begins with %q", got.ContentLength, start)
	}
}
