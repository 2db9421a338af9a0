package archive

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
	"scstore/internal/testkit"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sure[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// content is the model of a disk: for each block the seed of its bytes, or 0 for zeros.
type content []uint64

func blockOf(seed uint64, p []byte) {
	clear(p)
	for random, i := rand.NewPCG(seed, 1), 0; seed != 0 && i < len(p)/4; i += 8 {
		binary.LittleEndian.PutUint64(p[i:], random.Uint64())
	}
}

// scribbled returns a copy with some runs of up to length blocks written or zeroed.
func (c content) scribbled(random *rand.Rand, runs, length int) content {
	c = slices.Clone(c)
	for range runs {
		first, zeros := random.IntN(len(c)), random.IntN(5) == 0
		for i := range min(1+random.IntN(length), len(c)-first) {
			if c[first+i] = random.Uint64(); zeros {
				c[first+i] = 0
			}
		}
	}
	return c
}

// difference is a Source. It calls some zeros data, as a guest does that writes them.
type difference struct{ from, to content }

func (d difference) Changes(_ context.Context, start scstore.BlockIndex) (list []scstore.Piece, _ error) {
	for i := int(start); i < len(d.to) && len(list) < 100; i++ {
		p := scstore.Piece{First: scstore.BlockIndex(i), Count: 1, State: scstore.PieceData}
		if d.to[i] == 0 && i%16 > 1 {
			p.State = scstore.PieceHole
		}
		switch last := len(list) - 1; {
		case i < len(d.from) && d.from[i] == d.to[i]:
		case last >= 0 && list[last].End() == p.First && list[last].State == p.State:
			list[last].Count++
		default:
			list = append(list, p)
		}
	}
	return list, nil
}

func (d difference) Read(first scstore.BlockIndex, p []byte) error {
	for block := range slices.Chunk(p, scstore.BlockSize) {
		blockOf(d.to[first], block)
		first++
	}
	return nil
}

// comparison is a Destination that fails the test at a wrong byte.
type comparison struct {
	t       testing.TB
	want    content
	arrived atomic.Int64
}

func (c *comparison) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	want := make([]byte, len(p))
	if _ = (difference{to: c.want}).Read(first, want); !bytes.Equal(p, want) {
		c.t.Errorf("wrong bytes from block %d on", first)
	}
	c.arrived.Add(int64(len(p) / scstore.BlockSize))
	return nil
}

func (c *comparison) ZeroBlocks(e scstore.Extent) error {
	if c.arrived.Add(int64(e.Count)); slices.Max(c.want[e.First:e.End()]) != 0 {
		c.t.Errorf("zeros instead of blocks %v", e)
	}
	return nil
}

func (*comparison) Lacks(e scstore.Extent) (uint64, error) { return e.Count, nil }

func (*comparison) Await(context.Context) error { return nil }

var testKey = Key{1, 2, 3}

// world is a target, with the content that each backup there must have.
type world struct {
	t      *testing.T
	store  target.Store
	random *rand.Rand
	clock  atomic.Int64
	wanted sync.Map // by AtMs
}

func newWorld(t *testing.T, store target.Store) *world {
	t.Helper()
	w := &world{t: t, store: store, random: rand.New(rand.NewPCG(testkit.Seed(t), 1))}
	check(t, w.open().Create(t.Context()))
	return w
}

// open returns the archive as a process sees it that has just started.
func (w *world) open() *Archive { return Open(w.store, testKey, Options{}) }

// owner writes a series. A copy of it is a twin.
type owner struct {
	*world
	archive *Archive
	options WriteOptions
	bases   []content
	last    content // of options.Parent
	read    int64   // by the last backup
	done    []ID
	failed  []ID
}

func (w *world) owner(name string, bases ...content) *owner {
	return &owner{world: w, archive: w.open(), bases: bases, options: WriteOptions{Series: NewSeries(), Label: Label{Kind: KindVolume, Name: name}}}
}

// successor returns another process that knows what this one has recorded, and reaches the target through a store.
func (o *owner) successor(store target.Store) *owner {
	next := *o
	next.archive, next.options.SameSession, next.done = Open(store, testKey, Options{}), false, slices.Clone(o.done)
	return &next
}

func (o *owner) input(now content) Input {
	in := Input{Disk: Disk{SizeBytes: int64(len(now)) * scstore.BlockSize}, Source: difference{o.last, now}, Continues: o.options.Parent != nil, Boot: []byte("boot")}
	if in.Continues {
		return in
	}
	var beneath content
	for i, base := range o.bases {
		in.Bases, beneath = append(in.Bases, BaseInput{fmt.Sprint(i), in.Disk.SizeBytes, difference{beneath, base}}), base
	}
	in.Source = difference{beneath, now}
	return in
}

// backUp begins anew if the parent is damaged, as package backup does.
func (o *owner) backUp(now content) error {
	o.options.AtMs = o.clock.Add(1)
	o.options.ClockMs = o.options.AtMs
	o.wanted.Store(o.options.AtMs, now)
	w := o.archive.NewWriter(o.options)
	var m *Manifest
	err := w.Write(o.t.Context(), []Input{o.input(now)})
	if err == nil {
		m, err = w.Commit(o.t.Context())
	}
	if err != nil {
		o.failed = append(slices.Clone(o.failed), w.ID())
	}
	if o.options.SameSession = err == nil; err == nil {
		o.options.Parent, o.options.Damaged, o.last, o.done = m, nil, now, append(o.done, m.Backup.ID)
		o.read, _ = w.Bytes()
	} else if errors.Is(err, scstore.ErrCorrupt) && o.options.Parent != nil {
		o.options.Parent = nil
		return o.backUp(now)
	}
	return err
}

