package archive

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"scstore"
	"scstore/internal/backup/target"
	"scstore/internal/testkit"
)

// newStore returns an empty target.
type newStore func(*testing.T) target.Store

func newFolder(t *testing.T) target.Store {
	t.Helper()
	return sure(target.Open(target.Config{URL: t.TempDir()}, target.NewMeter()))(t)
}

// suite is what must hold at every kind of target.
var suite = map[string]func(*testing.T, newStore){
	"a damaged page":                aDamagedPageCostsOnlyItsBlocks,
	"interrupted again and again":   interruptedAgainAndAgain,
	"a new beginning at every step": aNewBeginningAtEveryStep,
	"a long life":                   aLongLife,
	"a large and scattered disk":    aLargeScatteredDisk,
	"killed at every step":          killedAtEveryStep,
	"a twin at every step":          aTwinAtEveryStep,
	"a new clone at every step":     aNewCloneAtEveryStep,
	"damage to every object":        damageToEveryObject,
	"clones share, nothing shows":   clonesShareAndNothingShows,
	"another key":                   anotherKey,
	"a restore holds its backup":    aRestoreHoldsItsBackup,
	"many objects":                  manyObjects,
}

func runSuite(t *testing.T, open newStore) {
	t.Helper()
	for name, test := range suite {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, open)
		})
	}
}

func TestArchive_InAFolder(t *testing.T) { runSuite(t, newFolder) }

// Each pack has a block that is never written again, as with a log. Without retirement, none could ever be deleted.
func aLongLife(t *testing.T, open newStore) {
	w, rounds := newWorld(t, open(t)), testkit.Cases(60, 300)
	o, disk := w.owner("v"), make(content, 400)
	read, changed := int64(0), int64(0)
	for i := range rounds {
		disk = slices.Concat(disk[:400].scribbled(w.random, 8, 30), disk[400:], content{w.random.Uint64()})
		blocks, _, _ := countChanges(t.Context(), difference{o.last, disk})
		check(t, o.backUp(disk))
		if read, changed = read+o.read, changed+int64(blocks)*scstore.BlockSize; i%15 == 14 {
			sure(o.prune(func(b Backup) bool { return o.superseded(b) && w.random.IntN(4) > 0 }))(t)
			w.restoreAll("pruning")
			o = o.successor(w.store)
		}
	}
	sure(o.prune(o.superseded))(t)
	if _, stored := w.objects(packFolder); w.restoreAll("the last pruning") != 1 || stored > 4*int64(len(disk))*scstore.BlockSize/4 || read > changed*3/2 {
		t.Errorf("%d blocks take %d bytes; %d bytes were read for %d changed ones", len(disk), stored, read, changed)
	}
	if names := w.damaged(true); len(names) > 0 {
		t.Errorf("damaged: %v", names)
	}
	sure(o.prune(everything))(t)
	w.wantEmpty()
}

// Its index has several pages, and its blocks fill several packs.
func aLargeScatteredDisk(t *testing.T, open newStore) {
	w := newWorld(t, open(t))
	o, disk := w.owner("v"), make(content, 50_000).scribbled(w.random, 13_000, 1).scribbled(w.random, 3, 700)
	check(t, o.backUp(disk))
	if check(t, o.backUp(disk.scribbled(w.random, 100, 1))); o.read > 100*scstore.BlockSize {
		t.Errorf("it has read %d bytes for 100 blocks", o.read)
	}
	w.restoreAll("two backups")
}

// stride returns the distance between the steps that a test tries. It is sparse in the quick tests, and at a bucket, where each
// step takes much longer. The seed chooses the first step.
func stride(t *testing.T, open newStore, dense, sparse int64) int64 {
	t.Helper()
	if isFolder := sure(open(t).Inspect(t.Context()))(t).Device != 0; isFolder && !testing.Short() {
		return dense
	}
	return sparse
}

func firstStep(t *testing.T, stride int64) int64 { return 1 + int64(testkit.Seed(t)%uint64(stride)) }

