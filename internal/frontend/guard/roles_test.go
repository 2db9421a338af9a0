package guard_test

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/frontend/guard"
	"scstore/internal/host"
)

var rewrite = flag.Bool("rewrite", false, "write the lists of docs/roles.md")

// TestGolden_RolesOfRoutes tries each route with each role at a real host, and compares the answers with the
// lists for users. The records in the paths do not exist, and the bodies are malformed.
func TestGolden_RolesOfRoutes(t *testing.T) {
	t.Parallel()
	h, ctx := serve(t, host.Options{}), t.Context()
	must(h.CreateNetwork(ctx, api.CreateNetwork{Name: "blue", Subnet: "10.99.0.0/24"}))
	must(h.CreateProject(ctx, api.SetProject{Name: "prod", Networks: []string{"blue"}}))
	must(h.CreateProject(ctx, api.SetProject{Name: "other"}))
	tokens := []string{"", h.user(t, "idle", "", scstore.RoleNone), h.user(t, "stranger", "other", scstore.RoleAdmin)}
	for _, project := range []string{"prod", ""} {
		for role := scstore.RoleReader; role <= scstore.RoleAdmin; role++ {
			tokens = append(tokens, h.user(t, project+role.String(), project, role))
		}
	}
	tokens = append(tokens, h.user(t, "monitor", "", scstore.RoleMonitor))
	routes := map[string][]string{} // by audience.admitted
	fill := strings.NewReplacer("networks/{name}", "networks/blue", "{name}", "prod%2Fnone", "{dir}", url.PathEscape(t.TempDir()+"/no/folder"), "{$}", "", "{", "", "}", "")
	for _, endpoint := range api.Endpoints() {
		route := endpoint.Route
		body, admitted := "", ""
		if route[0] == 'P' {
			body = "{"
		}
		for _, token := range tokens {
			_, answer := h.raw(t, token, fill.Replace(route)+"?follow=0&seconds=1", body)
			switch {
			case strings.Contains(answer, "of different versions"):
				t.Fatalf("%s has a rule, and no handler", route)
			case strings.Contains(answer, `"code":"denied"`), strings.Contains(answer, "outside of your projects"):
				admitted += "0"
			default:
				admitted += "1"
			}
		}
		routes[admitted] = append(routes[admitted], route)
	}
	lists := ""
	for _, a := range audiences {
		lists += fmt.Sprintf("\n## %s\n\n    %s\n", a.title, strings.Join(routes[a.admitted], "\n    "))
		delete(routes, a.admitted)
	}
	if len(routes) > 0 {
		t.Errorf("these routes admit accounts that no heading describes: %v", routes)
	}
	const path = "../../../docs/roles.md"
	page := string(must(os.ReadFile(path)))
	text, _, _ := strings.Cut(page, "\n## ")
	if *rewrite {
		check(t, os.WriteFile(path, []byte(text+lists), 0o644))
	} else if page != text+lists {
		t.Errorf("%s differs from the answers; if they are right, run make golden:\n%s", path, lists)
	}
}

// audience is a heading of docs/roles.md. admitted has a digit for each of these callers: one without an account, one without a
// role, the admin of another project, the three roles in the project, the three in the cluster, and a monitor.
type audience struct{ admitted, title string }

var audiences = []audience{
	{"1111111111", "No account"},
	{"0111111111", "Any account"},
	{"0011111111", "Monitor, or reader of any project"},
	{"0000001111", "Monitor, or reader of the cluster"},
	{"0011111110", "Reader of any project"},
	{"0010110110", "Operator of any project"},
	{"0010010010", "Admin of any project"},
	{"0001111110", "Reader of the project"},
	{"0000110110", "Operator of the project"},
	{"0000001110", "Reader of the cluster"},
	{"0000000110", "Operator of the cluster"},
	{"0000000010", "Admin of the cluster"},
}

