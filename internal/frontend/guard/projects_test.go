package guard_test

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
)

// TestProjects_SeeNothingOfEachOther joins two projects in every way, and reads all that a member of one can,
// at another host.
func TestProjects_SeeNothingOfEachOther(t *testing.T) {
	t.Parallel()
	a, b := two(t)
	ctx := t.Context()
	for i, p := range []string{"mine", "secret"} {
		must(a.CreateNetwork(ctx, api.CreateNetwork{Name: p, Subnet: fmt.Sprintf("10.99.%d.0/24", i)}))
		must(a.CreateProject(ctx, api.SetProject{Name: p, Networks: []string{p}}))
		check(t, importImage(ctx, a.Client, p+"/image", mib))
		must(a.CreateVolume(ctx, api.CreateVolume{Name: p + "/v", SizeBytes: mib}))
		must(a.CreateSnapshot(ctx, p+"/v@s", nil))
	}
	for name, base := range map[string]string{"secret/a b": "mine/image", "secret/c": "mine/v@s", "mine/clone": "secret/image", "mine/leaves": "mine/image"} {
		must(a.CreateVolume(ctx, api.CreateVolume{Name: name, From: base}))
	}
	must(a.Rename(ctx, api.KindVolume, "mine/leaves", "secret/came"))
	must(a.CreateVM(ctx, api.CreateVM{Name: "secret/vm", CPUs: 1, MemoryBytes: 128 * mib, Volumes: []string{"mine/clone"}}))
	must(a.CreateVM(ctx, api.CreateVM{Name: "mine/vm", CPUs: 1, MemoryBytes: 128 * mib, Volumes: []string{"secret/came"}}))
	a.user(t, "secretary", "secret", scstore.RoleAdmin)
	token := a.user(t, "ann", "mine", scstore.RoleAdmin)
	ann := b.with(t, token)
	if err := ann.Events(ctx, api.EventFilter{Follow: true, Subject: "ann"}, func(api.Event) error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	must(ann.VM(ctx, "mine/vm"))

	requests := []string{"DELETE /v1/images/mine%2Fimage", "DELETE /v1/volumes/mine%2Fv@s", "DELETE /v1/volumes/mine%2Fclone", "DELETE /v1/vms/mine%2Fvm"}
	for _, endpoint := range api.Endpoints() {
		route := endpoint.Route
		if endpoint.ID == "OpenAPI" { // a constant text, in which the word secret occurs
			continue
		}
		for _, name := range []string{"mine", "mine%2Fimage", "mine%2Fv", "mine%2Fv@s", "mine%2Fclone", "mine%2Fvm"} {
			if strings.HasPrefix(route, "GET") {
				requests = append(requests, strings.Replace(route, "{name}", name, 1))
			}
		}
	}
	var all strings.Builder
	for _, request := range slices.Compact(requests) {
		_, answer := b.raw(t, token, request+"?follow=0&dry_run=1", "")
		if all.WriteString(answer); strings.Contains(answer, "secret") {
			t.Errorf("%s: %s", request, answer)
		}
	}
	for _, own := range []string{`"name":"mine/clone"`, `"about":"mine/v@s"`, "mine/leaves was changed", "10.99.0.0/24", "busy: the reason is in another project"} {
		if !strings.Contains(all.String(), own) {
			t.Errorf("no answer has %s", own)
		}
	}
	if c := must(ann.Cluster(ctx)); len(c.Sites) != 2 || c.Sites[0].Volumes+c.Hosts[0].Volumes+len(c.Groups) != 0 {
		t.Errorf("the cluster: %+v", c)
	}

	jobs := must(a.Jobs(ctx)).Jobs
	hiddenJob := jobs[slices.IndexFunc(jobs, func(j api.Job) bool { return j.About == "secret/v@s" })].ID
	for _, c := range [][3]string{
		{"GET /v1/volumes/?", "secret%2Fv", "nobody%2Fv"},
		{"GET /v1/volumes/?", must(a.Get(ctx, api.KindVolume, "secret/v")).ID.String(), scstore.VolumeID{7}.String()},
		{"GET /v1/networks/?", must(a.Network(ctx, "secret")).ID, "7777"},
		{"GET /v1/jobs/?", hiddenJob, "aaaaaaaaaa"},
		{"POST /v1/jobs/?/cancel", hiddenJob, "aaaaaaaaaa"},
		{"DELETE /v1/user-tokens/?", must(a.UserTokens(ctx))[1].ID, "000000000000"},
	} {
		ask := func(name string) string {
			status, answer := a.raw(t, token, strings.Replace(c[0], "?", name, 1), "")
			return fmt.Sprint(status, strings.ReplaceAll(answer, must(url.PathUnescape(name)), "?"))
		}
		if hidden, missing := ask(c[1]), ask(c[2]); hidden != missing || !strings.HasPrefix(hidden, "404") {
			t.Errorf("%s: of a hidden record %s, of a missing one %s", c[0], hidden, missing)
		}
	}
	for what, err := range map[string]error{
		"clone":   errorOf(ann.CreateVolume(ctx, api.CreateVolume{Name: "mine/x", From: "secret/image"})),
		"create":  errorOf(ann.CreateVolume(ctx, api.CreateVolume{Name: "secret/x", SizeBytes: mib})),
		"dots":    errorOf(ann.Get(ctx, api.KindVolume, "mine/../secret/v")),
		"rename":  errorOf(ann.Rename(ctx, api.KindVolume, "mine/v", "secret/x")),
		"folder":  errorOf(ann.Rename(ctx, api.KindVolume, "mine", "mine2")),
		"diff":    errorOf(ann.Diff(ctx, "mine/v@s", "secret/v@s", 0)),
		"disk":    errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", Volumes: []string{"secret/v"}})),
		"image":   errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", Image: "secret/image"})),
		"network": errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", Image: "mine/image", Networks: []string{"secret"}})),
		"port":    errorOf(ann.AttachPort(ctx, "mine", "x", api.AttachPort{Disk: "secret/v"})),
		"cd":      errorOf(ann.ChangeVM(ctx, "mine/vm", api.ChangeVM{CDROM: new("secret/image")})),
		"attach":  errorOf(ann.ChangeVM(ctx, "mine/vm", api.ChangeVM{Attach: []string{"secret/v"}})),
		"card":    errorOf(ann.ChangeVM(ctx, "mine/vm", api.ChangeVM{AddNetworks: []string{"secret"}})),
		"source":  errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", From: "secret/vm", Snapshot: "s"})),
		"more":    errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", Image: "mine/image", MoreImages: []string{"secret/image"}})),
		"role":    ann.SetRole(ctx, "ann", api.Membership{Project: "secret", Role: scstore.RoleReader}),
	} {
		if !errors.Is(err, scstore.ErrNotFound) {
			t.Errorf("%s: got %v, want ErrNotFound", what, err)
		}
	}
	for what, err := range map[string]error{ // the machine's disk is in the other project
		"snapshot": errorOf(ann.SnapshotVM(ctx, "mine/vm", api.SnapshotVM{Snapshot: "s"})),
		"rollback": errorOf(ann.RollbackVM(ctx, "mine/vm", api.RollbackVM{Snapshot: "s"})),
		"clone":    errorOf(ann.CreateVM(ctx, api.CreateVM{Name: "mine/x", From: "mine/vm", Snapshot: "s"})),
	} {
		if !errors.Is(err, scstore.ErrDenied) {
			t.Errorf("%s: got %v, want ErrDenied", what, err)
		}
	}
}

// BenchmarkNotFound_OfAHiddenRecord asks in turns for a record of another project and for one that does not
// exist, and reports the median time of each answer.
func BenchmarkNotFound_OfAHiddenRecord(b *testing.B) {
	first, second := two(b)
	ctx := b.Context()
	must(first.CreateProject(ctx, api.SetProject{Name: "mine"}))
	must(first.CreateProject(ctx, api.SetProject{Name: "secret"}))
	hidden := must(first.CreateVolume(ctx, api.CreateVolume{Name: "secret/v", SizeBytes: mib}))
	ann := second.with(b, first.user(b, "ann", "mine", scstore.RoleAdmin))
	for by, names := range map[string][2]string{"name": {hidden.Name, "nobody/v"}, "id": {hidden.ID.String(), scstore.VolumeID{7}.String()}} {
		b.Run(by, func(b *testing.B) {
			var took [2][]time.Duration
			for n := 0; b.Loop(); n++ {
				for _, i := range []int{n % 2, 1 - n%2} {
					began := time.Now()
					if _, err := ann.Get(ctx, api.KindVolume, names[i]); !errors.Is(err, scstore.ErrNotFound) {
						b.Fatal(err)
					}
					took[i] = append(took[i], time.Since(began))
				}
			}
			for i, unit := range []string{"hidden-ns", "missing-ns"} {
				slices.Sort(took[i])
				b.ReportMetric(float64(took[i][len(took[i])/2]), unit)
			}
		})
	}
}

//test:slow
func TestQuota_HoldsForTenClientsAtOnce(t *testing.T) {
	t.Parallel()
	a, b := two(t)
	ctx := t.Context()
	token := a.user(t, "ann", "", scstore.RoleOperator)
	clients := []*api.Client{a.with(t, token), b.with(t, token)}
	create := func(c *api.Client, name string) error {
		return errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: mib}))
	}
	machine := func(c *api.Client, name string) error {
		if err := create(c, name); err != nil {
			return err
		}
		return errorOf(c.CreateVM(ctx, api.CreateVM{Name: name, CPUs: 2, MemoryBytes: 128 * mib, Volumes: []string{name}}))
	}
	check(t, importImage(ctx, a.Client, "base", mib))
	for project, c := range map[string]struct {
		quota api.Amount // has room for three
		do    func(c *api.Client, name string) error
	}{
		"volumes":  {api.Amount{Volumes: 3}, create},
		"bytes":    {api.Amount{Bytes: 3 * mib}, create},
		"machines": {api.Amount{Machines: 3}, machine},
		"memory":   {api.Amount{MemoryBytes: 400 * mib}, machine},
		"cpus":     {api.Amount{CPUs: 7}, machine},
		"changes": {api.Amount{CPUs: 10*2 + 3*50}, func(c *api.Client, name string) error {
			if err := machine(c, name); err != nil {
				return err
			}
			return errorOf(c.ChangeVM(ctx, name, api.ChangeVM{CPUs: 2 + 50}))
		}},
		"imports": {api.Amount{Bytes: 3 * mib}, func(c *api.Client, name string) error { return importImage(ctx, c, name, mib) }},
		"clones": {api.Amount{Bytes: 3 * mib}, func(c *api.Client, name string) error {
			return errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: name, From: "base"}))
		}},
		"resizes": {api.Amount{Bytes: 350 * mib}, func(c *api.Client, name string) error {
			if err := create(c, name); err != nil {
				return err
			}
			return errorOf(c.Resize(ctx, name, 100*mib))
		}},
		"renames": {api.Amount{Volumes: 3}, func(c *api.Client, name string) error {
			if err := create(c, "old/"+name+"/v"); err != nil {
				return err
			}
			return errorOf(c.Rename(ctx, api.KindVolume, "old/"+name, name))
		}},
	} {
		must(a.CreateProject(ctx, api.SetProject{Name: project, Quota: c.quota}))
		must(b.SetProject(ctx, api.SetProject{Name: project, Quota: c.quota})) // so that both hosts know it
		var done atomic.Int32
		var all sync.WaitGroup
		for i := range 10 {
			all.Go(func() {
				if err := c.do(clients[i%2], fmt.Sprint(project, "/", i)); err == nil {
					done.Add(1)
				} else if !errors.Is(err, scstore.ErrNoSpace) || !strings.Contains(err.Error(), "quota") {
					t.Errorf("%s: %v", project, err)
				}
			})
		}
		if all.Wait(); done.Load() != 3 {
			t.Errorf("%s: %d clients succeeded, want 3", project, done.Load())
		}
	}
}
