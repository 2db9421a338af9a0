package family_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/control"
	"scstore/internal/control/controltest"
	"scstore/internal/control/family"
)

// withAVM returns a cluster in which the VM web has the disks web and data/logs, beside the volume data/other.
func withAVM(t *testing.T) (*controltest.Cluster, family.Finder) {
	c := controltest.NewCluster(t, "a1")
	for _, name := range []string{"data/logs", "web", "data/other"} {
		c.CreateVolume(name, "a1")
	}
	c.CreateVM("web", "web", "data/logs")
	return c, family.Finder{Log: c}
}

func TestFinder_NamedFindsTheWholeFamily(t *testing.T) {
	c, finder := withAVM(t)
	for _, row := range []struct {
		name string
		of   api.Subject
		want string
		err  error
	}{
		{name: "web", want: "web [web data/logs] true"},
		{name: "web", of: api.SubjectVolume, want: "web [web data/logs] false"},
		{name: "data/logs", want: "web [web data/logs] false"},
		{name: "data/other", want: "data/other [data/other] false"},
		{name: "data/other", of: api.SubjectVM, err: scstore.ErrNotFound},
		{name: "data", err: scstore.ErrInvalid},
		{name: "", err: scstore.ErrNotFound},
	} {
		match, err := finder.Named(row.name, row.of)
		got := fmt.Sprint(match.Name, " ", match.Paths, " ", match.NamesAVM)
		if !errors.Is(err, row.err) || err == nil && (got != row.want || match.Volume != c.ID(row.name)) {
			t.Errorf("%q as %q: got %s and %v, want %s and %v", row.name, row.of, got, err, row.want, row.err)
		}
	}
}

func TestTask_ReconcilesTheFamilyOfAChangedDiskAndNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, finder := withAVM(t)
		var mu sync.Mutex
		var names []string
		reconciled := func() []string {
			controltest.Pass(time.Second)
			mu.Lock()
			defer mu.Unlock()
			list := slices.Compact(slices.Sorted(slices.Values(names)))
			names = nil
			return list
		}
		controltest.NewHost().Run(t, c, finder.NewQueue(family.Task{
			Candidates: func() family.Selector { return family.Every },
			Reconcile: func(_ context.Context, f *family.Family) (control.Result, error) {
				mu.Lock()
				defer mu.Unlock()
				names = append(names, f.Name)
				return control.Result{}, nil
			},
		}))
		if got := reconciled(); !slices.Equal(got, []string{"data/other", "web"}) {
			t.Errorf("at the start: %q", got)
		}
		c.Apply(controltest.Group, meta.Resize{ID: c.ID("data/logs"), SizeBytes: 1 << 30})
		if got := reconciled(); !slices.Equal(got, []string{"web"}) {
			t.Errorf("after a change of the second disk: %q", got)
		}
	})
}
