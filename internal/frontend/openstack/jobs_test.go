package openstack_test

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/testkit"
)

// jobs returns the cluster's jobs of a kind.
func (w *world) jobs(kind string) []api.Job {
	return slices.DeleteFunc(must(w.Jobs(w.t.Context())).Jobs, func(j api.Job) bool { return j.Kind != kind })
}

// awaitJob waits until the cluster lists exactly one job of a kind in a state.
func (w *world) awaitJob(kind, about, host string, state job.State) api.Job {
	w.t.Helper()
	var list []api.Job
	testkit.Wait{Explain: func() { w.t.Logf("%+v", list) }}.Until(w.t, "one job "+kind+" is "+string(state), func() bool {
		list = slices.DeleteFunc(w.jobs(kind), func(j api.Job) bool { return j.State != state })
		return len(list) == 1 && list[0].About == about && list[0].Host == host
	})
	return list[0]
}

// stubborn returns an image whose guests get an hour to shut down, and never do.
func (u user) stubborn() string {
	id := u.do("POST "+images, `{"name": "stubborn", "disk_format": "raw", "os_shutdown_timeout": "3600"}`).at("id")
	u.do("PUT "+images+"/"+id+"/file", halting)
	return id
}

// threeSites adds the hosts fra/b and lon/c, so that the cluster survives the loss of one host.
func (w *world) threeSites() (b, c *world) {
	b, c = w.join("fra", "b"), w.join("lon", "c")
	w.awaitVoters()
	return b, c
}

func (w *world) awaitVoters() {
	testkit.Eventually(w.t, "three hosts vote", func() bool {
		st := must(w.Cluster(w.t.Context()))
		return st.Majority && !slices.ContainsFunc(st.Groups, func(g api.Group) bool { return len(g.Voters) < 3 || g.Leader == "" })
	})
}

func TestTasks_AreJobsThatEndWithTheirHost(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	id := u.server("web", u.stubborn(), "")
	path := servers + "/" + id
	if j := w.awaitJob("create", "ours/web", "ams/a", job.Done); j.Caller != "ours" {
		t.Errorf("got %+v", j)
	}
	u.act(id, `{"reboot": {"type": "SOFT"}}`)
	w.awaitJob("reboot", "ours/web", "ams/a", job.Running)
	if a := u.try("POST "+path+"/action", `{"reboot": {"type": "SOFT"}}`); a.status != http.StatusConflict || len(w.jobs("reboot")) != 1 {
		t.Errorf("a second reboot: %d %s, jobs %+v", a.status, a.body, w.jobs("reboot"))
	}

	file := filepath.Join(w.o.Dir, "jobs")
	atCrash := must(os.ReadFile(file))
	w.stop()
	check(t, os.WriteFile(file, atCrash, 0o600))
	w.start()
	w.awaitJob("reboot", "ours/web", "ams/a", job.Broken)
	if a := u.get(path); a.at("server.status") != "ACTIVE" || a.at("server.OS-EXT-STS:task_state") != "" {
		t.Error(a.body)
	}
	if a := u.get(path + "/os-instance-actions"); !strings.Contains(a.at("instanceActions.0.message"), "ended during reboot") {
		t.Error(a.body)
	}
	u.do("DELETE "+path, "")
	w.awaitJob("delete", "ours/web", "ams/a", job.Done)
	u.await(servers, "servers.#", "0")
}

//test:slow
func TestTasks_OfALostHostFollowTheirJobs(t *testing.T) {
	a := newWorld(t)
	b, _ := a.threeSites()
	u := a.member("ours")
	id := u.server("web", u.stubborn(), `, "availability_zone": "ams"`)
	path := servers + "/" + id

	u.at(b).act(id, `{"reboot": {"type": "SOFT"}}`)
	u.await(path, "server.status", "REBOOT")
	b.stop()
	u.await(path, "server.status", "ACTIVE")
	u.act(id, `{"reboot": {"type": "HARD"}}`)
	a.awaitJob("reboot", "ours/web", "ams/a", job.Done)

	// The VM's host carries out a move, so the loss of the host that took the request does not end it.
	b.start()
	u.at(b).act(id, `{"migrate": {"host": "lon"}}`)
	move := a.awaitJob("migrate", "ours/web", "ams/a", job.Running)
	b.stop()
	testkit.Eventually(t, "b is missed", func() bool {
		return slices.ContainsFunc(must(a.Cluster(t.Context())).Hosts, func(h api.Peer) bool { return h.Name == "b" && !h.Reachable })
	})
	u.do("PUT "+path, `{"server": {"description": "so that no cached list answers"}}`)
	if got := u.get(path); got.at("server.status") != "RESIZE" {
		t.Error(got.body)
	}
	must(a.CancelJob(t.Context(), move.ID))
	a.awaitJob("migrate", "ours/web", "ams/a", job.Cancelled)
	u.await(path, "server.status", "ACTIVE")
	u.do("DELETE "+path, "")
	u.await(servers, "servers.#", "0")
}

