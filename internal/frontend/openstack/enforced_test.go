package openstack_test

import (
	"errors"
	"path"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
)

func TestFilters_WorkOrAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("shop")
	network, subnet := u.network("lan", "10.20.0.0/24")
	for i, name := range []string{"tmp-1", "keep"} {
		u.make(volumes, "volume", `"name": %q, "size": 1`, name)
		u.make(neutron+"/ports", "port", `"name": %q, "network_id": %q, "fixed_ips": [{"ip_address": "10.20.0.1%d"}]`, name, network, i)
		u.do("POST "+images, `{"name": %q, "stage": %[1]q}`, name)
	}
	const refused, ports = "400", neutron + "/ports"
	for query, want := range map[string]string{
		volumes + "?name~=tmp": "1", volumes + "?display_name=keep": "1", volumes + "?name=in:keep,tmp-1": "0", volumes + "?bootable=False": "2",
		volumes + "?bootable=maybe": refused, volumes + "?project_id=" + w.admin.project: "0", volumes + "?name=a;b": refused,
		volumes + "?glance_metadata={'image_name':'x'}": "0", volumes + "?sort=age&limit=1": refused, volumes + "?created_at=gt:2000-01-01,lt:2001-01-01": "0",
		ports + "?fixed_ips=subnet_id=" + subnet + "&fixed_ips=ip_address=10.20.0.11": "1", ports + "?fixed_ips=ip_address_substr=0.11": "1",
		ports + "?fixed_ips=ip_address=10.20.0.10&fixed_ips=ip_address=10.20.0.11": "2", ports + "?binding:host_id=a": refused,
		images + "?stage=keep": "1", images + "?name=in:keep,other": "1", images + "?size_min=much": refused, images + "?member_status=pending": "0",
		images + "?created_at=gt:2000-01-01&created_at=lt:2001-01-01": "0",
		servers + "?ip6=::1": refused, servers + "?host=a": refused, servers + "?changes-before=soon": refused, "/compute/v2.1/flavors?minRam=much": refused,
	} {
		u.finds(query, want)
	}
	for _, list := range []string{
		servers, volumes, "/volume/v3/snapshots", "/volume/v3/types", "/v3/projects", "/v3/users", "/v3/role_assignments", ports,
		neutron + "/networks", neutron + "/subnets", neutron + "/routers", neutron + "/floatingips", neutron + "/security-groups", neutron + "/security-group-rules",
		"/compute/v2.1/flavors", "/compute/v2.1/os-keypairs", "/compute/v2.1/os-server-groups", "/compute/v2.1/os-migrations", "/compute/v2.1/os-hypervisors",
	} {
		if a := w.admin.try("GET "+list+"?colour=red", ""); a.status != 400 {
			t.Errorf("%s takes an unknown filter: %d", list, a.status)
		}
	}
}

func TestSettings_HoldOrAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u, quota := w.admin, "PUT /volume/v3/os-quota-sets/"+w.admin.project
	u.make("/volume/v3/types", "volume_type", `"name": "lazy", "extra_specs": {"scstore:replicas": "ams", "scstore:mode": "lazy"}`)
	snapshot := u.make("/volume/v3/snapshots", "snapshot", `"volume_id": %q`, u.make(volumes, "volume", `"size": 1, "volume_type": "lazy"`))
	for _, c := range []struct{ request, body, member, want string }{ // without a member it is refused
		{"POST " + neutron + "/networks", `{"network": {"port_security_enabled": null}}`, "network.port_security_enabled", "true"},
		{"POST " + neutron + "/routers", `{"router": {"admin_state_up": null}}`, "router.admin_state_up", "true"},
		{"POST " + neutron + "/networks", `{"network": {"port_security_enabled": "enabled"}}`, "", ""},
		{"POST " + images, `{"os_secure_boot": "required"}`, "", ""},
		{"POST " + images, `{"os_secure_boot": "optional"}`, "os_secure_boot", "optional"},
		{"POST " + images, `{"img_signature": "c2ln"}`, "", ""},
		{"POST " + images, `{"trait:HW_CPU_X86_AMD_SEV": "required"}`, "", ""},
		{"POST " + images, `{"os_require_quiesce": "yes"}`, "", ""},
		{quota, `{"quota_set": {"snapshots": 0}}`, "", ""},
		{"PUT /compute/v2.1/os-quota-sets/" + u.project, `{"quota_set": {"key_pairs": 0}}`, "", ""},
		{quota, `{"quota_set": {"snapshots": -1, "backups": 0, "volumes": 9}}`, "quota_set.volumes", "9"},
		{"POST " + volumes, `{"volume": {"name": "copy", "snapshot_id": "` + snapshot + `"}}`, "volume.volume_type", "lazy"},
		{"POST /v3/projects", `{"project": {"name": "refused", "description": "` + strings.Repeat("x", 300) + `"}}`, "", ""},
	} {
		if a := u.try(c.request, c.body); c.member == "" && a.status != 400 || a.at(c.member) != c.want {
			t.Errorf("%s %.80s: %d %.200s", c.request, c.body, a.status, a.body)
		}
	}
	if p := must(w.Placement(t.Context(), "admin/copy")); p.Mode != "lazy" {
		t.Errorf("the volume from a snapshot has the placement %+v", p)
	}
	if list := must(w.Projects(t.Context())); len(list) != 1 {
		t.Errorf("a refused project exists: %+v", list)
	}
}

