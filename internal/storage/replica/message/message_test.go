package message

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/replica/core"
	runs "scstore/propagate/codec"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files anew")

// moveMessage is a message as the tests see it.
type moveMessage struct {
	value any
	bytes []byte
	parse func([]byte) (any, error)
}

func parsed[T any](f func([]byte) (T, error)) func([]byte) (any, error) {
	return func(b []byte) (any, error) { return f(b) }
}

func at(f scstore.Fence, e scstore.Epoch) scstore.Position {
	return scstore.Position{Fence: f, Epoch: e}
}

func moveMessages() map[string]moveMessage {
	id, one, two := meta.HandOffID{1, 2, 3}, scstore.VolumeID{1}, scstore.VolumeID{2, 7}
	p := Prepare{ID: id, Group: 3, Volumes: []PreparedVolume{{one, 1 << 30, 5, at(5, 77)}, {two, 4096, 1, at(0, 0)}}}
	y := Ready{ID: id, Volumes: []ReadyVolume{{one, at(5, 76)}, {two, at(0, 0)}}}
	l := Release{ID: id, Group: 3, Volumes: []ReleaseVolume{
		{one, 1 << 30, 5, core.Point{Position: at(5, 79), Parent: at(5, 78), Digest: scstore.Digest{9, 8}}, at(5, 76), []scstore.Extent{{First: 0, Count: 1}, {First: 300, Count: 70_000}}},
		{ID: two, SizeBytes: 4096, Fence: 1},
	}}
	hq := HoldsAsk{Volume: one, Group: 4, Fence: 5}
	h := Holds{Complete: []scstore.Position{at(1, 2), at(3, 3)}, Mapped: at(3, 9), Blocks: 12, Extents: 3}
	aq := AliveAsk{one}
	a := Alive{Owns: true, Fence: 6, Head: at(5, 79), MissingBytes: 1 << 20, OpenBytes: 8192}
	nq, n, keep := NewestAsk{one}, Newest{at(5, 79)}, Keep{one, at(5, 79)}
	push := Push{Volume: one, Fence: 6, SizeBytes: 1 << 30, From: at(5, 79), To: at(6, 80), Runs: []Run{
		{scstore.Extent{First: 3, Count: 70_000}, runs.Hole, nil}, {scstore.Extent{First: 70_003, Count: 2}, runs.LZ4, []byte("packed")},
	}}
	pushed := Pushed{at(6, 80)}
	dq, d := DigestAsk{one, at(6, 80), scstore.Extent{First: 256, Count: 4096}}, Digest{scstore.Digest{7, 7}}
	notice, forward := Notice{StepExpect, id, 3, []scstore.VolumeID{one, two}}, Forward{Volume: one, Offset: 513, Length: 8192}
	appended := Appended{Boot: 4, Taken: 5096, Has: at(6, 80), Sync: true}
	return map[string]moveMessage{
		"append":   {someAppend, someAppend.AppendTo(nil, new(runs.Encoder))[lengthBytes:], parsed(ParseAppend)},
		"appended": {appended, appended.AppendTo(nil)[lengthBytes:], parsed(ParseAppended)},

		"notice":  {notice, notice.AppendTo(nil), parsed(ParseNotice)},
		"forward": {forward, forward.AppendTo(nil), parsed(ParseForward)},

		"push":   {push, push.AppendTo(nil), parsed(ParsePush)},
		"pushed": {pushed, pushed.AppendTo(nil), parsed(ParsePushed)},

		"digest_ask": {dq, dq.AppendTo(nil), parsed(ParseDigestAsk)},
		"digest":     {d, d.AppendTo(nil), parsed(ParseDigest)},

		"prepare":   {p, p.AppendTo(nil), parsed(ParsePrepare)},
		"ready":     {y, y.AppendTo(nil), parsed(ParseReady)},
		"release":   {l, l.AppendTo(nil), parsed(ParseRelease)},
		"holds_ask": {hq, hq.AppendTo(nil), parsed(ParseHoldsAsk)},
		"holds":     {h, h.AppendTo(nil), parsed(ParseHolds)},
		"alive_ask": {aq, aq.AppendTo(nil), parsed(ParseAliveAsk)},
		"alive":     {a, a.AppendTo(nil), parsed(ParseAlive)},

		"newest_ask": {nq, nq.AppendTo(nil), parsed(ParseNewestAsk)},
		"newest":     {n, n.AppendTo(nil), parsed(ParseNewest)},
		"keep":       {keep, keep.AppendTo(nil), parsed(ParseKeep)},
	}
}

