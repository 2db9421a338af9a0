package main

import (
	"context"

	"scstore"
	"scstore/client"
	"scstore/fs/fusefs"
	"scstore/propagate/reuse"
)

// The releases 0.3 and 0.4 differ in these places, so accepted.txt exempts them. This file compiles only as long as the
// usual code for both releases does.

var _ = func(ctx context.Context, c *client.Client, g *reuse.Getter) {
	_, _ = c.GC(ctx)
	_, _ = c.GC(ctx, nil)
	_, _ = c.GC(ctx, func(int64, int64) {})
	_, _, _ = g.Awaited, g.Staging, g.Nearby
}

var _ fusefs.SharedFile = interface {
	fusefs.File
	Outdated() bool
	Append(context.Context, []byte, int64) error
}(nil)

var _ reuse.Host = interface {
	Project(scstore.VolumeID) string
	MayReuse(string, scstore.VolumeID) bool
	ReadBlock(reuse.Place, []byte) bool
	Prepare(context.Context, uint64)
}(nil)
