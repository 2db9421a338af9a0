package guard_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/host"
	"scstore/internal/testkit"
)

func TestRestrictions_OnlyTheirRoleLiftsThem(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	s, other := two(t)
	must(s.CreateNetwork(ctx, api.CreateNetwork{Name: "blue", Subnet: "10.20.0.0/24"}))
	must(s.CreateProject(ctx, api.SetProject{Name: "p", Networks: []string{"blue"}}))
	ranks := []*api.Client{other.with(t, s.user(t, "tenant", "p", scstore.RoleOperator)), other.with(t, s.user(t, "lead", "p", scstore.RoleAdmin)), other.Client}
	for _, name := range []string{"p/web", "p/db"} {
		must(s.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: mib}))
		must(s.CreateVM(ctx, api.CreateVM{Name: name, CPUs: 1, MemoryBytes: 32 * mib, Volumes: []string{name}}))
	}
	type step func(*api.Client) error
	rule := func(r api.NetRule, remove bool) step {
		return func(c *api.Client) error { return errorOf(c.SetRule(ctx, "blue", r, remove)) }
	}
	policy := func(p api.SetPolicy) step { return func(c *api.Client) error { return errorOf(c.SetPolicy(ctx, p)) } }
	deny, member := api.NetRule{Port: "web", Direction: "out", Traffic: "tcp/25", Deny: true}, api.NetRule{Port: "web", Group: "closed"}
	must(s.SetRule(ctx, "blue", api.NetRule{Group: "closed", Direction: "in", Traffic: "all", Deny: true}, false))
	ams, none := &[]string{"ams"}, &[]string{}
	for name, c := range map[string]struct{ set, lift step }{
		"a deny rule": {rule(deny, false), rule(deny, true)},
		"a group":     {rule(member, false), rule(member, true)},
		"its port":    {rule(deny, false), func(c *api.Client) error { return c.DetachPort(ctx, "blue", "web") }},
		"its card": {rule(deny, false), func(c *api.Client) error {
			return errorOf(c.ChangeVM(ctx, "p/web", api.ChangeVM{RemoveNetworks: []string{"blue"}}))
		}},
		"sites of a folder": {policy(api.SetPolicy{Name: "p/", Sites: ams}), policy(api.SetPolicy{Name: "p/", Sites: none})},
		"sites of a VM":     {policy(api.SetPolicy{Name: "p/web", Sites: ams}), policy(api.SetPolicy{Name: "p/web", Sites: none})},
		"apart":             {policy(api.SetPolicy{Name: "p/web", Apart: &[]string{"p/db"}}), policy(api.SetPolicy{Name: "p/web", Apart: none})},
		"hours":             {policy(api.SetPolicy{Name: "p/web", Hours: new("01:00-02:00")}), policy(api.SetPolicy{Name: "p/web", Hours: new("")})},
		"schedule off":      {policy(api.SetPolicy{Name: "p/web", Mode: new("off")}), policy(api.SetPolicy{Name: "p/web", Mode: new("")})},
	} {
		t.Run(name, func(t *testing.T) {
			for i, setter := range ranks {
				must(other.ChangeVM(ctx, "p/web", api.ChangeVM{AddNetworks: []string{"blue"}}))
				check(t, c.set(setter))
				for j, lower := range ranks[:i] {
					check(t, c.set(lower)) // that does not make it theirs
					if err := c.lift(lower); !errors.Is(err, scstore.ErrDenied) {
						t.Fatalf("rank %d lifts what rank %d has set: %v", j, i, err)
					}
				}
				check(t, c.lift(setter))
			}
		})
	}
	t.Run("a clone has them too", func(t *testing.T) {
		must(s.ChangeVM(ctx, "p/web", api.ChangeVM{AddNetworks: []string{"blue"}}))
		check(t, errors.Join(rule(deny, false)(s.Client), rule(member, false)(s.Client), policy(api.SetPolicy{Name: "p/web", Sites: ams})(s.Client)))
		tenant := s.with(t, ranks[0].Token)
		must(tenant.SnapshotVM(ctx, "p/web", api.SnapshotVM{Snapshot: "s"}))
		must(tenant.CreateVM(ctx, api.CreateVM{Name: "p/copy", From: "p/web", Snapshot: "s"}))
		deny.Port, member.Port = "copy", "copy"
		for i, lift := range []step{rule(deny, true), rule(member, true), policy(api.SetPolicy{Name: "p/copy", Sites: none})} {
			if err := lift(tenant); !errors.Is(err, scstore.ErrDenied) {
				t.Errorf("restriction %d: %v", i, err)
			}
		}
	})
}

func TestTokens_NothingOutlivesItsParent(t *testing.T) {
	t.Parallel()
	const password = "of a test"
	ctx, s := t.Context(), serve(t, host.Options{})
	must(s.AddUser(ctx, api.AddUser{Name: "ann", Password: password, Role: scstore.RoleOperator}))
	parent := must(s.NewUserToken(ctx, api.NewUserToken{User: "ann", Valid: time.Hour}))
	ann := s.with(t, parent.Text)
	child := must(ann.NewUserToken(ctx, api.NewUserToken{}))
	cert, _, err := s.with(t, child.Text).Certify(ctx, "ann")
	if err != nil || !child.ExpiresAt.Equal(parent.ExpiresAt) || !cert.ExpiresAt.Equal(parent.ExpiresAt) {
		t.Errorf("a token until %v gives one until %v and a certificate until %v, %v", parent.ExpiresAt, child.ExpiresAt, cert.ExpiresAt, err)
	}
	long := func(password string) int {
		status, _ := s.raw(t, parent.Text, "POST /v1/user-tokens", fmt.Sprintf(`{"valid_ns": %d, "note": "long", "password": %q}`, 1000*time.Hour, password))
		return status
	}
	if none, wrong, right := long(""), long("another one"), long(password); none < 400 || wrong < 400 || right != 201 {
		t.Errorf("a longer token: %d without the password, %d with a wrong one, %d with it", none, wrong, right)
	}
	must(s.RemoveUserToken(ctx, parent.ID))
	if left := must(s.UserTokens(ctx)); len(left) != 1 || left[0].Note != "long" {
		t.Errorf("after the revocation: %+v", left)
	}
}

func TestLogin_FailuresAreEventsWithinALimit(t *testing.T) {
	t.Parallel()
	s := serve(t, host.Options{})
	const attempts = 100
	for range attempts {
		s.raw(t, "", "POST /v1/login", `{"user": "my-password", "password": "ann"}`)
	}
	admin, told := s.user(t, "last", "", scstore.RoleAdmin), ""
	testkit.Eventually(t, "the events are written", func() bool {
		_, told = s.raw(t, admin, "GET /v1/events?follow=0", "")
		return strings.Contains(told, "last was added")
	})
	if n := strings.Count(told, "failed to log in"); n == 0 || n == attempts || strings.Contains(told, "my-password") {
		t.Errorf("%d events: %s", n, told)
	}
}
