package files

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/fusefs"
	"scstore/internal/base/invariant"
)

// A firstCall is what a program may do first with a new file. The model of a call is a list of steps;
// others may come between them. who is 0 or 1, because two programs do not do the same.
type firstCall struct {
	name  string
	model func(who int) []step
	do    func(c calling) error
}

type step func(content []byte) []byte

type calling struct {
	*FS
	ctx  context.Context
	id   fusefs.ID
	name string
	who  int
	meet func() // waits for the other program
}

const sourceBytes = minCloneBytes + 100

func length(n int) step {
	return func(p []byte) []byte {
		return append(p[:min(n, len(p)):min(n, len(p))], make([]byte, max(0, n-len(p)))...)
	}
}

func grown(n int) step { return func(p []byte) []byte { return length(max(n, len(p)))(p) } }

func zeroed(off, n int) step {
	return func(p []byte) []byte {
		p = slices.Clone(p)
		clear(p[min(off, len(p)):min(off+n, len(p))])
		return p
	}
}

func put(off int, data []byte) step {
	return func(p []byte) []byte {
		p = grown(off + len(data))(slices.Clone(p))
		copy(p[off:], data)
		return p
	}
}

func steps(list ...step) []step { return list }

// data are the bytes that a program writes.
func data(who, n int) []byte { return bytes.Repeat([]byte{byte('a' + who)}, n) }

// with opens the file for one call.
func (c calling) with(do func(f fusefs.File) error) error {
	f, err := c.Open(c.ctx, c.id, true)
	if err != nil {
		return err
	}
	c.meet()
	return errors.Join(do(f), f.Close())
}

func (c calling) resize(n int64) error {
	c.meet()
	_, err := c.Set(c.ctx, c.id, fusefs.Change{Size: &n})
	return err
}

var firstCalls = []firstCall{
	{"write", func(who int) []step { return steps(put(who*3000, data(who, 100))) }, func(c calling) error {
		return c.with(func(f fusefs.File) error { return f.WriteAt(c.ctx, data(c.who, 100), int64(c.who*3000)) })
	}},
	{"write far away", func(who int) []step { return steps(put(maxStagedBytes+who*3000, data(who, 100))) }, func(c calling) error {
		return c.with(func(f fusefs.File) error { return f.WriteAt(c.ctx, data(c.who, 100), int64(maxStagedBytes+c.who*3000)) })
	}},
	{"mmap", func(who int) []step { return steps(grown(9000), put(who*4096, data(who, 4096))) }, func(c calling) error {
		return c.with(func(f fusefs.File) error {
			return errors.Join(f.Grow(c.ctx, 9000), f.WriteAt(c.ctx, data(c.who, 4096), int64(c.who*4096)))
		})
	}},
	{"fsync", func(who int) []step { return steps(put(who*5000, data(who, 10))) }, func(c calling) error {
		return c.with(func(f fusefs.File) error {
			return errors.Join(f.WriteAt(c.ctx, data(c.who, 10), int64(c.who*5000)), f.Sync(c.ctx))
		})
	}},
	{"truncate", func(who int) []step { return steps(length(7000 - who*6900)) }, func(c calling) error { return c.resize(int64(7000 - c.who*6900)) }},
	{"punch", func(who int) []step { return steps(zeroed(who*50, 2000), grown(0)) }, func(c calling) error {
		return c.with(func(f fusefs.File) error { return errors.Join(f.Zero(c.ctx, int64(c.who*50), 2000), f.Grow(c.ctx, 0)) })
	}},
	{"allocate", func(who int) []step { return steps(grown(6000 + who)) }, func(c calling) error {
		return c.with(func(f fusefs.File) error { return f.Grow(c.ctx, int64(6000+c.who)) })
	}},
	{"clone", func(int) []step {
		return steps(put(0, data(25, scstore.BlockSize)), zeroed(scstore.BlockSize, minCloneBytes-scstore.BlockSize), grown(minCloneBytes), put(minCloneBytes, data(25, 100)))
	}, func(c calling) error { return c.with(c.copySource) }},
	{"rename", nil, func(c calling) error {
		c.meet()
		return c.Rename(c.ctx, c.Root(), c.name, c.Root(), fmt.Sprint(c.name, " moved by ", c.who), fusefs.RenameReplace)
	}},
	{"unlink", nil, func(c calling) error {
		c.meet()
		return c.Remove(c.ctx, c.Root(), c.name, false)
	}},
	{"link", nil, func(c calling) error {
		c.meet()
		_, err := c.Link(c.ctx, c.id, c.Root(), fmt.Sprint(c.name, " of ", c.who))
		return err
	}},
	{"snapshot", nil, func(c calling) error {
		c.meet()
		return c.Settle(c.ctx, c.id)
	}},
	{"chmod", nil, func(c calling) error {
		c.meet()
		mode := uint32(0o600)
		_, err := c.Set(c.ctx, c.id, fusefs.Change{Mode: &mode})
		return err
	}},
	{"read", nil, func(c calling) error {
		c.meet()
		f, err := c.Open(c.ctx, c.id, false)
		if err != nil {
			return err
		}
		_, err = f.ReadAt(c.ctx, make([]byte, 100), 0)
		return errors.Join(err, f.Close())
	}},
}

