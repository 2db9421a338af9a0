package facts

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/core"
)

func someFacts() core.Facts {
	at := scstore.Position{Fence: 2, Epoch: 7}
	p := core.Point{Position: at, Parent: scstore.Position{Fence: 2, Epoch: 6}, Digest: scstore.Digest{1}, Complete: true}
	return core.Facts{
		Format: format, ID: scstore.VolumeID{1}, Disk: "A", Generation: 7, Group: 2, SizeBytes: 8192, Base: scstore.VolumeID{2}, BasePosition: scstore.Position{Fence: 1, Epoch: 1},
		Creating: true, Floor: 1, Fence: 2, Head: at, Pending: []core.Point{p}, Holds: []scstore.Position{p.Parent, at}, Partial: p.Parent,
		Jump:     &core.JumpFacts{From: p.Parent, To: at, Map: true},
		Draining: &core.Draining{ID: meta.HandOffID{3}, To: "B", Volumes: []scstore.VolumeID{{1}}, Final: p, Fence: 2},
		Left:     []core.Leftover{{Fence: 1, Head: p.Parent, Branch: scstore.VolumeID{4}}},
	}
}

func TestFacts_AreReadAsTheyWereWritten(t *testing.T) {
	dir, err := disk.OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	want := someFacts()
	b, err := Encode(&want)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := writeFile(dir, want.ID, b); err != nil {
			t.Fatal(err)
		}
	}
	got, others, err := recall(t.Context(), dir, want.Disk, notes{}, false)
	if err != nil {
		t.Fatal(err)
	}
	if len(got) != 1 || len(others) != 0 || got[0].fileErr != nil || !reflect.DeepEqual(got[0].file, want) {
		t.Errorf("read %+v, want %+v", got, want)
	}
	if err := remove(dir, FileName(want.ID)); err != nil {
		t.Fatal(err)
	}
	if got, _, err := listFolder(dir); err != nil || len(got) != 0 {
		t.Errorf("removed, and read %+v, %v", got, err)
	}
}

// sealed puts the checksum after an object.
func sealed(object string) []byte {
	text := []byte(object[:len(object)-1])
	return fmt.Appendf(text, `%s%08x"}`, sumField, crc32.Checksum(text, castagnoli))
}

func TestFacts_OfAnotherFormatAndDamagedOnesAreRefused(t *testing.T) {
	const id = `"id":"01000000000000000000000000000000","disk":"A","generation":1`
	for text, want := range map[string]error{
		`{"format":1,` + id + `}`:                                                        nil,
		`{"format":3,"later":1}`:                                                         scstore.ErrVersion,
		`{"format":2,` + id + `}`:                                                        scstore.ErrVersion,
		`{"format":1,` + id + `,"unknown":1}`:                                            scstore.ErrCorrupt,
		`{"format":2,` + id + `,"acquired":true}`:                                        nil,
		`{"format":2,` + id + `,"one_per_site":true}`:                                    nil,
		`{"format":1}}`:                                                                  scstore.ErrCorrupt,
		`{"format":1,"id":"01000000000000000000000000000000","generation":1}`:            scstore.ErrCorrupt,
		`{"format":1,"id":"01000000000000000000000000000000","disk":"A"}`:                scstore.ErrCorrupt,
		`{"format":1,"id":"00000000000000000000000000000000","disk":"A","generation":1}`: scstore.ErrCorrupt,
		`{"format":1,` + id + `,"fence":1,"head":{"fence":2,"epoch":1}}`:                 scstore.ErrCorrupt,
		`{"format":1,` + id + `,"holds":[{"fence":2,"epoch":1},{"fence":1,"epoch":1}]}`:  scstore.ErrCorrupt,
	} {
		if _, err := Parse(sealed(text)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", text, err, want)
		}
	}
	f := someFacts()
	b, err := Encode(&f)
	if err != nil {
		t.Fatal(err)
	}
	for i := range b { // whichever bit is flipped, and wherever it is cut
		for bit := range 8 {
			bad := bytes.Clone(b)
			bad[i] ^= 1 << bit
			if _, err := Parse(bad); !errors.Is(err, scstore.ErrCorrupt) {
				t.Fatalf("bit %d of byte %d flipped: %v, want ErrCorrupt", bit, i, err)
			}
		}
		if _, err := Parse(b[:i]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Fatalf("cut at byte %d: %v, want ErrCorrupt", i, err)
		}
	}
}

func FuzzParseFacts(f *testing.F) {
	some := someFacts()
	b, err := json.Marshal(some)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := Parse(b); err == nil {
			t.Fatalf("%q has no checksum", b)
		}
		if len(b) == 0 {
			return
		}
		got, err := Parse(sealed(string(b)))
		if err != nil {
			return
		}
		again, err := Encode(&got)
		if err != nil {
			t.Fatal(err)
		}
		if back, err := Parse(again); err != nil || !reflect.DeepEqual(back, got) {
			t.Fatalf("%s\nis written as %s\nand read as %+v, %v", b, again, back, err)
		}
	})
}
