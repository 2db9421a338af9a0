package audit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// recorder is a service that records each change that it makes, as the endpoint's declaration describes it.
type recorder struct {
	api.Calls
	api.Direct
	tell   func(context.Context, api.Event)
	logins *failedLogins
}

// Record returns a service that does what s does, and passes each change to tell when it is done.
func Record(s api.Service, tell func(context.Context, api.Event)) api.Service {
	r := &recorder{Direct: s, tell: tell, logins: newFailedLogins()}
	r.Calls = api.Intercept(s, func(ctx context.Context, call api.Call) error {
		err := call.Do(ctx)
		r.record(ctx, err, call.Change())
		return err
	})
	return r
}

// record records a change, unless it failed, or another host asked for it: that one records it.
func (r *recorder) record(ctx context.Context, err error, c api.Change) {
	_, passedOn := caller.Host(ctx)
	switch {
	case c.What == "", passedOn, err != nil && !errors.Is(err, scstore.ErrIndeterminate):
		return
	case err != nil:
		c = api.Change{Kind: cmp.Or(c.Kind, string(api.KindVolume)), Subject: c.Subject, What: "may have changed: the outcome of a request is unknown"}
	}
	fields := map[string]string{}
	for pair := range slices.Chunk(c.Fields, 2) {
		if pair[1] != "" {
			fields[pair[0]] = pair[1]
		}
	}
	r.tell(ctx, api.Event{Kind: c.Kind, Subject: c.Subject, Text: strings.Join([]string{c.Kind, c.Subject, c.What}, " "), Fields: fields})
}

func (r *recorder) BeginImport(ctx context.Context, name, beside string, sizeBytes int64) (api.Import, error) {
	i, err := r.Direct.BeginImport(ctx, name, beside, sizeBytes)
	if err != nil {
		return nil, err
	}
	return recordedImport{i, r, name}, nil
}

// recordedImport records an image when it gets its name.
type recordedImport struct {
	api.Import
	r    *recorder
	name string
}

func (i recordedImport) Commit(ctx context.Context) (api.Volume, error) {
	v, err := i.Import.Commit(ctx)
	i.r.record(ctx, err, api.Change{Kind: string(api.KindImage), Subject: i.name, What: "was imported", Fields: []string{"size_bytes", strconv.FormatInt(v.SizeBytes, 10)}})
	return v, err
}