// copySource copies the file "source", as cp does.
func (c calling) copySource(to fusefs.File) error {
	source, err := c.Lookup(c.ctx, c.Root(), "source")
	if err != nil {
		return err
	}
	from, err := c.Open(c.ctx, source.ID, false)
	if err != nil {
		return err
	}
	for off := int64(0); off < sourceBytes && err == nil; {
		var n int64
		n, err = c.Copy(c.ctx, from, off, to, off, sourceBytes-off)
		off += n
	}
	return errors.Join(err, from.Close())
}

func (c firstCall) steps(who int) []step {
	if c.model == nil {
		return nil
	}
	return c.model(who)
}

// interleaved returns all contents that two lists of steps can lead to. Both go on to their ends, unless
// one was cut short.
func interleaved(p []byte, a, b []step) (list [][]byte) {
	if len(a) == 0 && len(b) == 0 {
		return [][]byte{p}
	}
	if len(a) > 0 {
		list = interleaved(a[0](p), a[1:], b)
	}
	if len(b) > 0 {
		for _, other := range interleaved(b[0](p), a, b[1:]) {
			if !slices.ContainsFunc(list, func(p []byte) bool { return bytes.Equal(p, other) }) {
				list = append(list, other)
			}
		}
	}
	return list
}

// withSource returns a world with the file "source".
func withSource(t *testing.T) (*world, *FS) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "source")
	f := open(t, fs, id, true)
	check(t, f.WriteAt(t.Context(), data(25, 100), minCloneBytes))
	check(t, f.WriteAt(t.Context(), data(25, scstore.BlockSize), 0))
	check(t, errors.Join(f.Close(), fs.Settle(t.Context(), id)))
	fs.settling.Wait()
	return w, fs
}

// contentOf returns a file's content, after it has checked that programs see the same length.
func contentOf(t *testing.T, fs *FS, id fusefs.ID) []byte {
	t.Helper()
	a, err := fs.Get(t.Context(), id)
	check(t, err)
	f := open(t, fs, id, false)
	p := make([]byte, a.Size+1)
	n, err := f.ReadAt(t.Context(), p, 0)
	check(t, errors.Join(err, f.Close()))
	if int64(n) != a.Size {
		t.Errorf("the inode has %d bytes, the content %d", a.Size, n)
	}
	return p[:n]
}

// expect checks the content of a file that has a name.
func expect(t *testing.T, when string, fs *FS, id fusefs.ID, want [][]byte) {
	t.Helper()
	if a, err := fs.Get(t.Context(), id); err == nil && a.Links == 0 || errors.Is(err, scstore.ErrNotFound) {
		return
	}
	if got := contentOf(t, fs, id); !slices.ContainsFunc(want, func(p []byte) bool { return bytes.Equal(p, got) }) {
		t.Errorf("%s: the file has %s, want %s", when, shape(got), shape(want...))
	}
}

// shape describes contents by their runs.
func shape(list ...[]byte) string {
	var out []string
	for _, p := range list {
		s := fmt.Sprint(len(p), " bytes:")
		for off := 0; off < len(p); {
			n := len(p) - off - len(bytes.TrimLeft(p[off:], string(p[off:off+1])))
			s, off = s+fmt.Sprintf(" %d×%q", n, p[off]), off+n
		}
		out = append(out, s)
	}
	return strings.Join(out, "; or ")
}

// TestFirstCalls_AtOnce: whatever two programs do first with a new file at the same time, the result is
// that of one after the other.
//
//test:slow
func TestFirstCalls_AtOnce(t *testing.T) {
	rounds := 12
	if invariant.Enabled { // with the race detector each takes ten times as long
		rounds = 2
	}
	for i, a := range firstCalls {
		for _, b := range firstCalls[i:] {
			t.Run(a.name+" and "+b.name, func(t *testing.T) {
				w, fs := withSource(t)
				var want [2][][]byte
				var ids []fusefs.ID
				for round := range rounds {
					name := fmt.Sprint("f", round)
					id := makeFile(t, fs, name)
					before := int64(round % 2 * 12000)
					_, err := fs.Set(t.Context(), id, fusefs.Change{Size: &before})
					check(t, err)
					if round < len(want) {
						want[round] = interleaved(make([]byte, before), a.steps(0), b.steps(1))
					}
					ids = append(ids, id)
					atOnce(t, fs, id, name, a, b)
					expect(t, "at once", fs, id, want[round%2])
				}
				for _, id := range ids { // rather than when it has time
					check(t, fs.Settle(t.Context(), id))
				}
				check(t, w.catalog.CloseDrafts(t.Context())) // or it removes journals while the next process reads them
				fs.settling.Wait()
				if marks := w.marks(t); len(marks) > 0 || len(fs.open) > 0 || len(fs.staged) > 0 {
					t.Errorf("left behind: %d marks, %d open files, %d of them new", len(marks), len(fs.open), len(fs.staged))
				}
				fs = w.start(t)
				for round, id := range ids {
					expect(t, "in the next process", fs, id, want[round%2])
				}
				if len(w.early) > 0 {
					t.Errorf("without a mark: %v", w.early)
				}
			})
		}
	}
}

