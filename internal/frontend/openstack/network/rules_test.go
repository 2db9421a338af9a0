package network

import (
	"testing"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
)

// A rule that is accepted becomes one of scstore, which reads back as the same traffic.
func FuzzRule(f *testing.F) {
	f.Add(`{"direction": "ingress", "protocol": "icmp", "port_range_min": 3, "port_range_max": 0, "remote_ip_prefix": "192.0.2.7/24"}`)
	f.Add(`{"direction": "egress", "protocol": 112}`)
	f.Add(`{"direction": "ingress", "protocol": "TCP", "port_range_min": "22", "port_range_max": 23, "ethertype": "IPv6", "remote_ip_prefix": "::/0"}`)
	f.Fuzz(func(t *testing.T, body string) {
		var req ruleRequest
		if cloud.Decode([]byte(body), &req) != nil {
			return
		}
		m, err := req.match()
		if err != nil {
			return
		}
		for _, r := range m.in(wiring{Native: api.Network{Subnet: "10.0.0.0/24"}}) {
			if back := matchOf(r); m.IPv6 || back.traffic() != m.traffic() || back.Out != m.Out || !back.Peer.Addr().Is4() {
				t.Errorf("%+v becomes %+v", m, r)
			}
		}
	})
}
