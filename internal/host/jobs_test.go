package host

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"scstore/internal/api"
	"scstore/internal/api/job"
	"scstore/internal/testkit"
)

//test:slow
func TestJobs_BelongToTheOwnerOfTheVolume(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	if _, err := a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "b knows the volume", func() bool { _, err := b.Get(ctx, api.KindVolume, "v"); return err == nil })
	atB, atC := api.NewClient(b.o.apiAddr), api.NewClient(c.o.apiAddr)
	defer atB.Close()
	defer atC.Close()
	if _, err := atB.CreateSnapshot(ctx, "v@one", nil); err != nil {
		t.Fatal(err)
	}
	if _, err := atB.Move(ctx, "v", api.Move{To: "fra"}, nil); err != nil {
		t.Fatal(err)
	}
	list, err := atC.Jobs(ctx)
	if err != nil || len(list.Silent) > 0 || len(list.Jobs) != 2 {
		t.Fatalf("got %+v, %v", list, err)
	}
	for n, kind := range []string{"snapshot", "move"} {
		if j := list.Jobs[n]; j.Kind != kind || j.Host != "ams/a" || j.State != job.Done {
			t.Errorf("got %+v, want the %s at ams/a", j, kind)
		}
	}
	if j, err := atC.Job(ctx, list.Jobs[1].ID, 0); err != nil || j.Result.Move.To != "b" {
		t.Errorf("got %+v, %v", j, err)
	}
}

// Each client goes away when it has the id of its job.
//
//test:slow
func TestJobs_EndWithoutTheirClients(t *testing.T) {
	t.Parallel()
	a, b, c := three(t)
	ctx := t.Context()
	for _, name := range []string{"v", "disk"} {
		_, err := a.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 1 << 20})
		must(t, err)
	}
	_, err := a.CreateVM(ctx, api.CreateVM{Name: "m", CPUs: 1, MemoryBytes: 128 << 20, Volumes: []string{"disk"}})
	must(t, err)
	atC := api.NewClient(c.o.apiAddr)
	defer atC.Close()
	for _, request := range [][2]string{
		{"POST /v1/volumes/v@s/snapshot"}, {"POST /v1/volumes/v@s/rollback"}, {"POST /v1/volumes/v/move", `{"to":"lon"}`},
		{"POST /v1/vms/m/migrate", `{"to":"fra"}`}, {"POST /v1/evacuate", `{"from":"fra"}`}, {"GET /v1/doctor"}, {"POST /v1/gc"},
	} {
		id := job.NewID()
		conn, err := net.Dial("unix", b.o.apiAddr.Address)
		must(t, err)
		fmt.Fprintf(conn, "%s HTTP/1.0\r\nScstore-Job: %s\r\nContent-Length: %d\r\n\r\n%s", request[0], id, len(request[1]), request[1])
		for lines := bufio.NewScanner(conn); !strings.Contains(lines.Text(), id); {
			if !lines.Scan() {
				t.Fatalf("%s: no job", request[0])
			}
		}
		must(t, conn.Close())
		var j api.Job
		testkit.Eventually(t, request[0]+" ends", func() bool {
			j, err = atC.Job(ctx, id, 0)
			return err == nil && j.Ended()
		})
		if j.State != job.Done || *j.Result == (api.Result{}) {
			t.Fatalf("%s: %+v, %v", request[0], j, j.Err())
		}
	}
}

//test:slow
func TestMigrateVM_IsOneJobWhoeverAsks(t *testing.T) {
	t.Parallel()
	ctx, a := t.Context(), serveHost(t, Options{Site: "ams", Name: "a"})
	b := a.joined(t, "fra", "b")
	done(a.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: 1 << 20}))
	done(a.CreateVM(ctx, api.CreateVM{Name: "m", CPUs: 1, MemoryBytes: 128 << 20, Volumes: []string{"disk"}}))
	atA := api.NewClient(a.o.apiAddr)
	defer atA.Close()
	done(a.MigrateVM(ctx, "m", api.Migrate{To: "fra"}, nil)) // at the VM's host
	done(a.MigrateVM(ctx, "m", api.Migrate{To: "ams"}, nil)) // at another one
	done(atA.MigrateVM(ctx, "m", api.Migrate{To: "fra"}, nil))
	done(atA.Evacuate(ctx, api.Evacuate{From: "fra"}, nil))
	must(t, b.api.RunJob(ctx, "plan", "", func(ctx context.Context, _ func(done, total int64)) (api.Result, error) {
		_, err := b.MigrateVM(ctx, "m", api.Migrate{To: "fra"}, nil)
		return api.Result{}, err
	}))
	var got []string
	for _, j := range done(atA.Jobs(ctx)).Jobs {
		got = append(got, fmt.Sprint(j.Kind, " ", j.About, " ", j.Host, " ", j.State))
	}
	slices.Sort(got)
	atAms, atFra := "migrate m ams/a done", "migrate m fra/b done"
	if want := []string{"evacuate  ams/a done", atAms, atAms, atAms, atFra, atFra, "plan  fra/b done"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