func TestProjects_OwnOnlyWhatIsTheirsNow(t *testing.T) {
	t.Parallel()
	ctx, w := t.Context(), newWorld(t)
	pa, pb := w.member("pa"), w.member("pb")
	image := images + "/" + pa.image("x")
	must(w.Rename(ctx, api.KindImage, "pa/x", "pb/x"))
	for _, request := range []string{"GET " + image + "/file", "DELETE " + image} {
		if was, is := pa.try(request, "").status, pb.try(request, "").status; was != 404 || is >= 300 {
			t.Errorf("%s: %d for its former project, %d for its present one", request, was, is)
		}
	}
	furnish(pa, "left", "10.20.0.0/24", "198.51.100.7")
	must(w.RemoveUser(ctx, "pa", false))
	must(w.RemoveProject(ctx, "pa", false))
	again := w.member("pa")
	for _, list := range []string{"networks", "subnets", "routers", "floatingips", "security-groups"} {
		if a := again.get(neutron + "/" + list); strings.Contains(a.body, "left") || strings.Contains(a.body, "198.51.100.7") {
			t.Errorf("a new project inherits %s", a.body)
		}
	}
}

func TestServer_DisksAndLocks(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("shop")
	u.network("lan", "10.20.0.0/24") // so it has a seed
	server := servers + "/" + u.server("web", u.image("halt"), "")
	var ids []string
	for i := range 2 {
		ids = append(ids, u.make(volumes, "volume", `"size": 1`))
		u.make(server+"/os-volume_attachments", "volumeAttachment", `"volumeId": %q`, ids[i])
		if d := must(w.VM(t.Context(), "shop/web")).Disks[i+1]; d.Serial != ids[i][:20] {
			t.Errorf("volume %s has the serial number %s", ids[i], d.Serial)
		}
	}
	named := func(want string) {
		t.Helper()
		if got := u.get(server + "/os-volume_attachments/" + ids[1]).at("volumeAttachment.device"); got != want {
			t.Errorf("the second volume is %s, want %s", got, want)
		}
	}
	named("/dev/sdc")
	u.do("DELETE "+server+"/os-volume_attachments/"+ids[0], "")
	named("/dev/sdc")
	u.act(path.Base(server), `{"reboot": {"type": "HARD"}}`)
	u.await(server, "server.status", "ACTIVE")
	named("/dev/sdb")

	w.admin.do("POST "+server+"/action", `{"lock": null}`)
	u.do("POST "+server+"/action", `{"lock": null}`)
	if a := u.try("POST "+server+"/action", `{"unlock": null}`); a.status != 403 {
		t.Errorf("a tenant lifts an admin's lock: %d", a.status)
	}
	native := api.NewClient(w.secure)
	defer native.Close()
	native.Token, _, _ = strings.Cut(u.token, ".")
	if _, err := native.StopVM(t.Context(), "shop/web", true); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("a tenant stops a locked VM through the other API: %v", err)
	}
	w.admin.do("POST "+server+"/action", `{"unlock": null}`)
	must(native.StopVM(t.Context(), "shop/web", true))
}
