package archive

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"scstore/internal/testkit"

	"scstore"
	"scstore/internal/backup/target"
)

var someRef = Ref{Pack: PackID{Attempt: Attempt{ID: ID{7, 1}}}, Offset: 5, Length: 100}

// fuzzList checks that a parser accepts only what the writer would store for the same values.
func fuzzList[T any](f *testing.F, parse func([]byte) ([]T, bool), seed ...T) {
	f.Helper()
	if _, ok := parse(encodeList(seed)); !ok {
		f.Fatal("the seed is refused")
	}
	f.Add(encodeList(seed))
	f.Fuzz(func(t *testing.T, plain []byte) {
		if list, ok := parse(plain); ok && !bytes.Equal(encodeList(list), plain) {
			t.Errorf("%v has other bytes", list)
		}
	})
}

func FuzzPage(f *testing.F) {
	fuzzList(f, parsePage, entry{Count: 1 << 30}, entry{scstore.Extent{First: 1 << 30, Count: 6}, 250, someRef})
}

func FuzzDirectory(f *testing.F) {
	fuzzList(f, parseDirectory, pageRef{scstore.Extent{First: 3, Count: 9}, someRef})
}

func FuzzOutline(f *testing.F) { fuzzList(f, parseOutline, scstore.Extent{First: 3, Count: 9}) }

func TestOutline_CoversEverythingAndKeepsTheLargeGaps(t *testing.T) {
	var o outline
	var added []scstore.Extent
	random, next := rand.New(rand.NewPCG(testkit.Seed(t), 3)), scstore.BlockIndex(0)
	for i := range 3 * MaxOutlineExtents {
		if next += scstore.BlockIndex(random.IntN(20)); i%1000 == 0 {
			next += 1 << 20
		}
		added = append(added, scstore.Extent{First: next, Count: 1 + random.Uint64N(4)})
		o.add(added[i])
	}
	covered := all(added, func(e scstore.Extent) bool {
		around := overlapping(o, e, func(e *scstore.Extent) scstore.Extent { return *e })
		return len(around) == 1 && e.Clamp(around[0]) == e
	})
	if _, valid := parseOutline(encodeList(o)); !valid || !covered || scstore.CountBlocks(o) > 12*uint64(len(added)) {
		t.Errorf("%d extents with %d blocks; valid %v, covered %v", len(o), scstore.CountBlocks(o), valid, covered)
	}
}

func FuzzPacks(f *testing.F) { fuzzList(f, parsePacks, packInfo{someRef, 9}) }

func FuzzManifest(f *testing.F) {
	runs := []Run{{someRef, someRef, []Ref{someRef}, 3}}
	f.Add(sure(json.Marshal(Manifest{Kind: KindVM,
		Disks: []Disk{{SizeBytes: 4096, Runs: runs, Bases: []Base{{Runs: runs}}, Boot: someRef}}}))(f))
	f.Fuzz(func(t *testing.T, plain []byte) {
		if m, ok := parseManifest(plain); ok {
			if _, again := parseManifest(sure(json.Marshal(m))(t)); !again {
				t.Errorf("%+v cannot be written again", m)
			}
		}
	})
}

// A ledger is written by somebody who has the key, and may say anything. The plan must still spare every backup that is not chosen.
func FuzzCheckpoint(f *testing.F) {
	one, other := Backup{ID: ID{7, 1}}, Backup{Attempt: Attempt{ID{7, 2}, 7}}
	f.Add(sure(json.Marshal(checkpoint{Kept: []Backup{one}, Deleting: []Backup{other}, Settled: watermarks{other.ID}, EndPage: 1}))(f))
	f.Fuzz(func(t *testing.T, plain []byte) {
		e := &evidence{manifests: map[string][]target.Object{}, packs: map[string][]target.Object{}, packIDs: map[string]PackID{}, read: map[Backup]reading{}}
		if json.Unmarshal(plain, &e.ledger.checkpoint) != nil {
			return
		}
		for _, b := range e.ledger.Kept {
			e.manifests[b.Object()], e.packs[b.firstPack()] = []target.Object{{Name: b.Object()}}, []target.Object{{Name: b.firstPack()}}
			e.packIDs[b.firstPack()] = PackID{Attempt: b.Attempt}
			e.read[b] = reading{opened: true, needs: &needs{}}
		}
		if p := makePlan(e, nil); len(p.drop)+len(p.garbage) > 0 {
			t.Errorf("the plan deletes %v and %v", p.drop, p.garbage)
		}
	})
}

func FuzzName(f *testing.F) {
	f.Add(encodeName(Stamp{AtMs: 5}))
	f.Fuzz(func(t *testing.T, name string) {
		if stamp, ok := parseName[Stamp](name); ok && !strings.HasSuffix(name, encodeName(stamp)) {
			t.Errorf("%q is read as %v", name, stamp)
		}
	})
}

// The input is tried as a frame, and as the compressed content of a frame by somebody who has the key.
func FuzzFrame(f *testing.F) {
	k := testKey.derive()
	f.Add(encoder().EncodeAll(make([]byte, 5000), nil))
	f.Add(encoder().EncodeAll(make([]byte, MaxFrameBytes+1), nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, ok := k.open(slices.Clone(b), ""); ok {
			t.Error("a forged frame opens")
		}
		nonce := make([]byte, k.content.NonceSize())
		if plain, ok := k.open(k.content.Seal(nonce, nonce, b, nil), ""); ok && len(plain) > MaxFrameBytes {
			t.Errorf("it has %d bytes", len(plain))
		}
		if first, second := k.seal(b, "x"), k.seal(b, "x"); bytes.Equal(first, second) {
			t.Error("a nonce was used twice")
		} else if plain, ok := k.open(first, "x"); !ok || !bytes.Equal(plain, b) {
			t.Error("it does not come back")
		}
	})
}

func FuzzDraft(f *testing.F) {
	disks := []Disk{{SizeBytes: 4096, Runs: []Run{{someRef, someRef, []Ref{someRef}, 3}}}}
	f.Add(sure(json.Marshal(Draft{Manifest: Manifest{Disks: disks}, Written: disks}))(f))
	f.Fuzz(func(t *testing.T, plain []byte) {
		var d Draft
		if json.Unmarshal(plain, &d) != nil || !d.valid(SeriesID{}) {
			return
		}
		w := &Writer{o: WriteOptions{Draft: &d}}
		for i := range d.Manifest.Disks {
			if drafted, complete := w.drafted(i, &Disk{}); drafted != nil && !complete && len(drafted.Runs) != 1 {
				t.Errorf("a disk without runs would continue from %d", len(drafted.Runs))
			}
		}
	})
}