func TestMessage_GoldenFiles(t *testing.T) {
	for name, m := range moveMessages() {
		path := filepath.Join("testdata", "golden", "v1", name+".hex")
		got := []byte(hex.EncodeToString(m.bytes) + "\n")
		if *rewrite {
			if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, got, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
		value, err := m.parse(m.bytes)
		if err != nil || !reflect.DeepEqual(value, m.value) {
			t.Errorf("%s is read back as %+v, %v; want %+v", name, value, err, m.value)
		}
	}
}

func TestMessage_RefusesWhatIsCutChangedOrNewer(t *testing.T) {
	for name, m := range moveMessages() {
		for n := range m.bytes {
			if _, err := m.parse(m.bytes[:n]); !errors.Is(err, scstore.ErrCorrupt) {
				t.Errorf("%s cut to %d of %d bytes: got %v, want ErrCorrupt", name, n, len(m.bytes), err)
			}
		}
		if _, err := m.parse(append(slices.Clone(m.bytes), 0)); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("%s with a byte more: got %v, want ErrCorrupt", name, err)
		}
		newer := slices.Clone(m.bytes)
		newer[4]++
		if _, err := m.parse(newer); !errors.Is(err, scstore.ErrVersion) {
			t.Errorf("%s of another version: got %v, want ErrVersion", name, err)
		}
		for i := 5; i < 8; i++ {
			odd := slices.Clone(m.bytes)
			odd[i] = 1
			if _, err := m.parse(odd); !errors.Is(err, scstore.ErrCorrupt) {
				t.Errorf("%s with byte %d set: got %v, want ErrCorrupt", name, i, err)
			}
		}
	}
}

func TestHolds_NamesATailAfterAllThatEarlierReleasesRead(t *testing.T) {
	earlier := Holds{Complete: []scstore.Position{at(3, 3)}}
	m := Holds{Complete: earlier.Complete, Tail: at(3, 4)}
	encoded := m.AppendTo(nil)
	if got, err := ParseHolds(encoded); err != nil || got.Tail != m.Tail || !bytes.HasPrefix(encoded, earlier.AppendTo(nil)) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestMessage_RefusesExtentsOutOfTheVolume(t *testing.T) {
	m := Release{ID: meta.HandOffID{1}, Volumes: []ReleaseVolume{{ID: scstore.VolumeID{1}, SizeBytes: 8192, Changed: []scstore.Extent{{First: 1, Count: 1}}}}}
	if _, err := ParseRelease(m.AppendTo(nil)); err != nil {
		t.Fatal(err)
	}
	m.Volumes[0].Changed[0].Count = 2
	if _, err := ParseRelease(m.AppendTo(nil)); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("an extent beyond the end: got %v, want ErrCorrupt", err)
	}
}

func TestCoarsen_NamesEveryBlockWithinTheLimit(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		blocks := 1 + rng.Uint64N(5000)
		changed := make([]bool, blocks)
		var list []scstore.Extent
		for b := rng.Uint64N(4); b < blocks; {
			e := scstore.Extent{First: scstore.BlockIndex(b), Count: min(1+rng.Uint64N(5), blocks-b)}
			list = append(list, e)
			for i := e.First; i < e.End(); i++ {
				changed[i] = true
			}
			b = uint64(e.End()) + 1 + rng.Uint64N(6)
		}
		limit := 1 + rng.IntN(50)
		got := Coarsen(list, blocks, limit)
		if len(got) > limit {
			t.Fatalf("got %d extents, want at most %d", len(got), limit)
		}
		named := make([]bool, blocks)
		for i, e := range got {
			if i > 0 && e.First <= got[i-1].End() || uint64(e.End()) > blocks {
				t.Fatalf("extents %v of %d blocks touch or leave the volume", got, blocks)
			}
			for b := e.First; b < e.End(); b++ {
				named[b] = true
			}
		}
		for b := range changed {
			if changed[b] && !named[b] {
				t.Fatalf("block %d of %v is not named by %v", b, list, got)
			}
		}
	}
}

func FuzzMessages(f *testing.F) {
	for _, m := range moveMessages() {
		f.Add(m.bytes)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		check := func(name string, m interface{ AppendTo([]byte) []byte }, err error) {
			if err == nil && !bytes.Equal(m.AppendTo(nil), b) {
				t.Errorf("%s: %x is read as %+v, which is %x", name, b, m, m.AppendTo(nil))
			}
		}
		notice, err := ParseNotice(b)
		check("notice", notice, err)
		forward, err := ParseForward(b)
		check("forward", forward, err)
		p, err := ParsePrepare(b)
		check("prepare", p, err)
		y, err := ParseReady(b)
		check("ready", y, err)
		l, err := ParseRelease(b)
		check("release", l, err)
		hq, err := ParseHoldsAsk(b)
		check("holds?", hq, err)
		h, err := ParseHolds(b)
		check("holds", h, err)
		aq, err := ParseAliveAsk(b)
		check("alive?", aq, err)
		a, err := ParseAlive(b)
		check("alive", a, err)
		nq, err := ParseNewestAsk(b)
		check("newest?", nq, err)
		n, err := ParseNewest(b)
		check("newest", n, err)
		keep, err := ParseKeep(b)
		check("keep", keep, err)
	})
}