func killedAtEveryStep(t *testing.T, open newStore) {
	every := stride(t, open, 1, 4)
	for step, err := firstStep(t, every), errKilled; err != nil; step += every {
		w := newWorld(t, open(t))
		image := make(content, 64).scribbled(w.random, 9, 20)
		o := w.owner("v", image).successor(w.killedAt(step))
		err = nil
		for i := 0; i < 3 && err == nil; i++ {
			err = o.backUp(image.scribbled(w.random, 4, 20))
		}
		for _, goes := range []func(Backup) bool{o.superseded, everything} {
			if err == nil {
				_, err = o.prune(goes)
			}
		}
		if w.restoreAll(fmt.Sprint("a kill at step ", step)); err != nil && !errors.Is(err, errKilled) {
			t.Fatal(err)
		}
		next := o.successor(w.store)
		check(t, next.backUp(image.scribbled(w.random, 4, 20)))
		if sure(next.prune(next.superseded))(t); w.restoreAll(fmt.Sprint("a takeover at step ", step)) == 0 {
			t.Fatal("the new backup is not listed")
		}
		sure(next.prune(everything))(t)
		w.wantEmpty()
	}
}

// interleave stops a pruner at each of its steps, and then a writer at each of its own. The pruner goes on first.
func interleave(t *testing.T, open newStore, prepare func(*world) (pruner, writer func(target.Store))) {
	t.Helper()
	strideOfPruner, strideOfWriter := stride(t, open, 1, 5), stride(t, open, 3, 9)
	for i, prunes := firstStep(t, strideOfPruner), true; prunes; i += strideOfPruner {
		for j, writes := 1+(i+firstStep(t, strideOfWriter))%strideOfWriter, true; writes; j += strideOfWriter {
			w := newWorld(t, open(t))
			pruner, writer := prepare(w)
			var finishPruner, finishWriter func()
			prunes, finishPruner = w.runUntil(i, pruner)
			writes, finishWriter = w.runUntil(j, writer)
			finishPruner()
			finishWriter()
			if w.restoreAll(fmt.Sprintf("step %d of the pruner and %d of the writer", i, j)) == 0 {
				t.Fatal("no backup is listed")
			}
		}
	}
}

