package host

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/internal/cluster/account"
	"scstore/internal/testkit"
)

// withToken returns a client with TLS.
func (r running) withToken(t *testing.T, token string) *api.Client {
	c := api.NewClient(r.SecureAddrs()[0])
	c.Token, c.Limit = token, time.Minute
	t.Cleanup(c.Close)
	return c
}

// lookAtAll asks for every list and description, and expects an answer.
func lookAtAll(t *testing.T, h running, token string) {
	t.Helper()
	names := strings.NewReplacer("/events", "/events?follow=0", "/verdicts", "/verdicts?lost=b", "volumes/{name}", "volumes/there", "images/{name}", "images/base", "vms/{name}", "vms/vm", "networks/{name}", "networks/net", "hosts/{name}", "hosts/b1")
	var all sync.WaitGroup
	defer all.Wait()
	for _, e := range api.Endpoints() {
		path, get := strings.CutPrefix(names.Replace(e.Route), "GET ")
		if e.ID == "History" {
			path += "?name=there"
		}
		if !get || e.Rule.Role > scstore.RoleReader || strings.Contains(path, "{") || e.Response == nil && e.ID != "Metrics" && e.ID != "Events" || e.ID == "Diff" {
			continue
		}
		all.Go(func() {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, h.SecureAddrs()[0].Place()+path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			answer, err := (&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(r)
			if err != nil {
				t.Errorf("%s: %v", path, err)
				return
			}
			defer answer.Body.Close()
			body, _ := io.ReadAll(answer.Body)
			// An empty list of dependents would say that the host can be switched off.
			if (answer.StatusCode == http.StatusOK) == (e.ID == "Dependents") {
				t.Errorf("%s: status %d: %s", path, answer.StatusCode, body)
			}
		})
	}
}

//test:slow
func TestNoMajority_PeopleLogInAndLook(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) { o.APITLS = "https://127.0.0.1:0" }}).open([]string{"a1", "b1", "c1"})
	ctx, a, b := t.Context(), f.hosts["a1"], f.hosts["b1"]
	logIn := func(user string) api.UserToken {
		t.Helper()
		return sure(a.withToken(t, "").Login(ctx, api.Login{User: user, Password: "the password"}))(t)
	}
	want := func(what string, err, sentinel error) {
		t.Helper()
		if !errors.Is(err, sentinel) {
			t.Errorf("%s: %v, want %v", what, err, sentinel)
		}
	}
	looks := func(c *api.Client) error { _, err := c.Cluster(ctx); return err }
	changes := func(c *api.Client, sentinel error) {
		t.Helper()
		_, err := c.CreateVolume(ctx, api.CreateVolume{Name: "new", SizeBytes: diskBytes})
		want("a new volume", err, sentinel)
		_, err = c.NewUserToken(ctx, api.NewUserToken{Password: "the password"})
		want("a token", err, sentinel)
		want("a new password", c.SetPassword(ctx, "ann", api.Password{Old: "the password", New: "another one"}), sentinel)
	}
	for _, name := range []string{"ann", "bob", "eve"} {
		sure(a.AddUser(ctx, api.AddUser{Name: name, Password: "the password", Role: scstore.RoleAdmin}))(t)
	}
	sure(a.CreateNetwork(ctx, api.CreateNetwork{Name: "net", Subnet: "10.9.0.0/24"}))(t)
	sure(b.CreateVolume(ctx, api.CreateVolume{Name: "there", SizeBytes: diskBytes}))(t)
	f.image("b1", "base")
	f.vm("b1", api.CreateVM{Name: "vm"})
	for _, g := range append(cluster.VolumeGroupIDs(), meta.GroupNamespace) {
		f.try(a.cluster.Read(retry.Ensure(ctx), g, func(*meta.State) {}))
	}
	f.off("c1")
	f.off("b1")

	first := logIn("ann") // this host may still take itself for the leader
	testkit.Eventually(t, "a look waits for no leader", func() bool {
		return !slices.ContainsFunc(append(cluster.VolumeGroupIDs(), meta.GroupNamespace), func(g meta.GroupID) bool {
			err := a.cluster.Read(retry.Look(retry.Begin(ctx, time.Millisecond, nil)), g, func(*meta.State) {})
			return !errors.Is(err, scstore.ErrNoMajority) || errors.As(err, new(*retry.LimitError))
		})
	})
	if !first.ReadOnly || first.ExpiresAt.Sub(first.CreatedAt) != account.VisitLife {
		t.Errorf("the login is %+v", first)
	}
	ann, bob, eve := a.withToken(t, first.Text), a.withToken(t, logIn("bob").Text), a.withToken(t, logIn("eve").Text)
	lookAtAll(t, a, first.Text)
	unrelated := func(f api.Finding) bool { return !strings.Contains(f.Message, "quorum") }
	if st := sure(ann.Status(ctx))(t); len(slices.DeleteFunc(st.Alerts, unrelated)) != 1 {
		t.Errorf("the status does not say once that there is no majority: %+v", st.Alerts)
	}
	changes(ann, scstore.ErrNoMajority)

	second := logIn("ann")
	_, err := ann.RemoveUserToken(ctx, second.ID)
	want("the end of another login", err, scstore.ErrNoMajority)
	sure(a.withToken(t, second.Text).RemoveUserToken(ctx, second.ID))(t)
	want("a look after the logout", looks(a.withToken(t, second.Text)), scstore.ErrDenied)
	for range account.MaxVisits {
		logIn("eve")
	}
	want("the oldest of too many logins", looks(eve), scstore.ErrDenied)
	eve = a.withToken(t, logIn("eve").Text)
	testkit.Eventually(t, "guessing is slowed down", func() bool {
		_, err := a.withToken(t, "").Login(ctx, api.Login{User: "eve", Password: "a wrong one"})
		if !errors.Is(err, scstore.ErrBusy) {
			want("a wrong password", err, scstore.ErrDenied)
		}
		return errors.Is(err, scstore.ErrBusy)
	})

	f.serve(Options{Dir: b.o.Dir, Name: "b1", Listen: b.cluster.Status().Listen})
	f.try(a.SetPassword(retry.Begin(ctx, 2*time.Minute, nil), "bob", api.Password{New: "another one"}))
	sure(a.RemoveUser(ctx, "eve", false))(t)
	want("a look after a new password", looks(bob), scstore.ErrDenied)
	want("a look of a removed user", looks(eve), scstore.ErrDenied)
	want("a look at another host", looks(f.hosts["b1"].withToken(t, first.Text)), scstore.ErrDenied)
	want("a look with a majority", looks(ann), nil)
	changes(ann, scstore.ErrDenied)
	if logIn("ann").ReadOnly {
		t.Error("a login with a majority can only look")
	}
}
