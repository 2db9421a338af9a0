package callers

import (
	"maps"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func TestCounter_CountsSessionsForTheirSitesAndForgets(t *testing.T) {
	a1, a2, b1 := scstore.StoreID{15: 1}.Disk(), scstore.StoreID{15: 2}.Disk(), scstore.StoreID{15: 3}.Disk()
	hosts := map[meta.HostID]meta.Host{a1: {Site: "a"}, a2: {Site: "a"}, b1: {Site: "b"}}
	c := NewCounter()
	for _, host := range []meta.HostID{a1, a1, a2, a2, b1, ""} {
		c.Add(NewClient(host))
	}
	c.Add(meta.ClientID{})
	for _, want := range []map[meta.SiteID]int{{"a": 4, "b": 1}, {"a": 2, "b": 0}, {"a": 0, "b": 0}} {
		if got := c.BySite(hosts); !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		c.Decay()
	}
	if len(c.recent) > 0 {
		t.Errorf("idle hosts are kept: %v", c.recent)
	}
}