func report(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// The original has overwritten everything, and deletes the backup from which its twin, or a former owner, continues.
func aTwinAtEveryStep(t *testing.T, open newStore) {
	interleave(t, open, func(w *world) (pruner, writer func(target.Store)) {
		original, disk := w.owner("v"), make(content, 64).scribbled(w.random, 20, 20)
		check(t, original.backUp(disk))
		twin := original.successor(w.store)
		original.options.Parent = nil
		check(t, original.backUp(disk.scribbled(w.random, 20, 20)))
		return func(s target.Store) {
			_, err := original.successor(s).prune(original.superseded)
			report(t, err)
		}, func(s target.Store) { report(t, twin.successor(s).backUp(append(disk, 7))) }
	})
}

// Another cluster deletes all backups of a series, and its owner makes a whole one meanwhile.
func aNewBeginningAtEveryStep(t *testing.T, open newStore) {
	every := stride(t, open, 1, 3)
	for step, prunes := firstStep(t, every), true; prunes; step += every {
		w := newWorld(t, open(t))
		o, disk := w.owner("v"), make(content, 64).scribbled(w.random, 20, 20)
		check(t, o.backUp(disk))
		old := o.options.Parent.Backup
		var finish func()
		prunes, finish = w.runUntil(step, func(s target.Store) {
			_, _ = o.successor(s).prune(func(b Backup) bool { return b == old }) // it may stop when it notices the writer
		})
		next := o.successor(w.store)
		next.options.Parent = nil
		report(t, next.backUp(disk))
		finish()
		if w.restoreAll(fmt.Sprint("step ", step)) == 0 || len(sure(w.open().Marked(t.Context(), "v"))(t)) != 1 {
			t.Fatalf("after step %d the name does not lead to the new backup", step)
		}
	}
}

// The last clone of an image is deleted while a new one gets its first backup.
func aNewCloneAtEveryStep(t *testing.T, open newStore) {
	interleave(t, open, func(w *world) (pruner, writer func(target.Store)) {
		image := make(content, 64).scribbled(w.random, 20, 20)
		old := w.owner("old", image)
		check(t, old.backUp(image))
		pruner = func(s target.Store) {
			_, err := old.successor(s).prune(everything)
			report(t, err)
		}
		return pruner, func(s target.Store) {
			if clone := w.owner("new", image).successor(s); clone.backUp(image) != nil { // it may find its base gone
				report(t, clone.backUp(image))
			}
		}
	})
}

func damageToEveryObject(t *testing.T, open newStore) {
	faults := map[string]func(w *world, b []byte) []byte{
		"a flipped bit":    func(w *world, b []byte) []byte { b[w.random.IntN(len(b))] ^= 4; return b },
		"a flipped end":    func(_ *world, b []byte) []byte { b[len(b)-1] ^= 1; return b },
		"a lost half":      func(_ *world, b []byte) []byte { return b[:len(b)/2] },
		"a missing object": func(*world, []byte) []byte { return nil },
	}
	for fault, spoil := range faults {
		for i := range 5 { // three packs and two manifests
			w := newWorld(t, open(t))
			image := make(content, 200).scribbled(w.random, 30, 30)
			o, disk := w.owner("v", image), image.scribbled(w.random, 8, 20)
			check(t, errors.Join(o.backUp(disk), o.backUp(append(disk, 7))))
			packs, _ := w.objects(packFolder)
			manifests, _ := w.objects(o.options.Series.in(manifestFolder))
			victim := append(packs, manifests...)[i]
			spoiled := spoil(w, sure(w.store.Get(t.Context(), victim, 0, victim.Bytes))(t))
			if sure(w.store.Remove(t.Context(), []target.Object{victim}))(t); spoiled != nil {
				check(t, w.store.Put(t.Context(), victim.Name, spoiled, time.Time{}))
			}
			for _, b := range w.listed() {
				if err := w.restore(b); err != nil && (!errors.Is(err, scstore.ErrCorrupt) || !strings.Contains(err.Error(), victim.Name)) {
					t.Errorf("%s in %s: %v", fault, victim.Name, err)
				}
			}
			unlisted := spoiled == nil && i >= len(packs) // only the cluster knows that there was such a backup
			if o.options.Damaged = w.damaged(fault == "a flipped bit"); !unlisted && !slices.Equal(o.options.Damaged, []string{victim.Name}) {
				t.Errorf("%s in %s: the verification names %v", fault, victim.Name, o.options.Damaged)
			}
			o = o.successor(w.store)
			check(t, o.backUp(o.last))
			if sure(o.prune(o.superseded))(t); w.restoreAll("the repair of "+fault) != 1 || len(w.damaged(true)) > 0 {
				t.Errorf("%s in %s is not replaced", fault, victim.Name)
			}
		}
	}
}

func clonesShareAndNothingShows(t *testing.T, open newStore) {
	w := newWorld(t, open(t))
	image := make(content, 1000).scribbled(w.random, 40, 100)
	template := append(image.scribbled(w.random, 10, 30)[:900], make(content, 100)...)
	first, second := w.owner("secret-name", image, template), w.owner("other", image, template)
	check(t, first.backUp(append(template, 7)))
	_, before := w.objects("")
	check(t, second.backUp(append(slices.Clone(template), 8)))
	objects, after := w.objects("")
	if after > before+2*scstore.BlockSize {
		t.Errorf("the second clone takes %d bytes", after-before)
	}
	block := make([]byte, scstore.BlockSize)
	blockOf(7, block)
	digest := sha256.Sum256(block)
	for _, o := range objects {
		shown := o.Name + string(sure(w.store.Get(t.Context(), o, 0, o.Bytes+1))(t))
		for _, secret := range []string{"secret-name", string(block[:16]), string(digest[:8])} {
			if strings.Contains(shown, secret) || strings.Contains(shown, hex.EncodeToString([]byte(secret))) {
				t.Errorf("object %s shows %q", o.Name, secret)
			}
		}
	}
	markers, _ := w.objects(nameFolder)
	sure(w.store.Remove(t.Context(), markers))(t)
	if sure(first.prune(everything))(t); w.restoreAll("the removal of the first clone") != 1 || len(sure(w.open().Shelves(t.Context(), "other"))(t)) != 1 {
		t.Error("the second clone is not found")
	}
	sure(second.prune(everything))(t)
	w.wantEmpty()
}

func anotherKey(t *testing.T, open newStore) {
	ctx, w := t.Context(), newWorld(t, open(t))
	o, stranger := w.owner("v"), Open(w.store, Key{9}, Options{})
	check(t, o.backUp(make(content, 64)))
	sure(o.archive.Probe(ctx))(t)
	_, listing := stranger.Shelves(ctx, "v")
	_, pruning := stranger.Prune(ctx, o.options.Series, PruneOptions{Drop: slices.Clone[[]Backup]})
	format, _ := w.objects(formatFolder)
	sure(w.store.Remove(ctx, format))(t)
	for _, err := range []error{listing, pruning, stranger.Create(ctx)} {
		if !errors.Is(err, scstore.ErrDenied) || !strings.Contains(err.Error(), "wrong key") {
			t.Errorf("with another key: %v", err)
		}
	}
	check(t, w.store.Put(ctx, formatFolder+"2-"+testKey.ID(), nil, time.Time{}))
	if err := o.archive.Check(ctx); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("with a later format: %v", err)
	}
	if check(t, o.archive.Create(ctx)); w.restoreAll("the loss of the format's object") != 1 {
		t.Error("the backup is gone")
	}
}

