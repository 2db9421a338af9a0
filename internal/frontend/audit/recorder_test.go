package audit

import (
	"context"
	"slices"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/api/caller"
)

// service is a part of a service.
type service struct {
	api.Service
	err error
}

func (s service) Rename(context.Context, api.Kind, string, string) (api.Volume, error) {
	return api.Volume{Kind: api.KindFolder}, s.err
}

func (s service) Remove(context.Context, api.Kind, string, api.RemoveOptions) (api.Removal, error) {
	return api.Removal{Volume: api.Volume{Kind: api.KindSnapshot}}, s.err
}

func TestRecorder_TellsOfChangesAlone(t *testing.T) {
	var told []string
	tell := func(_ context.Context, e api.Event) { told = append(told, e.Text) }
	for _, err := range []error{scstore.ErrNotFound, nil, scstore.ErrIndeterminate} {
		s := Record(service{err: err}, tell)
		_, _ = s.Rename(t.Context(), api.KindVolume, "prod", "test")
		_, _ = s.Remove(t.Context(), api.KindVolume, "a@b", api.RemoveOptions{DryRun: true})
		_, _ = s.Remove(caller.Via(t.Context(), scstore.StoreID{1}), api.KindVolume, "a@b", api.RemoveOptions{})
		_, _ = s.Remove(t.Context(), api.KindVolume, "a@b", api.RemoveOptions{})
	}
	const unknown = " may have changed: the outcome of a request is unknown"
	if want := []string{"folder prod was renamed to test", "snapshot a@b was removed", "folder prod" + unknown, "snapshot a@b" + unknown}; !slices.Equal(told, want) {
		t.Errorf("told %q, want %q", told, want)
	}
}
