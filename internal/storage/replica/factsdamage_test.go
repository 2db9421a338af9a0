package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	"scstore/internal/storage/replica/facts"
)

// factsRole is what a host is to a volume when its files are damaged. setup makes it so. It
// calls early at a moment whose files are put back later, and returns the host and what has
// to hold after it was started again.
type factsRole struct {
	name  string
	setup func(w *world, early func(*testHost)) (h *testHost, check func())
}

func factsRoles() []factsRole {
	first, second, third := map[uint64]uint64{0: 1, 5: 2, 900: 3}, map[uint64]uint64{5: 20, 6: 21}, map[uint64]uint64{6: 30, 7: 31}
	// owned writes a volume at h in three steps, with a snapshot of the first; the last is
	// flushed only. It returns what has to hold.
	owned := func(w *world, h *testHost, early func(*testHost)) func() {
		h.write(vol, first)
		golden, err := h.set.Snapshot(w.t.Context(), vol, "golden", nil)
		if err != nil {
			w.t.Fatal(err)
		}
		early(h)
		h.write(vol, second)
		h.seal(vol)
		h.write(vol, third)
		_, before := h.copyAt(vol, h.disk)
		return func() {
			w.t.Helper()
			h.shows(vol, merged(first, second, third))
			d, err := h.set.OpenAt(w.t.Context(), vol, golden)
			if err != nil {
				w.t.Fatal(err)
			}
			defer d.Release()
			h.same(d, merged(first, map[uint64]uint64{6: 0, 7: 0}))
			h.write(vol, map[uint64]uint64{8: 40})
			h.seal(vol)
			_, after := h.copyAt(vol, h.disk)
			if after.Epoch <= before.Epoch {
				w.t.Errorf("%s follows %s", after, before)
			}
			h.shows(vol, merged(first, second, third, map[uint64]uint64{8: 40}))
		}
	}
	follows := func(w *world, from, to *testHost) {
		w.t.Helper()
		w.eventually(fmt.Sprintf("%s does not follow", to.site), func() bool { at, head := from.copyAt(vol, to.disk); return at == head })
	}
	return []factsRole{
		{"owner alone", func(w *world, early func(*testHost)) (*testHost, func()) {
			a := w.hosts["A"]
			a.createSmall(vol)
			return a, owned(w, a, early)
		}},
		{"owner with copies", func(w *world, early func(*testHost)) (*testHost, func()) {
			a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
			a.createSmall(vol, a, b, c)
			check := owned(w, a, early)
			return a, func() {
				check()
				for _, h := range []*testHost{b, c} {
					follows(w, a, h)
					h.shows(vol, merged(first, second, third, map[uint64]uint64{8: 40}))
				}
			}
		}},
		{"copy", func(w *world, early func(*testHost)) (*testHost, func()) {
			a, b := w.hosts["A"], w.hosts["B"]
			a.createSmall(vol, a, b)
			a.write(vol, first)
			a.seal(vol)
			follows(w, a, b)
			early(b)
			a.write(vol, second)
			a.seal(vol)
			follows(w, a, b)
			return b, func() {
				b.shows(vol, merged(first, second))
				a.write(vol, third)
				a.seal(vol)
				follows(w, a, b)
				b.shows(vol, merged(first, second, third))
			}
		}},
		{"owner after a move", func(w *world, early func(*testHost)) (*testHost, func()) {
			a, b := w.hosts["A"], w.hosts["B"]
			a.createSmall(vol, a, b)
			a.write(vol, map[uint64]uint64{901: 4})
			a.seal(vol)
			follows(w, a, b)
			w.moveTo(a, b)
			w.eventually("the target does not own it", func() bool { return b.tryWrite(vol, nil) == nil })
			return b, owned(w, b, early)
		}},
		{"owner before a move", func(w *world, early func(*testHost)) (*testHost, func()) {
			a, b := w.hosts["A"], w.hosts["B"]
			a.createSmall(vol, a, b)
			a.write(vol, first)
			a.seal(vol)
			early(a)
			a.write(vol, second)
			w.moveTo(a, b)
			w.eventually("the target does not own it", func() bool { return b.tryWrite(vol, third) == nil })
			b.seal(vol)
			return a, func() {
				if err := a.tryWrite(vol, third); err == nil {
					w.t.Error("the source of a move takes writes")
				}
				follows(w, b, a)
				a.shows(vol, merged(first, second, third))
				b.shows(vol, merged(first, second, third))
			}
		}},
		{"fenced owner with a leftover", func(w *world, early func(*testHost)) (*testHost, func()) {
			a, b, c := w.hosts["A"], w.hosts["B"], w.hosts["C"]
			early(a)
			o := loseOwner(w)
			if _, err := c.set.Promote(w.t.Context(), vol, "", PromoteOptions{}); err != nil {
				w.t.Fatal(err)
			}
			w.losing(nil)
			w.eventually("the new owner does not write", func() bool { return b.tryWrite(vol, map[uint64]uint64{7: 50}) == nil })
			return a, func() {
				w.isolate(a, false)
				var branches []meta.Record
				w.eventually("there is no branch", func() bool {
					b.view(func(st *meta.State) { branches = st.Branches(vol) })
					return len(branches) == 1
				})
				opened, err := a.set.OpenAt(w.t.Context(), branches[0].ID, branches[0].Head)
				if err != nil {
					w.t.Fatal(err)
				}
				defer opened.Release()
				a.same(opened, merged(o.kept, o.lost, map[uint64]uint64{7: 0}))
				follows(w, b, a)
				a.shows(vol, merged(o.kept, map[uint64]uint64{6: 0, 7: 50, 200: 0}))
			}
		}},
	}
}

