//go:build plants

package cluster

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/internal/cluster/divergence"
)

// TestCluster_HostsWithOtherRefusalsGoOn: in release 0.1, each host named another port when
// it refused to remove a port that was exposed several times. Then all of them ended.
func TestCluster_HostsWithOtherRefusalsGoOn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		hosts := []*host{a, b, c}
		for _, h := range hosts {
			if err := h.c.View(meta.GroupNamespace, func(s *meta.State) { s.Plant(meta.BugOtherRefusal) }); err != nil {
				t.Fatal(err)
			}
		}
		w.decided(a, meta.GroupNamespace, meta.CreateNetwork{Name: "blue", Subnet: netip.MustParsePrefix("10.20.0.0/24"), MTU: 1350})
		w.decided(a, meta.GroupNamespace, meta.AttachPort{Network: "blue", Name: "web", Place: meta.Place{Kind: meta.PortDevice, Host: a.id()}})
		for n := range uint16(30) {
			w.decided(a, meta.GroupNamespace, meta.Expose{Listen: 8000 + n, Network: "blue", Port: "web", Target: 80})
		}
		for range 3 {
			if r, err := b.c.Propose(t.Context(), meta.GroupNamespace, meta.DetachPort{Network: "blue", Name: "web"}); r.Code != meta.CodeExposed {
				t.Fatalf("%v, %v", r.Code, err)
			}
		}
		w.eventually("the same digests", func() bool {
			var newest []consensus.Fingerprint
			for _, h := range hosts {
				m, err := h.c.raft.Fingerprints(meta.GroupNamespace)
				if err != nil {
					t.Fatal(err)
				}
				newest = append(newest, m[0])
			}
			return newest[0] == newest[1] && newest[1] == newest[2]
		})
		time.Sleep(2 * divergence.IdlePeriod)
		for _, h := range hosts {
			if err := h.c.Failure(); err != nil || slices.ContainsFunc(h.c.Status().Hosts, func(s HostStatus) bool { return s.Strayed }) {
				t.Errorf("%s: %v, %+v", h.name(), err, h.c.Status().Hosts)
			}
		}
	})
}
