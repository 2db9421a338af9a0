// Package caller carries who asks for something, from the front end at which they ask to what is carried
// out, recorded and reported.
package caller

import (
	"context"

	"scstore"
)

type (
	key     struct{}
	hostKey struct{}
)

// With returns a context for what somebody asks for. name is an account, or a user of a host's
// machine, as in "root@ams1".
func With(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, key{}, name)
}

// Of returns the name of who asks. It is empty for what scstore does by itself.
func Of(ctx context.Context) string {
	name, _ := ctx.Value(key{}).(string)
	return name
}

// Via returns a context for what another host of the cluster asks for, which somebody asked first.
func Via(ctx context.Context, host scstore.StoreID) context.Context {
	return context.WithValue(ctx, hostKey{}, host)
}

// Host returns the host that asks, and whether one does. What it asks for is not passed on to a
// third host.
func Host(ctx context.Context) (id scstore.StoreID, yes bool) {
	id, yes = ctx.Value(hostKey{}).(scstore.StoreID)
	return id, yes
}