// factsDamage is what happens to the folder of a host that is stopped. early is a copy of
// the folder from before, foreign that of another host.
type factsDamage struct {
	name string
	do   func(t *testing.T, dir, early, foreign string)
}

func factsDamages() []factsDamage {
	each := func(t *testing.T, dir string, f func(path string)) {
		t.Helper()
		paths, err := filepath.Glob(filepath.Join(dir, "*.json"))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range paths {
			f(path)
		}
	}
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	replace := func(t *testing.T, dir, with string) {
		t.Helper()
		must(t, os.MkdirAll(with, 0o700))
		each(t, with, func(path string) {
			b, err := os.ReadFile(path)
			must(t, err)
			must(t, os.WriteFile(filepath.Join(dir, filepath.Base(path)), b, 0o600))
		})
	}
	return []factsDamage{
		{"one byte is flipped", func(t *testing.T, dir, _, _ string) {
			each(t, dir, func(path string) {
				b, err := os.ReadFile(path)
				must(t, err)
				b[len(b)/2] ^= 4
				must(t, os.WriteFile(path, b, 0o600))
			})
		}},
		{"they are empty", func(t *testing.T, dir, _, _ string) {
			each(t, dir, func(path string) { must(t, os.Truncate(path, 0)) })
		}},
		{"they are missing", func(t *testing.T, dir, _, _ string) {
			each(t, dir, func(path string) { must(t, os.Remove(path)) })
		}},
		{"they are renamed", func(t *testing.T, dir, _, _ string) {
			each(t, dir, func(path string) { must(t, os.Rename(path, path+".bak")) })
		}},
		{"they are older", func(t *testing.T, dir, early, _ string) { replace(t, dir, early) }},
		{"they are another host's", func(t *testing.T, dir, _, foreign string) { replace(t, dir, foreign) }},
		{"they are other volumes'", func(t *testing.T, dir, _, _ string) {
			var last []byte
			each(t, dir, func(path string) {
				b, err := os.ReadFile(path)
				must(t, err)
				if last != nil {
					must(t, os.WriteFile(path, last, 0o600))
				}
				last = b
			})
		}},
		{"the folder is missing", func(t *testing.T, dir, _, _ string) { must(t, os.RemoveAll(dir)) }},
		{"the folder is older", func(t *testing.T, dir, early, _ string) {
			must(t, os.RemoveAll(dir))
			must(t, os.MkdirAll(early, 0o700))
			must(t, os.CopyFS(dir, os.DirFS(early)))
		}},
	}
}

// copyFolder copies a folder, if it is there.
func copyFolder(t *testing.T, from, to string) {
	t.Helper()
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		t.Fatal(err)
	}
}