//test:slow
func TestMigrate_StaysInTheRequestedZone(t *testing.T) {
	a := newWorld(t)
	a.join("fra", "b")
	u := a.admin
	id := u.server("web", u.image("base"), `, "availability_zone": "ams"`)
	path := servers + "/" + id
	if got := u.try("POST "+path+"/action", `{"migrate": null}`); got.status != http.StatusBadRequest || !strings.Contains(got.body, "No valid host") {
		t.Fatalf("with one host in the zone: %d %s", got.status, got.body)
	}
	a.join("ams", "c")
	a.awaitVoters()
	u.do("PUT "+path, `{"server": {"description": "so that no cached list answers"}}`)
	u.act(id, `{"migrate": null}`)
	u.await(path, "server.status", "VERIFY_RESIZE")
	a.awaitJob("migrate", "admin/web", "ams/a", job.Done)
	if got := u.get(path); got.at("server.OS-EXT-SRV-ATTR:host") != "c" || got.at("server.OS-EXT-AZ:availability_zone") != "ams" {
		t.Error(got.body)
	}
	u.act(id, `{"revertResize": null}`)
	u.await(path, "server.status", "ACTIVE")
	if got := u.get(path); got.at("server.OS-EXT-SRV-ATTR:host") != "a" || len(a.jobs("migrate")) != 2 {
		t.Error(got.body, a.jobs("migrate"))
	}
}

//test:slow
func TestEvacuate_TakesAllDisksOrNone(t *testing.T) {
	a := newWorld(t)
	b, _ := a.threeSites()
	u := a.admin
	u.do("POST /compute/v2.1/flavors/nano/os-extra_specs", `{"extra_specs": {"scstore:replicas": "ams,fra"}}`)
	image, ids := u.image("base"), map[string]string{}
	for _, name := range []string{"whole", "partial"} {
		ids[name] = u.server(name, image, `, "availability_zone": "fra"`)
		u.act(ids[name], `{"os-stop": null}`)
		u.await(servers+"/"+ids[name], "server.OS-EXT-STS:task_state", "")
		at := must(a.CreateSnapshot(t.Context(), "admin/"+name+"@copied", nil)).Position
		testkit.Eventually(t, "a has a copy of "+name, func() bool {
			copies := must(a.Get(t.Context(), api.KindVolume, "admin/"+name)).Where.Copies
			return slices.ContainsFunc(copies, func(c api.CopyInfo) bool { return c.Host == "a" && c.Position == at })
		})
	}
	whole, partial := servers+"/"+ids["whole"], servers+"/"+ids["partial"]
	volume := u.make(volumes, "volume", `"size": 1, "availability_zone": "fra"`)
	u.make(partial+"/os-volume_attachments", "volumeAttachment", `"volumeId": %q`, volume)
	b.stop()
	u.await(whole, "server.status", "UNKNOWN")

	if got := u.try("POST "+whole+"/action", `{"evacuate": {}}`); got.status != http.StatusBadRequest {
		t.Fatalf("without another host in its zone: %d %s", got.status, got.body)
	}
	u.act(ids["whole"], `{"evacuate": {"host": "ams"}}`)
	a.awaitJob("evacuate", "admin/whole", "ams/a", job.Done)
	u.await(whole, "server.OS-EXT-SRV-ATTR:host", "a")
	if got := u.get(whole + "/os-instance-actions"); !strings.Contains(got.body, "admin/whole lost") {
		t.Error(got.body)
	}

	u.act(ids["partial"], `{"evacuate": {"host": "ams"}}`)
	a.awaitJob("evacuate", "admin/partial", "ams/a", job.Failed)
	if vm := must(a.VM(t.Context(), "admin/partial")); vm.Host != "fra/b" {
		t.Errorf("a refusal has moved disks: %+v", vm)
	}
	u.do("DELETE "+partial, "")
	u.await(servers, "servers.#", "1")
	if got := u.get(volumes + "/detail"); got.at("volumes.#") != "1" || got.at("volumes.0.status") != "in-use" {
		t.Errorf("while its guest may still run: %s", got.body)
	}
	b.start()
	u.await(volumes+"/"+volume, "volume.status", "available")
	if vms := must(a.VMs(t.Context())); len(vms) != 1 {
		t.Errorf("got %+v", vms)
	}
}

func TestCreate_CountsServersThatAreStillBuilt(t *testing.T) {
	w := newWorld(t)
	u := w.member("ours")
	image := u.image("base")
	create := func(policy string) answer {
		group := u.make("/compute/v2.1/os-server-groups", "server_group", `"name": "g", "policies": [%q]`, policy)
		return u.try("POST "+servers, `{"server": {"name": "web", "imageRef": %q, "flavorRef": "nano", "max_count": 2}, "os:scheduler_hints": {"group": %q}}`, image, group)
	}
	if a := create("anti-affinity"); a.status != http.StatusBadRequest || !strings.Contains(a.body, "must be apart from") || len(w.jobs("create")) != 1 {
		t.Errorf("%d %s, jobs %+v", a.status, a.body, w.jobs("create"))
	}
	w.awaitJob("create", "ours/web-1", "ams/a", job.Done)
	if a := create("soft-anti-affinity"); a.status != http.StatusAccepted {
		t.Fatalf("%d %s", a.status, a.body)
	}
	u.await(servers+"?status=ACTIVE", "servers.#", "3")
}
