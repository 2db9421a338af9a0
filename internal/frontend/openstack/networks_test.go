package openstack_test

import (
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
)

// native returns the network of scstore that has a subnet of a user's project.
func (u user) native(project, cidr string) api.Network {
	u.t.Helper()
	projects := must(u.Projects(u.t.Context()))
	own := projects[slices.IndexFunc(projects, func(p api.Project) bool { return p.Name == project })].Networks
	all := must(u.Networks(u.t.Context()))
	return all[slices.IndexFunc(all, func(n api.Network) bool { return n.Subnet == cidr && slices.Contains(own, n.Name) })]
}

func (u user) refused(status int, request, body string, args ...any) {
	u.t.Helper()
	if a := u.try(request, body, args...); a.status != status {
		u.t.Errorf("%s %s: %d %s", request, body, a.status, a.body)
	}
}

func hasRule(n api.Network, text string) bool {
	return slices.ContainsFunc(n.Rules, func(r api.NetRule) bool {
		return strings.Join(strings.Fields(r.Direction+" "+r.Traffic+" "+r.Peer), " ") == text
	})
}

func TestSubnets_OfTwoProjectsAreTheSameAndARouterJoinsItsOwn(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"ours", "theirs"} {
		u := w.member(name)
		network, first := u.network("blue", "10.0.0.0/24")
		u.make(neutron+"/subnets", "subnet", `"network_id": %q, "cidr": "10.0.1.0/24", "gateway_ip": null`, network)
		green := u.make(neutron+"/networks", "network", `"name": "green"`)
		second := u.make(neutron+"/subnets", "subnet", `"network_id": %q, "cidr": "10.0.2.0/24", "gateway_ip": "10.0.2.254",
			"allocation_pools": [{"start": "10.0.2.1", "end": "10.0.2.9"}], "host_routes": [{"destination": "10.9.0.0/16", "nexthop": "10.0.2.7"}]`, green)
		u.refused(http.StatusBadRequest, "POST "+neutron+"/subnets", `{"subnet": {"network_id": %q, "cidr": "10.0.0.0/16"}}`, network)
		router := neutron + "/routers/" + u.make(neutron+"/routers", "router", "")
		for _, subnet := range []string{first, second} {
			u.do("PUT "+router+"/add_router_interface", `{"subnet_id": %q}`, subnet)
		}
		_, same := u.network("same", "10.0.0.0/24")
		u.refused(http.StatusBadRequest, "PUT "+router+"/add_router_interface", `{"subnet_id": %q}`, same)
		u.do("DELETE "+neutron+"/subnets/"+same, "")
		u.do("PUT "+router, `{"router": {"routes": [{"destination": "10.244.0.0/16", "nexthop": "10.0.0.5"}]}}`)

		blue, want := u.native(name, "10.0.0.0/24"), api.Routing{
			Routes: []api.Route{{To: "10.244.0.0/16", Via: "10.0.0.5"}}, GuestRoutes: []api.Route{{To: "10.9.0.0/16", Via: "10.0.2.7"}}, Router: "10.0.2.254", Interface: "10.0.2.254",
		}
		if want.Peers = []string{blue.Name}; !reflect.DeepEqual(u.native(name, "10.0.2.0/24").Routing, want) || len(blue.Peers) != 2 || !blue.Isolated {
			t.Errorf("%+v, %+v", u.native(name, "10.0.2.0/24"), blue)
		}
		port := u.do("POST "+neutron+"/ports", `{"port": {"network_id": %q}}`, green)
		if got := port.at("port.fixed_ips.0.ip_address"); got != "10.0.2.2" {
			t.Errorf("a port gets %s", got)
		}
		u.refused(http.StatusConflict, "PUT "+router+"/remove_router_interface", `{"subnet_id": %q}`, first)
		u.do("PUT "+router+"/remove_router_interface", `{"subnet_id": %q}`, second)
		if blue, green := u.native(name, "10.0.0.0/24"), u.native(name, "10.0.2.0/24"); len(blue.Peers) != 1 || len(green.Peers)+len(green.Routes) > 0 {
			t.Errorf("without the interface: %+v, %+v", blue.Routing, green.Routing)
		}
	}
}