// Whatever happens to the files of facts while a host is stopped, in whatever role: nothing
// is lost, no number of an epoch is used twice, and the host goes on as it would have. What
// is not understood is still there.
//
//test:slow
func TestFacts_WhateverHappensToTheFilesNothingIsLost(t *testing.T) {
	for _, role := range factsRoles() {
		for _, damage := range factsDamages() {
			t.Run(role.name+"/"+strings.ReplaceAll(damage.name, " ", "_"), func(t *testing.T) {
				inVirtualTime(t, 3, func(t *testing.T, w *world) {
					early := filepath.Join(w.hosts["A"].dir, "early")
					for i, h := range w.all { // so that there is more than one file
						other := scstore.VolumeID{77, byte(i)}
						h.createSmall(other)
						h.write(other, map[uint64]uint64{1: 9})
					}
					h, check := role.setup(w, func(h *testHost) { copyFolder(t, h.factsDir(), early) })
					foreign := w.hosts["A"]
					if foreign == h {
						foreign = w.hosts["B"]
					}
					h.close()
					stray := filepath.Join(h.factsDir(), "notes of the administrator.txt")
					damage.do(t, h.factsDir(), early, foreign.factsDir())
					if err := errors.Join(os.MkdirAll(h.factsDir(), 0o700), os.WriteFile(stray, []byte("mine"), 0o600)); err != nil {
						t.Fatal(err)
					}
					h.resume()
					if list := h.set.Doubts(); len(list) > 0 {
						t.Fatalf("in doubt: %v", list)
					}
					check()
					if b, err := os.ReadFile(stray); err != nil || string(b) != "mine" {
						t.Errorf("a file that is not understood: %q, %v", b, err)
					}
					h.close()
					h.resume() // the files were mended
					if list := h.set.Doubts(); len(list) > 0 {
						t.Fatalf("in doubt after one more start: %v", list)
					}
				})
			})
		}
	}
}

var _ = time.Second

// loseFacts removes both copies of what a host that is stopped knows of a volume.
func (h *testHost) loseFacts(id scstore.VolumeID) {
	h.w.t.Helper()
	h.openStore()
	gone := os.Remove(filepath.Join(h.factsDir(), facts.FileName(id)))
	if errors.Is(gone, os.ErrNotExist) {
		gone = nil
	}
	if err := errors.Join(h.blocks.DropNote(id), h.blocks.Close(), gone); err != nil {
		h.w.t.Fatal(err)
	}
}

// rewriteFacts writes both copies of what a host that is stopped knows of a volume.
func (h *testHost) rewriteFacts(f core.Facts) {
	h.w.t.Helper()
	h.openStore()
	f.Generation++
	b, err := facts.Encode(&f)
	if err == nil {
		err = h.blocks.PutNote(f.ID, b)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(h.factsDir(), facts.FileName(f.ID)), b, 0o600)
	}
	if err = errors.Join(err, h.blocks.Close()); err != nil {
		h.w.t.Fatal(err)
	}
}

// doubts expects a host to have doubts about vol alone, and to write the volume other.
func (h *testHost) doubts(other scstore.VolumeID) {
	h.w.t.Helper()
	if list := h.set.Doubts(); len(list) != 1 || list[0].Volume != vol {
		h.w.t.Fatalf("doubts: %v", list)
	}
	if err := h.tryWrite(vol, map[uint64]uint64{9: 99}); !errors.Is(err, scstore.ErrCorrupt) {
		h.w.t.Errorf("written in doubt: %v, want ErrCorrupt", err)
	}
	if _, err := h.set.Snapshot(h.w.t.Context(), vol, "s", nil); !errors.Is(err, scstore.ErrCorrupt) {
		h.w.t.Errorf("snapshot in doubt: %v, want ErrCorrupt", err)
	}
	if err := h.set.RollBack(h.w.t.Context(), vol, scstore.Position{Fence: 1, Epoch: 1}, func(int64, int64) {}); !errors.Is(err, scstore.ErrCorrupt) {
		h.w.t.Errorf("rollback in doubt: %v, want ErrCorrupt", err)
	}
	if info, err := h.set.Info(vol); err != nil || !errors.Is(info.Doubt, scstore.ErrCorrupt) {
		h.w.t.Errorf("described as %+v, %v", info, err)
	}
	h.write(other, map[uint64]uint64{2: 7})
	h.shows(other, map[uint64]uint64{1: 9, 2: 7})
}

// doubtful is an owner, host a, that wrote first with a snapshot of it, then second, which
// is committed, then third, which is flushed only. b has a copy if it is placed there.
type doubtful struct {
	first, second, third map[uint64]uint64
	golden               scstore.Position
	other                scstore.VolumeID
}

