package api

import (
	"context"
	"strings"

	"scstore/internal/api/caller"
)

// Spacing counts stored data.
type Spacing interface {
	// Space counts the stored data at the hosts. It reads their maps, and no data. Errors: ErrNotFound.
	Space(ctx context.Context, q SpaceQuery) (Space, error)
}

var getSpace = declare(op[SpaceQuery, Space]{
	id: "Space", route: "GET /v1/space", rule: need(reader, InAny).orHost(),
	also: func(ctx context.Context, in SpaceQuery) error {
		if in.Name == "/" { // all that the caller sees
			return nil
		}
		if !strings.Contains(in.Name, "/") && caller.Need(ctx, reader, in.Name+"/") == nil { // the folder of a project
			return nil
		}
		return caller.Need(ctx, reader, in.Name)
	},
	serve: func(ctx context.Context, s Service, in SpaceQuery) (Space, error) { return s.Space(ctx, in) },
})

// Space counts what hosts, projects, volumes and snapshots store.
func (c Calls) Space(ctx context.Context, q SpaceQuery) (Space, error) {
	return getSpace.call(ctx, c, q)
}
