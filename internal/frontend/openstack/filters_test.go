package openstack_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"
)

// finds checks how many objects a query lists, or else its status.
func (u user) finds(query, want string) {
	u.t.Helper()
	a := u.try("GET "+strings.ReplaceAll(query, " ", "%20"), "")
	got := fmt.Sprint(a.status)
	if a.status == http.StatusOK {
		got = fmt.Sprint(a.listed())
	}
	if got != want {
		u.t.Errorf("%s: %s, want %s: %.200s", query, got, want, a.body)
	}
}

// listed returns the length of the list that an answer is; 0 if it is none.
func (a answer) listed() (n int) {
	var members map[string]json.RawMessage
	_ = json.Unmarshal([]byte(a.body), &members)
	for name, text := range members {
		var list []json.RawMessage
		if !strings.HasSuffix(name, "links") && json.Unmarshal(text, &list) == nil {
			n += len(list)
		}
	}
	return n
}

func TestFilters_MatchAsInOpenStackOrAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("shop")
	ids := furnish(u, "web", "10.20.0.0/24", "198.51.100.7")
	u.make(volumes, "volume", `"name": "Root", "size": 1, "imageRef": %q, "metadata": {"owner": "o'neil", "n": "1"}`, ids["image"])
	u.do("POST "+images, `{"name": "queued", "tags": ["old"], "min_ram": 512}`)
	u.make(neutron+"/security-group-rules", "security_group_rule", `"security_group_id": %q, "direction": "ingress", "protocol": "tcp", "remote_ip_prefix": "10.0.0.1"`, ids["security_group"])
	const nova, refused = "/compute/v2.1", "400"
	server, rules, port := servers+"/"+ids["server"], neutron+"/security-group-rules", u.get(neutron+"/ports/"+ids["port"])
	u.make(server+"/os-volume_attachments", "volumeAttachment", `"volumeId": %q`, ids["volume"])

	for query, want := range map[string]string{
		servers + "?status=active": "1", servers + "?status=up": refused, servers + "?status=DELETED": refused, servers + "?deleted=True": refused, servers + "?deleted=False": "1",
		servers + "?vm_state=ACTIVE": "1", servers + "?availability_zone=^am": "1", servers + "?created_at=" + u.get(server).at("server.created"): "1",
		servers + "?created_at=today": refused, servers + "?changes-since=2030-01-01&changes-before=2020-01-01": refused, servers + "?all_tenants=maybe": refused,
		servers + "?changes-since=2020-01-01 00:00:00%2B00:00": "1", servers + "?ip6=None": "1", servers + "?project_id=" + u.project + "&tenant_id=other": "0",
		server + "/os-volume_attachments?offset=1": "0", server + "/os-volume_attachments?limit=x": refused,
		nova + "/flavors?is_public=false&name=nano": "1", nova + "/flavors?is_public=some": refused, nova + "/os-server-groups?policy=affinity": refused,
		nova + "/os-simple-tenant-usage/" + u.project + "?start=yesterday": refused, nova + "/os-simple-tenant-usage/" + u.project + "?start=2021-01-01&end=2020-01-01": refused,

		volumes + "?name~=rOO": "1", volumes + "?size=big": refused, volumes + "?size=01": "2", volumes + "?status=['available', 'in-use']": "2", volumes + "?status=AVAILABLE": "1",
		volumes + `?metadata={u'owner': "o'neil", 'n': 1}`: "1", volumes + "?metadata={'n': '2'}": "0", volumes + "?metadata={}": "2", volumes + "?metadata=owner": refused,
		volumes + "?metadata={'n'": refused, volumes + "?glance_metadata={'disk_format': 'raw', 'hw_disk_bus': 'scsi'}": "1", volumes + "?os-vol-host-attr:host=a": refused,

		images + "?name=eq:web": "1", images + "?status=neq:active": refused, images + "?visibility=all": "2", images + "?visibility=mine": refused, images + "?member_status=new": refused,
		images + "?not-tags=old": "1", images + "?min_ram_min=256": "1", images + "?size_max=9999999": "1", images + "?deleted=false": "2", images + "?marker=&os_distro=None": "2",
		images + "?is_public=some": refused, images + "?changes-since=2020-01-01": refused,

		rules + "?protocol=TCP&ethertype=ipv4&remote_ip_prefix=10.0.0.1": "1", rules + "?port_range_min=ssh": refused, rules + "?remote_ip_prefix=anywhere": refused,
		neutron + "/ports?mac_address=" + strings.ToUpper(port.at("port.mac_address")): "1", neutron + "/ports?allowed_address_pairs=10.0.0.1": refused, neutron + "/ports?tags=": "2",
		neutron + "/ports?changed_since=2020-01-01T00:00:00Z": "2", neutron + "/ports?changed_since=2999-01-01T00:00:00Z": "0", neutron + "/subnets?ip_version=four": refused,
		neutron + "/floatingips?name=198.51.100.7": "1", neutron + "/extensions?alias=router": "1",

		"/v3/projects?name=SHOP": "1", "/v3/projects?name__icontains=HO": "1", "/v3/projects?name__startswith=x": "0", "/v3/projects?name__near=x": refused, "/v3/users?enabled": "1",
		"/v3/role_assignments?effective": "2", "/v3/role_assignments?group.id=None": "1", "/v3/role_assignments?scope.system=all": "0",
	} {
		u.finds(query, want)
	}
	for query, want := range map[string]string{
		nova + "/os-server-groups?all_projects": "1", nova + "/os-hypervisors?hypervisor_hostname_pattern=z": "404", nova + "/flavors?is_public=false": "0",
		nova + "/os-simple-tenant-usage?limit=1": "1", nova + "/os-simple-tenant-usage?marker=" + ids["server"]: "0", nova + "/os-simple-tenant-usage?marker=x": refused,
		neutron + "/security-groups?id=" + u.get(neutron+"/security-groups?name=default").at("security_groups.0.id"): "1",
		"/v3/role_assignments?role.id=" + w.admin.get("/v3/roles?name=admin").at("roles.0.id"):                       "1",
	} {
		w.admin.finds(query, want)
	}
	u.do("POST "+server+"/action", `{"addSecurityGroup": {"name": "web"}}`)
	for query, want := range map[string]string{
		nova + "/os-hypervisors?with_servers=true": ids["server"], "/v3/projects?limit=1": "marker=", neutron + "/ports?fields=": "mac_address", server + "/os-security-groups": `"cidr":"10.0.0.1/32"`,
	} {
		if a := w.admin.get(query); !strings.Contains(a.body, want) {
			t.Errorf("%s lacks %s: %s", query, want, a.body)
		}
	}

	// Every route that lists something refuses a filter that it does not know, or applies it.
	for _, r := range routes {
		of, _, _ := strings.Cut(r.Pattern, "/{id}")
		list := request(r, ids[strings.ReplaceAll(strings.TrimSuffix(path.Base(of), "s"), "-", "_")])
		if !strings.HasPrefix(list, "GET ") || strings.Contains(w.admin.try(list, "").body, `"versions"`) {
			continue
		}
		if a := w.admin.try(list+"?all_tenants=&colour=red", ""); a.status == http.StatusOK && a.listed() > 0 && !strings.HasSuffix(r.Pattern, "/images/{id}") {
			t.Errorf("%s ignores an unknown filter", r.Pattern)
		}
	}
}