func newDoubtful(w *world, placed ...*testHost) doubtful {
	w.t.Helper()
	o := doubtful{
		first: map[uint64]uint64{0: 1, 5: 2, 900: 3}, second: map[uint64]uint64{5: 20, 6: 21}, third: map[uint64]uint64{6: 30, 7: 31},
		other: scstore.VolumeID{78},
	}
	a := w.hosts["A"]
	a.createSmall(o.other)
	a.write(o.other, map[uint64]uint64{1: 9})
	a.createSmall(vol, placed...)
	a.write(vol, o.first)
	var err error
	if o.golden, err = a.set.Snapshot(w.t.Context(), vol, "golden", nil); err != nil {
		w.t.Fatal(err)
	}
	return o
}

func (o doubtful) goOn(w *world) {
	w.t.Helper()
	a := w.hosts["A"]
	a.write(vol, o.second)
	a.seal(vol)
	a.write(vol, o.third)
}

// branchAt waits for the branch of what the old owner, host a, had, and opens it.
func branchAt(w *world, at *testHost) Device {
	w.t.Helper()
	var branches []meta.Record
	w.eventually("there is no branch", func() bool {
		at.view(func(st *meta.State) { branches = st.Branches(vol) })
		return len(branches) == 1
	})
	d, err := w.hosts["A"].set.OpenAt(w.t.Context(), branches[0].ID, branches[0].Head)
	if err != nil {
		w.t.Fatal(err)
	}
	return d
}

// An owner of whose facts nothing is left does not guess: the volume is refused, its
// snapshot can be read, other volumes go on. The hint's promote loses nothing: what the
// table held beyond the position is a branch.
func TestDoubt_OfAnOwnerEndsWithAPromote(t *testing.T) {
	for _, copies := range []int{0, 2} {
		t.Run(fmt.Sprint(copies, " copies"), func(t *testing.T) {
			inVirtualTime(t, 3, func(t *testing.T, w *world) {
				a, by := w.hosts["A"], w.hosts["A"]
				placed := []*testHost{a}
				if copies > 0 {
					placed, by = w.all, w.hosts["B"]
				}
				o := newDoubtful(w, placed...)
				o.goOn(w)
				w.eventually("the copy is not there", func() bool { at, head := a.copyAt(vol, by.disk); return at == head })
				a.close()
				a.loseFacts(vol)
				a.resume()
				a.doubts(o.other)
				var d Device
				w.eventually("the snapshot in doubt can't be read", func() bool {
					var err error
					d, err = a.set.OpenAt(t.Context(), vol, o.golden)
					return err == nil
				})
				a.same(d, merged(o.first, map[uint64]uint64{6: 0}))
				d.Release()
				a.close()
				a.resume() // nothing was removed, and it is still in doubt
				a.doubts(o.other)

				report, err := by.set.Promote(t.Context(), vol, "", PromoteOptions{})
				if err != nil || report.Epochs != 0 {
					t.Fatalf("promote: %+v, %v", report, err)
				}
				branch := branchAt(w, by)
				defer branch.Release()
				a.same(branch, merged(o.first, o.second, o.third))
				w.eventually("it is not written again", func() bool { return by.tryWrite(vol, map[uint64]uint64{8: 50}) == nil })
				by.shows(vol, merged(o.first, o.second, map[uint64]uint64{7: 0, 8: 50}))
				by.seal(vol)
				w.eventually("a is no copy", func() bool { at, head := by.copyAt(vol, a.disk); return at == head })
				a.shows(vol, merged(o.first, o.second, map[uint64]uint64{7: 0, 8: 50}))
				if list := a.set.Doubts(); len(list) > 0 {
					t.Errorf("still in doubt: %v", list)
				}
			})
		})
	}
}

// A copy of whose facts nothing is left is made anew of its marks and the log.
func TestDoubt_OfACopyEndsByItself(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a, b := w.hosts["A"], w.hosts["B"]
		o := newDoubtful(w, a, b)
		follows := func() bool { at, head := a.copyAt(vol, b.disk); return at == head }
		w.eventually("b does not follow", follows)
		b.close()
		b.loseFacts(vol)
		b.resume()
		o.goOn(w)
		w.eventually("b does not follow", follows)
		b.shows(vol, merged(o.first, o.second))
		if list := b.set.Doubts(); len(list) > 0 {
			t.Errorf("still in doubt: %v", list)
		}
	})
}

