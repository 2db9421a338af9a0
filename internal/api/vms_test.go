package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"testing"

	"scstore"
	"scstore/internal/api"
)

func (m *memory) FitVM(_ context.Context, needs api.VMNeeds) error {
	if needs != (api.VMNeeds{MemoryBytes: 1 << 30, Model: "new", Cards: true, Accel: "kvm", Vendor: "Intel", PostCopy: true}) {
		return fmt.Errorf("it needs %+v: %w", needs, scstore.ErrNoSpace)
	}
	return m.fail
}

func (m *memory) Evacuation(_ context.Context, from, to string) (api.Evacuation, error) {
	return api.Evacuation{VMs: []api.EvacuatedVM{{VM: "web1", From: from, To: []string{to, "c"}, MemoryBytes: 1}}}, m.fail
}

func TestVMs_ChoiceOfAHostCrossesTheInterface(t *testing.T) {
	c := serveHosts(t, newMemory()) // which may ask for the first, and not for the second
	needs := api.VMNeeds{MemoryBytes: 1 << 30, Model: "new", Cards: true, Accel: "kvm", Vendor: "Intel", PostCopy: true}
	if err := c.FitVM(t.Context(), needs); err != nil {
		t.Error(err)
	}
	if err := c.FitVM(t.Context(), api.VMNeeds{}); !errors.Is(err, scstore.ErrNoSpace) {
		t.Errorf("a VM that does not fit: %v", err)
	}
	if _, err := c.Evacuate(t.Context(), api.Evacuate{From: "a"}, nil); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a host plans for another one: %v", err)
	}
}

// choosy is a service in which host b refuses VMs.
type choosy struct {
	*memory
	refusal error
}

func (s choosy) MigrateVM(_ context.Context, name string, req api.Migrate, _ func(done, total int64)) (api.Migration, error) {
	if req.To == "b" {
		return api.Migration{}, s.refusal
	}
	return api.Migration{VM: name, To: req.To, BytesPerSecond: req.BytesPerSecond}, nil
}

func TestEvacuate_TriesTheNextHostIfTheReasonIsTheHost(t *testing.T) {
	for _, refusal := range scstore.Sentinels() {
		c, _ := serveOptions(t, api.Options{Service: choosy{newMemory(), refusal}})
		got, err := c.Evacuate(t.Context(), api.Evacuate{From: "a", To: "b", Parallel: 2, BytesPerSecond: 10}, nil)
		jobs, listed := c.Jobs(t.Context())
		if err != nil || listed != nil {
			t.Fatal(err, listed)
		}
		switch {
		case slices.Contains([]error{scstore.ErrNoSpace, scstore.ErrUnreachable, scstore.ErrNotFound, scstore.ErrVersion}, refusal):
			if want := (&api.Migration{VM: "web1", To: "c", BytesPerSecond: 5}); !reflect.DeepEqual(got.VMs[0].Migration, want) || jobs.Jobs[0].Err() != nil {
				t.Errorf("%v: got %+v, jobs %+v", refusal, got, jobs)
			}
		default:
			if !errors.Is(got.Err(), refusal) || !errors.Is(jobs.Jobs[0].Err(), refusal) {
				t.Errorf("%v: got %+v, jobs %+v", refusal, got, jobs)
			}
		}
	}
}

// Release 0.1 has no such call.
func TestClient_NamesTheReleaseIfTheHostDoesNotKnowACall(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_, _ = fmt.Fprintf(w, `{"code":"not_found","message":"%s \"%s\": not found","hint":"compare"}`, r.Method, r.URL.Path) // the client reads it
	}))
	defer old.Close()
	c := api.NewClient(api.Addr{Network: "tcp", Address: old.Listener.Addr().String()})
	_, err := c.Evacuate(t.Context(), api.Evacuate{From: "a"}, nil)
	if hint, ok := errors.AsType[*scstore.HintError](err); !errors.Is(err, scstore.ErrVersion) || !ok || hint.Hint == "compare" {
		t.Errorf("got %v, want ErrVersion and a hint", err)
	}
}