// atOnce makes two calls, both when the other one is ready.
func atOnce(t *testing.T, fs *FS, id fusefs.ID, name string, calls ...firstCall) {
	var both sync.WaitGroup
	var ready atomic.Int32
	meet := func() {
		for ready.Add(1); ready.Load() < int32(len(calls)); {
			runtime.Gosched()
		}
	}
	for who, call := range calls {
		both.Go(func() {
			if err := call.do(calling{fs, t.Context(), id, name, who, meet}); err != nil && !errors.Is(err, scstore.ErrNotFound) {
				t.Errorf("%s: %v", call.name, err)
			}
		})
	}
	both.Wait()
}

// TestFirstCalls_Killed: the process is killed at each step of a call, and the next one begins with
// another call. What was acknowledged is there.
//
//test:slow
func TestFirstCalls_Killed(t *testing.T) {
	for i, a := range firstCalls {
		for j, b := range firstCalls {
			if invariant.Enabled && (i+j)%4 != 0 { // with the race detector each pair takes ten times as long
				continue
			}
			t.Run(a.name+", then "+b.name, func(t *testing.T) {
				for died, left := true, 1; died; left++ {
					synctest.Test(t, func(t *testing.T) { died = killed(t, a, b, left) })
				}
			})
		}
	}
}

// killed kills the process after so many steps, and reports false if a needs fewer.
func killed(t *testing.T, a, b firstCall, left int) (died bool) {
	w, fs := withSource(t)
	id := makeFile(t, fs, "f")
	w.left = left
	err := a.do(calling{fs, t.Context(), id, "f", 0, func() {}})
	synctest.Wait()
	died = w.dead
	kill(fs)

	var want [][]byte
	first := a.steps(0)
	for done := range len(first) + 1 {
		if done == len(first) || err != nil { // a call that failed may have done a part
			want = append(want, interleaved(nil, first[:done], nil)...)
		}
	}
	fs = w.start(t)
	when := fmt.Sprintf("killed at step %d", left)
	expect(t, when, fs, id, want)
	if err := b.do(calling{fs, t.Context(), id, "f", 1, func() {}}); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("%s, then %s: %v", when, b.name, err)
	}
	fs.settling.Wait()
	for i, p := range want {
		want[i] = interleaved(p, b.steps(1), nil)[0]
	}
	expect(t, when+", then "+b.name, fs, id, want)
	kill(fs)
	expect(t, when+", then "+b.name+" and another start", w.start(t), id, want)
	return died
}

// TestRecover_NoMajorityIsNoRemovedFile: after a crash, a host that is alone may not know the newest
// names. Their content waits for the others.
func TestRecover_NoMajorityIsNoRemovedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		fs := w.start(t)
		id := makeFile(t, fs, "f")
		check(t, open(t, fs, id, true).WriteAt(t.Context(), []byte("content"), 0))
		w.dead = true
		kill(fs)
		w.behind = true
		fs = w.start(t)
		w.mu.Lock()
		w.behind = false
		w.mu.Unlock()
		f, p := open(t, fs, id, false), make([]byte, 10)
		if n, err := f.ReadAt(t.Context(), p, 0); err != nil || string(p[:n]) != "content" {
			t.Errorf("the file has %q, %v", p[:n], err)
		}
		check(t, f.Close())
		fs.settling.Wait()
		if inode, err := w.catalog.Inode(id); err != nil || inode.SizeBytes != 7 || inode.Group == 0 {
			t.Errorf("published: %+v, %v", inode, err)
		}
	})
}

// TestRecover_TheOwnerKnowsTheLength: a host that was killed while it wrote a file, which then was promoted
// at another host, does not publish its old length.
func TestRecover_TheOwnerKnowsTheLength(t *testing.T) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	f := open(t, fs, id, true)
	check(t, errors.Join(f.WriteAt(t.Context(), []byte("content"), 0), f.Sync(t.Context())))
	fs.settling.Wait()
	check(t, f.WriteAt(t.Context(), []byte("contents"), 0))
	w.theirs = true
	check(t, w.catalog.Wrote(t.Context(), meta.Written{ID: id, SizeBytes: 20, MtimeNs: 1}))
	fs = w.start(t)
	if a, err := fs.Get(t.Context(), id); err != nil || a.Size != 20 || len(w.marks(t)) > 0 {
		t.Errorf("the file has %d bytes, want 20, and %d marks, %v", a.Size, len(w.marks(t)), err)
	}
}
