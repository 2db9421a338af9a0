package files

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/file"
	"scstore/fs/fusefs"
	"scstore/fs/fusefs/fusefstest"
)

// join gives the cluster a second host.
func (w *world) join(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	check(t, w.state.Apply(meta.Command{Op: meta.SetSite{Site: meta.Site{Name: "a"}}}).Err())
	for _, name := range []string{"here", "there"} {
		check(t, w.state.Apply(meta.Command{Op: meta.AddHost{Disk: meta.DiskID(name), Name: name, Site: "a"}}).Err())
	}
}

// overtake has another host give a new file its volume, with content p.
func (w *world) overtake(t *testing.T, id fusefs.ID, p []byte) {
	t.Helper()
	device := fusefstest.NewDevice(file.Capacity)
	f, err := file.Create(device, file.Trailer{})
	check(t, err)
	check(t, f.WriteAt(p, 0, 1))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.volumes[id], w.theirs = volume{device, w, id}, true
	check(t, w.state.Apply(meta.Command{Op: meta.Relink{ID: id, To: volumeGroup}}).Err())
	check(t, w.state.Apply(meta.Command{Op: meta.Wrote{Files: []meta.Written{{ID: id, SizeBytes: int64(len(p)), MtimeNs: 1}}}}).Err())
}

func (w *world) wantBranch(t *testing.T, what string, id fusefs.ID, want []byte) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.branches[id] == nil {
		t.Fatalf("%s: the file has no branch", what)
	}
	branch, err := file.Open(w.branches[id])
	check(t, err)
	got := make([]byte, len(want)+1)
	if n, err := branch.ReadAt(got, 0); err != nil || !bytes.Equal(got[:n], want) {
		t.Errorf("%s: the branch has %d other bytes, %v", what, n, err)
	}
}

// The file is promoted while its first bytes are here. They become a branch and never enter the file, wherever this host is killed.
func TestYield_FirstBytesBecomeABranch(t *testing.T) {
	theirs, mine := data(5, 20000), append(make([]byte, 50000), data(1, 9000)...)
	for died, left := true, 1; died; left++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.join(t)
			fs := w.start(t)
			id := makeFile(t, fs, "f")
			f := open(t, fs, id, true)
			check(t, f.WriteAt(t.Context(), mine[50000:], 50000))
			w.overtake(t, id, theirs)
			w.mu.Lock()
			w.left = left
			w.mu.Unlock()
			time.Sleep(time.Minute)
			if died = w.isDead(); !died {
				if err := f.Sync(t.Context()); !errors.Is(err, scstore.ErrFenced) {
					t.Errorf("the writer's sync: %v, want fenced", err)
				}
			}
			kill(fs)
			fs = w.start(t)
			what := fmt.Sprintf("killed at step %d", left)
			expect(t, what, fs, id, [][]byte{theirs})
			fs.settling.Wait()
			fs.lasting.Wait()
			w.wantBranch(t, what, id, mine)
			if _, err := os.Stat(fs.markPath(id) + divergedSuffix); err == nil {
				t.Errorf("%s: the stage is still there", what)
			}
		})
	}
}

// Once another host has asked for the file, nothing is acknowledged without a volume. So losing the race for that loses nothing.
func TestYield_AWriteWithoutTheRightFollowsTheWinner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.join(t)
		fs := w.start(t)
		id := makeFile(t, fs, "f")
		f := open(t, fs, id, true)
		check(t, fs.Publish(t.Context(), id))
		w.creates = func() { w.overtake(t, id, []byte("their content")) }
		check(t, errors.Join(f.WriteAt(t.Context(), []byte("mine"), 3), f.Close()))
		fs.settling.Wait()
		expect(t, "after both", fs, id, [][]byte{[]byte("themineontent")})
		if len(w.branches) > 0 {
			t.Error("there is a branch")
		}
	})
}

func TestExpireFresh_DeclaresOnlyEmptyFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		fs := w.start(t)
		fromAlone := makeFile(t, fs, "from before the second host")
		time.Sleep(time.Minute)
		w.join(t)
		empty, written := makeFile(t, fs, "empty"), makeFile(t, fs, "written")
		w.mu.Lock()
		w.absent = 1 << 30 // so that its first bytes stay here
		w.mu.Unlock()
		check(t, open(t, fs, written, true).WriteAt(t.Context(), []byte("first"), 0))
		fs.lasting.Go(func() { fs.expireFresh(fs.life) })
		time.Sleep(3 * settleAfter)
		for id, want := range map[fusefs.ID]bool{fromAlone: true, empty: true, written: false} {
			if names, _ := fs.Xattrs(t.Context(), id); w.catalog.IsPublished(id) != want || len(names) > 0 {
				t.Errorf("file %s: published %v, want %v; attributes %q", id, !want, want, names)
			}
		}
		kill(fs)
	})
}
