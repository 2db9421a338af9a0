package api_test

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"scstore/internal/api"
)

// fetch sends a request such as "GET /v1/jobs" as a program of another language would, with headers as names and values.
func fetch(t *testing.T, c *api.Client, request string, header ...string) (status int, content, body string) {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(t.Context(), method, "http://scstore"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Add(header[i], header[i+1])
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", c.Addr().Address)
	}}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, resp.Header.Get("Content-Type"), string(text)
}

// sparse answers with as many nil values as it can.
type sparse struct{ api.Service }

func (sparse) GC(context.Context, func(done, total int64)) (api.GC, error) {
	return api.GC{FreedBytes: 7}, nil
}

func (sparse) HostList(context.Context) ([]api.Peer, error) {
	return []api.Peer{{Name: "silent", State: "active"}, {Name: "here", State: "active", Figures: &api.Figures{CPUs: 2}}}, nil
}

func (s sparse) Cluster(ctx context.Context) (api.Cluster, error) {
	hosts, err := s.HostList(ctx)
	return api.Cluster{Hosts: hosts}, err
}

func (sparse) Events(_ context.Context, which api.EventFilter, f func(api.Event) error) error {
	if e := (api.Event{Kind: api.EventVM, Text: "it happened"}); which.Matches(e) && !which.Follow {
		return f(e)
	}
	return nil
}

func TestJobs_AnswerWithOneDocumentIfAcceptPrefersThat(t *testing.T) {
	c, _ := serveService(t, sparse{newMemory()})
	for _, row := range []struct {
		query, accept string
		document      bool
	}{
		{"", "", false}, {"", "*/*", false}, {"", "text/html", false}, {"", "application/*", false}, {"", "application/x-ndjson", false},
		{"", "application/json, application/x-ndjson", false}, {"", "application/json;q=0", false}, {"", "application/json;q=0.5, */*", false},
		{"", "application/json", true}, {"", "Application/JSON; charset=utf-8", true}, {"", "application/json, text/plain, */*", true},
		{"", "application/x-ndjson;q=0.1, application/json;q=0.9", true},
		{"?stream=true", "application/json", false}, {"?stream=false", "application/x-ndjson", true},
	} {
		_, content, body := fetch(t, c, "POST /v1/gc"+row.query, "Accept", row.accept)
		var gc api.GC
		if got := json.Unmarshal([]byte(body), &gc) == nil && gc.FreedBytes == 7; got != row.document || got != (content == "application/json") {
			t.Errorf("%+v: %s %s", row, content, body)
		}
	}
}

func TestAnswers_HaveEmptyListsAndAllPromisedMembers(t *testing.T) {
	c, _ := serveService(t, sparse{newMemory()})
	for _, path := range []string{"/v1/cluster", "/v1/hosts"} {
		if _, _, body := fetch(t, c, "GET "+path); strings.Contains(body, "null") || strings.Count(body, `"cpus"`) != 2 {
			t.Errorf("%s: %s", path, body)
		}
	}
	if hosts, err := c.HostList(t.Context()); err != nil || hosts[0].Figures != nil || hosts[1].CPUs != 2 {
		t.Errorf("the client reads %+v, %v", hosts, err)
	}

	inspect := api.Inspect // the next answer is the one exception from the document
	api.Inspect = nil
	defer func() { api.Inspect = inspect }()
	if _, _, body := fetch(t, c, "GET /v1/hosts", "Scstore-Timeout", "0s"); strings.Count(body, `"cpus"`) != 1 {
		t.Errorf("the client of release 0.3 would take the silent host for one that answers: %s", body)
	}
}

func TestConforming_LeavesItsArgumentAlone(t *testing.T) {
	shared := &api.VM{SnapshotDisks: map[string][]api.VMDisk{"s": nil}, Guest: &api.VMGuest{}}
	list := []*api.VM{shared}
	before, _ := json.Marshal(list)
	filled, _ := json.Marshal(api.Conforming(list))
	if after, _ := json.Marshal(list); string(after) != string(before) || strings.Contains(string(filled), "null") {
		t.Errorf("%s became %s, and its copy is %s", before, after, filled)
	}
}

func TestFilters_MatchOrAreRefused(t *testing.T) {
	c, _ := serveService(t, sparse{newMemory()})
	for request, want := range map[string]int{
		"GET /v1/jobs?state=running": 200, "GET /v1/jobs?state=runing": 400, "GET /v1/jobs?state=done&state=failed": 400, "GET /v1/jobs?kind=move": 400,
		"GET /v1/volumes?name=a": 400, "GET /v1/volumes?name=a;b": 400, "GET /v1/volumes?name=": 200, "GET /v1/volumes?stream=false&dry_run=1": 200,
		"DELETE /v1/volumes/v?dryrun=1": 400, "DELETE /v1/networks/blue?dry_run=1": 400, "GET /v1/events?kind=volumes": 400, "GET /v1/events?follow=never": 400,
	} {
		if status, _, body := fetch(t, c, request); status != want {
			t.Errorf("%s: %d %s", request, status, body)
		}
	}
	for _, query := range []string{"kind=machine&follow=0", "kind=vm&follow=False"} {
		if _, _, body := fetch(t, c, "GET /v1/events?"+query); !strings.Contains(body, "it happened") {
			t.Errorf("%s: %s", query, body)
		}
	}
}