func aRestoreHoldsItsBackup(t *testing.T, open newStore) {
	w := newWorld(t, open(t))
	o, volume := w.owner("v"), scstore.VolumeID{5}
	check(t, o.backUp(make(content, 64).scribbled(w.random, 9, 9)))
	held := o.options.Parent.Backup
	check(t, w.open().Hold(t.Context(), held, volume))
	if result := sure(o.prune(everything))(t); result.InUse != 1 || w.restore(held) != nil {
		t.Errorf("the pruner has not spared it: %+v", result)
	}
	check(t, w.open().Release(t.Context(), held, volume))
	sure(o.prune(everything))(t)
	w.wantEmpty()
}

// A listing and a removal of S3 have at most 1,000 objects.
func manyObjects(t *testing.T, open newStore) {
	w, backups := newWorld(t, open(t)), testkit.Cases(150, 1100)
	o, disk := w.owner("v"), make(content, 64)
	for range backups {
		disk = append(slices.Clone(disk), w.random.Uint64(), w.random.Uint64())
		check(t, o.backUp(disk))
	}
	if listed, runs := len(w.listed()), len(o.options.Parent.Disks[0].Runs); listed != backups || runs > bits.Len(uint(backups)) {
		t.Errorf("%d backups are listed, and the last has %d runs", listed, runs)
	}
	result := sure(o.prune(o.superseded))(t)
	if packs, _ := w.objects(packFolder); w.restoreAll("pruning") != 1 || len(result.Gone) != backups-1 || len(packs) > 3*maxSmallPacks {
		t.Errorf("%d backups were removed, and %d packs are left", len(result.Gone), len(packs))
	}
}

func aDamagedPageCostsOnlyItsBlocks(t *testing.T, open newStore) {
	ctx, w := t.Context(), newWorld(t, open(t))
	o, disk := w.owner("v"), make(content, 30_000).scribbled(w.random, 8000, 1)
	check(t, o.backUp(disk))
	m := o.options.Parent
	r := sure(w.open().OpenDisk(ctx, m, &m.Disks[0]))(t)
	victim := r.runs[0].pages[1]
	name := victim.Page.Pack.name(m.Backup.Series)
	pack := sure(w.store.Get(ctx, target.Object{Name: name}, 0, 2*packBytes))(t)
	pack[victim.Page.Offset] ^= 1
	check(t, o.archive.removeAll(ctx, name, name))
	check(t, w.store.Put(ctx, name, pack, time.Time{}))

	c := &comparison{t: t, want: disk}
	if err := r.ReadAll(ctx, c, func(uint64, uint64) {}); !isDamage(err) || c.arrived.Load() != int64(len(disk))-int64(victim.Count) {
		t.Errorf("%d of %d blocks have arrived, and the page spans %d: %v", c.arrived.Load(), len(disk), victim.Count, err)
	}
}

// forgetful is a store that ignores the removal of manifests, and is away during the first request for one after that.
type forgetful struct {
	target.Store
	away *atomic.Bool
}

func (f forgetful) Remove(ctx context.Context, objects []target.Object) ([]target.Object, error) {
	if len(objects) > 0 && strings.HasPrefix(objects[0].Name, manifestFolder) {
		f.away.Store(true)
		return nil, nil
	}
	return f.Store.Remove(ctx, objects)
}

func (f forgetful) Get(ctx context.Context, o target.Object, offset, length int64) ([]byte, error) {
	if strings.HasPrefix(o.Name, manifestFolder) && f.away.Swap(false) {
		return nil, scstore.ErrNotFound
	}
	return f.Store.Get(ctx, o, offset, length)
}

func TestPrune_AManifestThatOnlySeemsGoneKeepsItsPacks(t *testing.T) {
	w := newWorld(t, newFolder(t))
	o := w.owner("v")
	check(t, o.backUp(make(content, 64).scribbled(w.random, 9, 9)))
	if _, err := o.successor(forgetful{w.store, new(atomic.Bool)}).prune(everything); err == nil {
		t.Error("the deletion has succeeded")
	}
	check(t, w.restore(o.options.Parent.Backup))
}