func TestSecurityGroups_KnowAllProtocolsPairsAndNativeRules(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	network, _ := u.network("blue", "10.1.0.0/24")
	other := u.make(neutron+"/subnets", "subnet", `"network_id": %q, "cidr": "10.2.0.0/24"`, network)
	group := u.make(neutron+"/security-groups", "security_group", `"name": "nodes"`)
	rule := func(body string, args ...any) answer {
		return u.do("POST "+neutron+"/security-group-rules", `{"security_group_rule": {"security_group_id": "`+group+`", "direction": "ingress", `+body+`}}`, args...)
	}
	port := u.make(neutron+"/ports", "port", `"network_id": %q, "security_groups": [%q], "allowed_address_pairs": [{"ip_address": "10.233.0.0/18"}, {"ip_address": "fd00::/64"}]`, network, group)
	u.do("PUT "+neutron+"/ports/"+port, `{"port": {"fixed_ips": [{"subnet_id": %q}]}}`, other)
	image := u.image("base")
	u.server("a", image, `, "networks": [{"port": %q}]`, port)
	u.server("b", image, `, "networks": [{"uuid": %q}], "security_groups": [{"name": "nodes"}]`, network)
	u.refused(http.StatusConflict, "PUT "+neutron+"/ports/"+port, `{"port": {"fixed_ips": [{"ip_address": "10.2.0.9"}]}}`)

	before := len(u.native("ours", "10.1.0.0/24").Rules)
	if a := rule(`"ethertype": "IPv6", "protocol": "tcp", "port_range_min": 22, "port_range_max": 22`); a.at("security_group_rule.ethertype") != "IPv6" || len(u.native("ours", "10.1.0.0/24").Rules) != before {
		t.Errorf("a rule for IPv6 opens something: %s", a.body)
	}
	if a := rule(`"protocol": "icmp", "port_range_min": 3, "port_range_max": 0`); a.at("security_group_rule.port_range_max") != "0" {
		t.Error(a.body)
	}
	rule(`"protocol": "icmp", "port_range_min": 8`)
	rule(`"protocol": 112, "remote_group_id": %q`, group)
	for _, want := range []string{"in icmp/3/0 0.0.0.0/0", "in icmp/8 0.0.0.0/0", "in ip/112 10.2.0.2/32", "in ip/112 10.233.0.0/18"} {
		if n := u.native("ours", "10.1.0.0/24"); !hasRule(n, want) {
			t.Errorf("no rule %s in %+v", want, n.Rules)
		}
	}
	n := u.native("ours", "10.2.0.0/24")
	if !hasRule(n, "source 10.233.0.0/18") {
		t.Errorf("%+v", n.Rules)
	}

	must(w.SetRule(t.Context(), n.Name, api.NetRule{Port: "a", Direction: api.RuleIn, Traffic: "tcp/22"}, false))
	must(w.SetRule(t.Context(), n.Name, api.NetRule{Port: "a", Direction: api.RuleOut, Traffic: "tcp/25", Deny: true}, false))
	if a := u.get(neutron + "/ports/" + port); a.at("port.security_groups.#") != "1" || a.at("port.scstore:rules.1.deny") != "true" {
		t.Error(a.body)
	}
	id := u.get(neutron + "/security-group-rules?ethertype=IPv4&port_range_max=22").at("security_group_rules.0.security_group_id")
	if a := u.get(neutron + "/security-groups/" + id); a.at("security_group.security_group_rules.0.port_range_max") != "22" || !strings.Contains(a.body, "denies out tcp/25") {
		t.Error(a.body)
	}
	u.refused(http.StatusForbidden, "DELETE "+neutron+"/security-groups/"+id, "")
	u.do("PUT "+neutron+"/ports/"+port, `{"port": {"security_groups": [], "allowed_address_pairs": [], "port_security_enabled": false}}`)
	if n := u.native("ours", "10.2.0.0/24"); hasRule(n, "source 10.233.0.0/18") || !hasRule(n, "in all 0.0.0.0/0") || !hasRule(n, "source 0.0.0.0/0") {
		t.Errorf("without port security: %+v", n.Rules)
	}
}