func (o *owner) prune(goes func(Backup) bool) (Pruned, error) {
	return o.archive.Prune(o.t.Context(), o.options.Series, PruneOptions{Finished: o.done, Ended: o.failed, Drop: func(all []Backup) []Backup {
		return slices.DeleteFunc(all, func(b Backup) bool { return !goes(b) })
	}})
}

// superseded chooses the owner's own backups but the newest.
func (o *owner) superseded(b Backup) bool {
	return slices.Contains(o.done, b.ID) && b != o.options.Parent.Backup
}

func everything(Backup) bool { return true }

// restore reads a backup in each of the ways that there are.
func (w *world) restore(b Backup) error {
	ctx, a := w.t.Context(), w.open()
	m, err := a.Manifest(ctx, b)
	if err != nil {
		return err
	}
	r, err := a.OpenDisk(ctx, m, &m.Disks[0])
	if err != nil {
		return err
	}
	want, _ := w.wanted.Load(b.AtMs)
	c := &comparison{t: w.t, want: want.(content)}
	window := scstore.Extent{First: scstore.BlockIndex(w.random.IntN(len(c.want) - 40)), Count: 40}
	outline, err := r.Outline(ctx)
	if err := errors.Join(err, r.Read(ctx, []scstore.Extent{window}, c), r.ReadAll(ctx, c, func(uint64, uint64) {})); err != nil {
		return err
	}
	rest := slices.Clone(c.want)
	for _, e := range outline {
		clear(rest[e.First:e.End()])
	}
	if c.arrived.Load() != int64(len(c.want))+40 || slices.Max(rest) != 0 {
		w.t.Errorf("backup %d: %d blocks have arrived, or its outline leaves data out", b.AtMs, c.arrived.Load())
	}
	return nil
}

func (w *world) listed() (list []Backup) {
	for _, s := range sure(w.open().Shelves(w.t.Context(), ""))(w.t) {
		list = append(list, s.Backups...)
	}
	return list
}

// restoreAll checks that every listed backup restores exactly, and returns their number.
func (w *world) restoreAll(after string) int {
	w.t.Helper()
	list := w.listed()
	for _, b := range list {
		if err := w.restore(b); err != nil {
			w.t.Fatalf("after %s, backup %d: %v", after, b.AtMs, err)
		}
	}
	return len(list)
}

// damaged returns the objects that a verification names.
func (w *world) damaged(readAll bool) (names []string) {
	v := w.open().NewVerifier(func(string, int) bool { return readAll }, func(int64, int64) {})
	for _, b := range w.listed() {
		for _, d := range sure(v.Series(w.t.Context(), []Backup{b}))(w.t)[b] {
			names = append(names, d.Object)
		}
	}
	return Summarize(names, len(names))
}

// objects lists everything below a folder, and adds up its length.
func (w *world) objects(folder string) (list []target.Object, bytes int64) {
	list = sure(w.store.List(w.t.Context(), folder))(w.t)
	for _, name := range sure(w.store.Folders(w.t.Context(), folder))(w.t) {
		below, _ := w.objects(folder + name + "/")
		list = append(list, below...)
	}
	for _, o := range list {
		bytes += o.Bytes
	}
	return list, bytes
}

func (w *world) wantEmpty() {
	w.t.Helper()
	if list, _ := w.objects(""); slices.ContainsFunc(list, func(o target.Object) bool { return !strings.HasPrefix(o.Name, formatFolder) }) {
		w.t.Errorf("these objects are left: %v", list)
	}
}

// stepped is a store that calls a function before each request, and after each change. It removes objects one by one.
type stepped struct {
	target.Store
	step func() error
}

func (s stepped) Put(ctx context.Context, name string, content []byte, until time.Time) error {
	if err := s.step(); err != nil {
		return err
	}
	return errors.Join(s.Store.Put(ctx, name, content, until), s.step())
}

func (s stepped) Get(ctx context.Context, o target.Object, offset, length int64) ([]byte, error) {
	if err := s.step(); err != nil {
		return nil, err
	}
	return s.Store.Get(ctx, o, offset, length)
}

func (s stepped) List(ctx context.Context, prefix string) ([]target.Object, error) {
	if err := s.step(); err != nil {
		return nil, err
	}
	return s.Store.List(ctx, prefix)
}

func (s stepped) Remove(ctx context.Context, objects []target.Object) (_ []target.Object, err error) {
	for i := 0; i < len(objects) && err == nil; i++ {
		if err = s.step(); err == nil {
			_, err = s.Store.Remove(ctx, objects[i:i+1])
		}
	}
	return nil, err
}

var errKilled = errors.New("killed")

// killedAt returns the store of a process that does nothing from one step on.
func (w *world) killedAt(step int64) target.Store {
	var steps atomic.Int64
	return stepped{w.store, func() error {
		if steps.Add(1) >= step {
			return errKilled
		}
		return nil
	}}
}

// runUntil runs work until it reaches a step, and reports whether it has. finish lets it go on, and waits for its end.
func (w *world) runUntil(step int64, work func(target.Store)) (reached bool, finish func()) {
	var steps atomic.Int64
	paused, resumed, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		work(stepped{w.store, func() error {
			n := steps.Add(1)
			if n == step {
				close(paused)
			}
			if n >= step {
				<-resumed
			}
			return nil
		}})
	}()
	select {
	case <-paused:
		reached = true
	case <-ended:
	}
	return reached, func() { close(resumed); <-ended }
}
