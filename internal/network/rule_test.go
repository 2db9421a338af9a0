package network

import (
	"testing"

	"scstore/internal/api"
)

var traffic = map[string]string{
	"tcp/443": "tcp/443", " TCP/443": "tcp/443", "443/tcp": "tcp/443", "udp/5000:5100": "udp/5000-5100", "tcp/1-65535": "tcp", "icmp": "icmp", "all": "all",
	"": "", "443": "", "tcp/": "", "tcp/0": "", "tcp/65536": "", "tcp/9-8": "", "icmp/256": "", "icmp/8/": "", "sctp": "", "ip": "", "ip/256": "",
	"icmp/8": "icmp/8", "icmp/3/0": "icmp/3/0", "icmp/0/0": "icmp/0", "ip/112": "ip/112", "ip/6": "tcp",
}

func TestParseRule_TrafficAsPeopleWriteIt(t *testing.T) {
	for text, want := range traffic {
		r, err := parseRule(api.NetRule{Port: "web", Direction: api.RuleIn, Traffic: text})
		if got := describeRule(r).Traffic; (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

// A rule can be removed as a list shows it.
func FuzzParseRule(f *testing.F) {
	for text := range traffic {
		f.Add(text, "192.0.2.7")
	}
	f.Fuzz(func(t *testing.T, text, peer string) {
		r, err := parseRule(api.NetRule{Port: "web", Direction: api.RuleOut, Traffic: text, Peer: peer})
		if err != nil || !r.Peer.Addr().Is4() {
			return
		}
		if again, err := parseRule(describeRule(r)); err != nil || again != r {
			t.Errorf("%+v is read back as %+v: %v", r, again, err)
		}
	})
}
