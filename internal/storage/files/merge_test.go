package files

import (
	"errors"
	"fmt"
	"slices"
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

// overtake has another host write a new file with content p, as if it had begun first.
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

// TestMerge_AnotherHostWasFaster: this host repeats its changes in the content of the other one, whenever it is
// killed on the way.
func TestMerge_AnotherHostWasFaster(t *testing.T) {
	theirs := data(5, 20000)
	for _, call := range firstCalls {
		if call.model == nil || call.name == "clone" || call.name == "write far away" {
			continue // it changes no content, or waits for the volume
		}
		t.Run(call.name, func(t *testing.T) {
			for died, left := true, 1; died; left++ {
				synctest.Test(t, func(t *testing.T) {
					w, fs := withSource(t)
					id := makeFile(t, fs, "f")
					want := [][]byte{interleaved(theirs, call.steps(0), nil)[0], interleaved(nil, call.steps(0), steps(put(0, theirs)))[0]}
					w.creates = func() {
						w.overtake(t, id, theirs)
						w.mu.Lock()
						defer w.mu.Unlock()
						w.left = left
					}
					if err := call.do(calling{fs, t.Context(), id, "f", 0, func() {}}); err != nil && !w.isDead() { // a sync fails after the kill
						t.Error(err)
					}
					time.Sleep(time.Minute)
					died = w.isDead()
					kill(fs)
					fs = w.start(t)
					fs.settling.Wait()
					expect(t, fmt.Sprintf("killed at step %d", left), fs, id, want)
				})
			}
		})
	}
}

// TestMerge_TheOtherHostHasItOpen: meanwhile this host refuses changes with the reason, and keeps those it has
// acknowledged.
func TestMerge_TheOtherHostHasItOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.join(t)
		fs := w.start(t)
		id := makeFile(t, fs, "f")
		f := open(t, fs, id, true)
		check(t, f.WriteAt(t.Context(), []byte("mine"), 3))
		w.mu.Lock()
		w.inUse = true
		w.mu.Unlock()
		w.overtake(t, id, []byte("their content"))
		time.Sleep(time.Minute)
		for name, err := range map[string]error{"write": f.WriteAt(t.Context(), []byte("more"), 0), "sync": f.Sync(t.Context())} {
			if !errors.Is(err, scstore.ErrBusy) {
				t.Errorf("%s while another host writes the file: %v, want busy", name, err)
			}
		}
		w.mu.Lock()
		w.inUse = false
		w.mu.Unlock()
		time.Sleep(2 * lastClaim)
		check(t, errors.Join(f.WriteAt(t.Context(), []byte("!"), 13), f.Close()))
		fs.settling.Wait()
		expect(t, "once it is closed there", fs, id, [][]byte{[]byte("themineontent!")})
	})
}

// TestEdits_AreTheWrittenBytes compares the ranges with a model.
func TestEdits_AreTheWrittenBytes(t *testing.T) {
	e := edits{Cut: noCut}
	var wrote [100]bool
	for i := range 60 {
		from, n := i*37%90, 1+i*7%10
		e.add(edit{off: int64(from), n: int64(n)})
		for j := range n {
			wrote[from+j] = true
		}
		var want [][2]int64
		for j, is := range wrote {
			switch {
			case !is:
			case j > 0 && wrote[j-1]:
				want[len(want)-1][1]++
			default:
				want = append(want, [2]int64{int64(j), int64(j) + 1})
			}
		}
		if !slices.Equal(e.Wrote, want) {
			t.Fatalf("after %d changes: %v, want %v", i+1, e.Wrote, want)
		}
	}
}