//test:slow
func TestFloatingIPs_AreOfAZoneAndDownWithIt(t *testing.T) {
	w := newWorld(t)
	w.join("fra", "b")
	lost := w.join("lon", "c")
	for i, host := range []string{"a", "b", "c", "c"} {
		must(w.AddAddress(t.Context(), fmt.Sprint("198.51.100.", i+1), host))
	}
	u := w.member("ours")
	_, subnet := u.network("blue", "10.1.0.0/24")
	public := u.get(neutron + "/networks?router:external=true").at("networks.0.id")
	u.do("PUT "+neutron+"/routers/"+u.make(neutron+"/routers", "router", `"external_gateway_info": {"network_id": %q}`, public)+"/add_router_interface", `{"subnet_id": %q}`, subnet)
	image := u.image("base")
	floating := func(zone, more string) (server, path string) {
		server = u.server(zone, image, `, "availability_zone": %q`, zone)
		port := u.get(neutron + "/ports?device_id=" + server).at("ports.0.id")
		return server, neutron + "/floatingips/" + u.make(neutron+"/floatingips", "floatingip", `"floating_network_id": %q, "port_id": %q`+more, public, port)
	}
	_, near := floating("fra", "")
	_, far := floating("ams", `, "availability_zone": "lon"`)
	gone, _ := floating("lon", "")
	for path, want := range map[string]string{near: "fra ACTIVE", far: "lon ACTIVE"} {
		if a := u.get(path); a.at("floatingip.availability_zone")+" "+a.at("floatingip.status") != want {
			t.Error(a.body)
		}
	}
	u.refused(http.StatusConflict, "POST "+neutron+"/floatingips", `{"floatingip": {"floating_network_id": %q, "availability_zone": "fra"}}`, public)

	lost.stop()
	defer lost.start()
	u.await(far, "floatingip.status", "DOWN")
	u.await(servers+"/"+gone, "server.status", "UNKNOWN")
	terraform := u
	terraform.agent = "HashiCorp Terraform/1.10 gophercloud/v2"
	if a := terraform.get(servers + "/" + gone); a.at("server.status") != "ERROR" || u.get(near).at("floatingip.status") != "ACTIVE" {
		t.Error(a.body)
	}
}

func TestRouter_NamesTheAddressOfAHostAndKeepsIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	u := w.member("ours")
	public := u.get(neutron + "/networks?router:external=true").at("networks.0.id")
	const at, gateway = "router.external_gateway_info.external_fixed_ips.", `{"router": {"external_gateway_info": {"network_id": %q, %s}}}`
	made := u.do("POST "+neutron+"/routers", gateway, public, `"enable_snat": true`)
	router, subnet := neutron+"/routers/"+made.at("router.id"), made.at(at+"0.subnet_id")
	if made.at(at+"#") != "1" || made.at(at+"0.ip_address") != "127.0.0.1" || u.get(neutron+"/subnets/"+subnet).at("subnet.network_id") != public {
		t.Fatal(made.body)
	}
	for _, part := range []string{`[]`, `[{"subnet_id": "` + subnet + `"}]`, `[{"subnet_id": "` + subnet + `", "ip_address": "127.0.0.1"}]`} {
		if a := u.do("PUT "+router, gateway, public, `"external_fixed_ips": `+part); a.at(at+"0") != made.at(at+"0") {
			t.Errorf("after %s: %s", part, a.body)
		}
	}
	for _, part := range []string{`"external_fixed_ips": [{"ip_address": "198.51.100.9"}]`, `"external_fixed_ips": [{"subnet_id": "other"}]`, `"qos_policy_id": "slow"`} {
		u.refused(http.StatusBadRequest, "PUT "+router, gateway, public, part)
	}
	if a := u.get(neutron + "/routers"); a.at("routers.0.external_gateway_info") != made.at("router.external_gateway_info") {
		t.Error(a.body)
	}
	if a := u.do("PUT "+router, `{"router": {"external_gateway_info": {}}}`); a.at("router.external_gateway_info") != "" {
		t.Error(a.body)
	}
}