// A store that was put back is found: by the files, which are newer, or by the log. No
// number of an epoch is used twice, and the log learns what is not there any more.
func TestDoubt_OfAStoreThatWasPutBack(t *testing.T) {
	for _, files := range []bool{false, true} {
		t.Run(fmt.Sprint("with its files: ", files), func(t *testing.T) {
			inVirtualTime(t, 2, func(t *testing.T, w *world) {
				a, b := w.hosts["A"], w.hosts["B"]
				o := newDoubtful(w, a, b)
				folders := []string{"data", "index"}
				if files {
					folders = append(folders, "replicas")
				}
				a.close()
				early := filepath.Join(w.hosts["A"].dir, "early")
				for _, name := range folders {
					copyFolder(t, filepath.Join(a.dir, name), filepath.Join(early, name))
				}
				a.resume()
				o.goOn(w)
				w.eventually("b does not follow", func() bool { at, head := a.copyAt(vol, b.disk); return at == head })
				_, head := a.copyAt(vol, a.disk)
				a.close()
				for _, name := range folders {
					copyFolder(t, filepath.Join(early, name), filepath.Join(a.dir, name))
				}
				a.resume()
				if err := a.tryWrite(vol, map[uint64]uint64{9: 99}); !errors.Is(err, scstore.ErrCorrupt) {
					t.Fatalf("an older store is written to: %v, want ErrCorrupt", err)
				}
				w.eventually("the log counts on what is not there", func() bool {
					at, _ := b.copyAt(vol, a.disk)
					return at != head
				})
				if _, err := b.set.Promote(t.Context(), vol, "", PromoteOptions{}); err != nil {
					t.Fatal(err)
				}
				w.eventually("it is not written again", func() bool { return b.tryWrite(vol, map[uint64]uint64{8: 50}) == nil })
				b.seal(vol)
				want := merged(o.first, o.second, map[uint64]uint64{8: 50, 9: 0})
				b.shows(vol, want)
				w.eventually("a is no copy", func() bool { at, head := b.copyAt(vol, a.disk); return at == head })
				a.shows(vol, want)
			})
		})
	}
}

// Check names what is wrong, changes nothing, and says whether another copy is whole.
func TestCheck_NamesWhatIsWrong(t *testing.T) {
	inVirtualTime(t, 2, func(t *testing.T, w *world) {
		a := w.hosts["A"]
		o := newDoubtful(w, a)
		o.goOn(w)
		a.close()
		path := filepath.Join(a.factsDir(), facts.FileName(vol))
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		check := func(what string, healed bool, want string) {
			t.Helper()
			a.openStore()
			findings, err := facts.Check(t.Context(), a.factsDir(), a.disk, a.blocks)
			if err = errors.Join(err, a.blocks.Close()); err != nil {
				t.Fatal(err)
			}
			if want == "" {
				if len(findings) > 0 {
					t.Errorf("%s: %+v", what, findings)
				}
				return
			}
			if len(findings) != 1 || findings[0].Healed != healed || !strings.Contains(findings[0].Message, want) || findings[0].Hint == "" {
				t.Errorf("%s: %+v, want one with %q, healed %v", what, findings, want, healed)
			}
		}
		write := func(path string, b []byte) {
			t.Helper()
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		check("nothing", false, "")
		write(path, append([]byte("x"), whole[1:]...))
		check("a damaged file", true, "checksum")
		foreign, err := facts.Parse(whole)
		if err != nil {
			t.Fatal(err)
		}
		foreign.Disk = "another"
		b, _ := facts.Encode(&foreign)
		write(path, b)
		check("another host's file", true, "another host's")
		foreign.Disk, foreign.Generation = a.disk, 1
		b, _ = facts.Encode(&foreign)
		write(path, b)
		check("an older file", true, "older")
		foreign.Generation = 1000
		b, _ = facts.Encode(&foreign)
		write(path, b)
		check("a newer file", false, "the store is older")
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		check("no file", true, "missing")
		a.loseFacts(vol)
		check("no facts at all", false, "nothing is known")
		write(path, whole)
		check("a file and no note", false, "nothing is known")
		stray := filepath.Join(a.factsDir(), "x.bak")
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		a.openStore()
		if err := errors.Join(a.blocks.PutNote(vol, whole), a.blocks.Close()); err != nil {
			t.Fatal(err)
		}
		write(path, whole)
		write(stray, nil)
		check("a stray file", true, "does not recognize this file")
	})
}
