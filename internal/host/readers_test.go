package host

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/storage/files"
	"scstore/internal/testkit"
)

// done returns the result of a step that prepares a test.
func done[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (r running) joined(t *testing.T, site, name string) running {
	t.Helper()
	h := serveHost(t, Options{Name: name, Join: done(r.NewToken(t.Context(), api.NewToken{Site: site})).Text})
	testkit.Eventually(t, name+" is active", func() bool {
		return slices.ContainsFunc(done(r.Cluster(t.Context())).Hosts, func(p api.Peer) bool { return p.Name == name && p.State == "active" })
	})
	return h
}

func (r running) overwrite(t *testing.T, name string, b byte) {
	t.Helper()
	c := r.dial(t, name)
	defer c.Close()
	write(t, c, fill(b, 8192), 0)
}

func (r running) exported(ctx context.Context, name string) ([]byte, error) {
	src, err := r.OpenSource(ctx, api.KindVolume, name)
	if err != nil {
		return nil, err
	}
	p := make([]byte, 8192)
	_, err = src.ReadAt(p, 0, nil)
	return p, errors.Join(err, src.Close())
}

func (r running) awaitCopy(t *testing.T, name, host string) {
	t.Helper()
	at := done(r.CreateSnapshot(t.Context(), name+"@copied", nil)).Position
	testkit.Eventually(t, host+" has "+name, func() bool { return copyAt(r.mustGet(t, name), host).Position == at })
}

// TestReaders_GetTheContentOrAnError reads without a pause, in each way, while a host goes through the states of a replica.
//
//test:slow
func TestReaders_GetTheContentOrAnError(t *testing.T) {
	t.Parallel()
	ctx, a := t.Context(), serveHost(t, Options{Site: "ams", Name: "a"})
	here, owner := a.joined(t, "fra", "c1"), a.joined(t, "fra", "c2")
	fs := done(files.New(ctx, files.Options{Catalog: here.names, Volumes: here.FileVolumes, Dir: t.TempDir(), Logger: here.log}))
	defer fs.Close()
	readers := map[string]func(v api.Volume) ([]byte, error){
		"export": func(v api.Volume) ([]byte, error) { return here.exported(ctx, v.Name) },
		"mount":  func(v api.Volume) ([]byte, error) { return readFile(t, fs, v.ID) },
		"nbd": func(v api.Volume) ([]byte, error) {
			c, err := here.tryDial(ctx, v.Name)
			if err != nil {
				return nil, err
			}
			defer c.Close()
			p := make([]byte, 8192)
			return p, c.ReadAt(ctx, p, 0)
		},
	}
	states := []struct {
		name  string
		enter func(volume string)
	}{
		{"no copy", func(string) {}},
		{"lazy", func(v string) {
			done(a.SetPlacement(ctx, v, api.Placement{Sites: []string{"ams", "fra"}, Mode: "lazy"}))
		}},
		{"moved", func(v string) { done(a.Move(ctx, v, api.Move{To: "fra/c1"}, nil)) }},
		{"promoted", func(v string) { done(here.Promote(ctx, v, api.Promote{To: "fra/c1"})) }},
	}
	volumes := map[string]api.Volume{}
	for _, state := range states {
		for how := range readers {
			name := state.name + " " + how
			volumes[name] = done(owner.CreateVolume(ctx, api.CreateVolume{Name: name, SizeBytes: 8192}))
			owner.overwrite(t, name, 7)
			done(owner.SetPlacement(ctx, name, api.Placement{Sites: []string{"ams", "fra"}}))
		}
	}
	for name := range volumes {
		owner.awaitCopy(t, name, "a")
	}
	for _, state := range states {
		if state.name == "promoted" {
			owner.stopFor(t, a, here)
		}
		var all sync.WaitGroup
		for how, read := range readers {
			all.Go(func() {
				v := volumes[state.name+" "+how]
				state.enter(v.Name)
				testkit.Wait{Every: time.Microsecond}.Until(t, v.Name+" is read", func() bool {
					got, err := read(v)
					if err == nil && !bytes.Equal(got, fill(7, 8192)) {
						t.Errorf("%s: %s", v.Name, shape(got))
					}
					return err == nil
				})
			})
		}
		all.Wait()
	}
}

//test:slow
func TestRemoveVM_OfARemovedHost(t *testing.T) {
	t.Parallel()
	ctx, a := t.Context(), serveHost(t, Options{Site: "ams", Name: "a"})
	b := a.joined(t, "fra", "b")
	b.machine(t, "source")
	done(b.SnapshotVM(ctx, "source", api.SnapshotVM{Snapshot: "s"}))
	done(b.CreateVM(ctx, api.CreateVM{Name: "clone", From: "source", Snapshot: "s"}))
	b.stopFor(t, a)
	done(a.RemoveHost(ctx, "b", api.RemoveOptions{Force: true}))
	_, byRemove := a.Remove(ctx, api.KindVolume, "clone", api.RemoveOptions{})
	_, byPromote := a.Promote(ctx, "clone", api.Promote{To: "ams", LoseEverything: true})
	for _, err := range []error{byRemove, byPromote} {
		if hint, _ := errors.AsType[*scstore.HintError](err); hint == nil || !strings.Contains(hint.Hint, "scstore vm rm") {
			t.Errorf("no way out of %v", err)
		}
	}
	for _, vm := range []string{"clone", "source"} {
		if _, err := a.RemoveVM(ctx, vm, api.RemoveOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"source@s", "source"} {
		done(a.Remove(ctx, api.KindVolume, name, api.RemoveOptions{}))
	}
}
