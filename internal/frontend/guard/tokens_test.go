package guard_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"syscall"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/host"
)

func TestTokens_AreCheckedByEachHostAlone(t *testing.T) {
	t.Parallel()
	a, b := two(t)
	ctx := t.Context()
	good, ofRemoved := a.user(t, "ann", "", scstore.RoleReader), a.user(t, "bob", "", scstore.RoleReader)
	revoked := must(a.NewUserToken(ctx, api.NewUserToken{User: "ann"}))
	must(b.RemoveUserToken(ctx, revoked.ID))
	must(b.RemoveUser(ctx, "bob", false))
	b.user(t, "bob", "", scstore.RoleAdmin)
	for what, token := range map[string]string{
		"none": "", "cut": good[:len(good)-1], "revoked": revoked.Text, "of a former user of that name": ofRemoved,
		"expired": must(a.NewUserToken(ctx, api.NewUserToken{User: "ann", Valid: time.Nanosecond})).Text,
		"foreign": serve(t, host.Options{}).user(t, "ann", "", scstore.RoleAdmin),
	} {
		if status, answer := b.raw(t, token, "GET /v1/volumes", ""); status != http.StatusUnauthorized {
			t.Errorf("%s: %d %s", what, status, answer)
		}
	}
	a.stop()
	if _, err := b.with(t, good).List(ctx, api.KindVolume); err != nil {
		t.Errorf("without a majority, and without the host that made the token: %v", err)
	}
}

func TestRequests_EndWithTheirRights(t *testing.T) {
	t.Parallel()
	h := serve(t, host.Options{})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for user, lose := range map[string]func() error{
		"ann": func() error { return errorOf(h.RemoveUser(ctx, "ann", false)) },
		"bob": func() error { return h.SetRole(ctx, "bob", api.Membership{}) },
	} {
		once := sync.OnceValue(lose)
		err := h.with(t, h.user(t, user, "", scstore.RoleReader)).Events(ctx, api.EventFilter{Follow: true}, func(api.Event) error { return once() })
		if !errors.Is(err, scstore.ErrUnreachable) {
			t.Errorf("%s: got %v, want the end of the answer", user, err)
		}
	}
}

// BenchmarkToken_OfAnotherHost asks 1,000 times a second. The processor time is that of both hosts and the client.
func BenchmarkToken_OfAnotherHost(b *testing.B) {
	first, second := two(b)
	for way, c := range map[string]*api.Client{"socket": second.Client, "token": second.with(b, first.user(b, "ann", "", scstore.RoleReader))} {
		b.Run(way, func(b *testing.B) {
			used := func() int64 {
				var u syscall.Rusage
				check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
				return u.Utime.Nano() + u.Stime.Nano()
			}
			before, next := used(), time.Now()
			for b.Loop() {
				must(c.List(b.Context(), api.KindImage))
				next = next.Add(time.Millisecond)
				time.Sleep(time.Until(next))
			}
			b.ReportMetric(float64(used()-before)/float64(b.N), "cpu-ns/op")
		})
	}
}
