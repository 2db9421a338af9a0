package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

// enlist records hosts that never start, until the namespace has this many members.
func (w *world) enlist(at *host, members int) {
	w.t.Helper()
	var ops []meta.Op
	for n := len(at.c.view.Load().Members[meta.GroupNamespace]); n < members; n++ {
		d := scstore.StoreID{0: 0xe1, 15: byte(n)}.Disk()
		ops = append(ops, meta.AddHost{Disk: d, Name: fmt.Sprint("absent-", n), Site: "a"}, meta.AllocReplica{Group: meta.GroupNamespace, Disk: d})
	}
	for _, op := range ops {
		w.decided(at, meta.GroupNamespace, op)
	}
}

func TestJoin_The257thHostIsToldTheLimit(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.begin()
		if err := a.c.permitMember(t.Context(), meta.MaxEarlyMembers); err != nil { // as the 65th host does
			t.Fatal(err)
		}
		w.enlist(a, 255)
		w.join(a, "a")
		err := w.try(w.add(), joining(w.token(a, "a", 0)))
		wantErr(t, "the 257th", err, scstore.ErrDenied)
		if !strings.Contains(fmt.Sprint(err), "has 256 hosts") || len(a.c.Status().Hosts) != 256 {
			t.Errorf("%d hosts after %v", len(a.c.Status().Hosts), err)
		}
	})
}

// An alert needs a host without a connection and with an error.
//
//test:slow
func TestCluster_ThirtyIdleHostsReachEachOther(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.begin()
		for n := range 29 {
			w.join(a, meta.SiteID("abc"[n%3:][:1]))
		}
		lost := func(at *host) (names []string) {
			for _, h := range at.c.Status().Hosts {
				if !h.Reachable && h.LastErr != nil {
					names = append(names, h.Name)
				}
			}
			return names
		}
		for _, h := range w.hosts {
			w.active(h)
		}
		for range 18 { // longer than any connection may idle
			time.Sleep(5 * time.Second)
			for _, h := range w.hosts {
				if names := lost(h); len(names) > 0 {
					t.Fatalf("%s cannot reach %v", h.name(), names)
				}
			}
		}
		down := w.hosts[29]
		w.wan.setCut(true, down)
		for _, h := range w.hosts[:29] {
			w.eventually("the host that is down is reported", func() bool { return slices.Equal(lost(h), []string{down.name()}) })
		}
	})
}
