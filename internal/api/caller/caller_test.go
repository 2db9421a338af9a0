package caller_test

import (
	"context"
	"testing"

	"scstore"
	"scstore/internal/api/caller"
)

func TestOf_IsWhoAsked(t *testing.T) {
	ctx := context.Background()
	if got := caller.Of(ctx); got != "" {
		t.Errorf("nobody asked: got %q", got)
	}
	if got := caller.Of(caller.With(ctx, "root@ams1")); got != "root@ams1" {
		t.Errorf("got %q", got)
	}
}

func TestHost_IsTheHostThatAsks(t *testing.T) {
	ctx := caller.With(context.Background(), "alice")
	if _, yes := caller.Host(ctx); yes {
		t.Error("a user is taken for a host")
	}
	if id, yes := caller.Host(caller.Via(ctx, scstore.StoreID{1})); !yes || id != (scstore.StoreID{1}) {
		t.Errorf("got %v, %v", id, yes)
	}
}