// leastRoles has the calls of the service by the least role that passes the guard, for the name prod/x.
var leastRoles = map[string]string{
	"none": "Known LogEnds Login NameOf Projects RemoveUserToken UserTokens Users",
	"any reader": "BackupStatus HistoryPolicies ListRemoved Limits Defaults Grades Safety WhatIf Decisions Policies Demand " +
		"HostList Addresses Cluster Events Flows List NBD Networks VMs VMUsage",
	"reader": "ListBackups History Space Schedule Diff Get Network OpenSource Placement VM VMChart VMHistory",
	"operator": "SetBackupPolicy BackUp RestoreBackup VerifyBackups SetHistory Undelete Purge Drill Announce CancelAnnouncement " +
		"CreateSnapshots Flatten SetLimit SetDefault SetPolicy SetDNS SetRule BeginImport ChangeVM Screen SnapshotVM " +
		"RollbackVM Console CreateSnapshot CreateVM CreateVolume DetachPort MigrateVM PlaceVM Move Promote Remove " +
		"RemoveVM Rename PreviewRename Resize Rollback SetPlacement UnsetPlacement StartVM StopVM PauseVM PreviewPlacement",
	"cluster reader": "HostChart LocalUsers VolumeWriters Dependents Measure FitVM Offers Status Traffic",
	"cluster operator": "FailBack FailOver " +
		"Maintain ApplySchedule DrainHost AttachAddress SetRouting SetGateway CreateNetwork Doctor Evacuation Expose GC " +
		"RemoveNetwork Scrub Unexpose",
	"cluster admin": "LibvirtHook SetLibvirt Acquire AddDemand AddAddress RemoveAddress AddUser AttachPort Certify Claim Disconnect CreateProject Mount NewToken NewUserToken Publish RemoveHost RemoveProject RemoveSite RemoveToken " +
		"ReplaceAuthority OfferToLibvirt " +
		"AddBackupTarget SetBackupTarget TestBackupTarget RemoveBackupTarget RemoveBackups RemoveUser SetPassword SetProject SetRole Tokens Unmount",
}

// reaches reports whether a call gets past the guard. Nothing is behind it, so such a call panics.
func reaches(ctx context.Context, name string) (yes bool) {
	call := reflect.ValueOf(guard.New(nil, nil, nil)).MethodByName(name)
	var args []reflect.Value
	for in := range call.Type().Ins() {
		arg := reflect.New(in).Elem()
		switch in.Kind() {
		case reflect.Interface:
			arg.Set(reflect.ValueOf(ctx))
		case reflect.String:
			arg.SetString("prod/x")
		case reflect.Struct:
			for _, visible := range reflect.VisibleFields(in) {
				if field := arg.FieldByIndex(visible.Index); field.Kind() == reflect.String {
					field.SetString("prod/x")
				} else if list, ok := field.Addr().Interface().(*[]string); ok {
					*list = []string{"prod/x"}
				}
			}
		}
		args = append(args, arg)
	}
	defer func() { yes = recover() != nil }()
	call.Call(args)
	return false
}

func TestGuard_NeedsNoServerToRefuse(t *testing.T) {
	in := func(role scstore.Role) caller.Rights {
		return caller.Rights{Projects: map[string]scstore.Role{"prod": role}, Networks: map[string]scstore.Role{"prod/x": role}}
	}
	roles := []string{"none", "any reader", "reader", "operator", "admin", "cluster reader", "cluster operator", "cluster admin"}
	rights := []caller.Rights{{}, {Projects: map[string]scstore.Role{"other": scstore.RoleAdmin}}, in(1), in(2), in(3), {Cluster: 1}, {Cluster: 2}, {Cluster: 3}}
	ctx := caller.Via(t.Context(), scstore.StoreID{1}) // some calls are only for hosts
	for m := range reflect.TypeFor[api.Service]().Methods() {
		least := roles[slices.IndexFunc(rights, func(r caller.Rights) bool { return reaches(caller.As(ctx, "ann", r), m.Name) })]
		if !slices.Contains(strings.Fields(leastRoles[least]), m.Name) {
			t.Errorf("%s passes from %q on", m.Name, least)
		}
	}
}
