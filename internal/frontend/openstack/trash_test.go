package openstack_test

import (
	"slices"
	"testing"

	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestServer_IsDeletedDespiteAScheduleAndComesBack(t *testing.T) {
	w := newWorld(t)
	ctx, u := t.Context(), w.member("ours")
	u.network("blue", "10.1.0.0/24")
	server, volume := servers+"/"+u.server("web", u.image("base"), ""), volumes+"/"+u.make(volumes, "volume", `"name": "data", "size": 1`)
	must(w.SetHistory(ctx, api.SetHistory{Name: "ours/", Policy: &api.HistoryPolicy{Daily: 2}}))
	testkit.Eventually(t, "both have a snapshot", func() bool {
		return len(must(w.VM(ctx, "ours/web")).Snapshots) > 0 && len(must(w.Get(ctx, api.KindVolume, "ours/data")).Snapshots) > 0
	})
	names, address := w.names(), u.get(server).at("server.addresses.blue.0.addr")
	u.do("DELETE "+server, "")
	u.do("DELETE "+volume, "")
	u.await(server, "server.status", "")
	testkit.Eventually(t, "no volume is left", func() bool { return len(must(w.List(ctx, api.KindVolume))) == 0 })

	for kind, name := range map[api.Subject]string{api.SubjectVM: "ours/web", api.SubjectVolume: "ours/data"} {
		must(u.ownAPI().Undelete(ctx, api.Undelete{Kind: kind, Name: name}))
	}
	u.await(volume, "volume.status", "available")
	id := u.get(servers).at("servers.0.id")
	if servers+"/"+id != server {
		t.Errorf("%s has come back as %s", server, id)
	}
	u.act(id, `{"os-start": null}`)
	u.await(server, "server.status", "ACTIVE")
	u.await(server, "server.addresses.blue.0.addr", address)
	if now := u.native("ours", "10.1.0.0/24"); !slices.Equal(w.names(), names) || !hasRule(now, "in all 0.0.0.0/0") || !hasRule(now, "in all "+address+"/32") {
		t.Errorf("got %v with the rules %+v, want %v with those of its security group", w.names(), now.Rules, names)
	}
}
