package facts

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"testing"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/storage/replica/core"
)

// notes is a log that keeps what it answered for.
type notes map[scstore.VolumeID][]byte

func (n notes) PutNote(id scstore.VolumeID, text []byte) error { n[id] = text; return nil }
func (n notes) DropNote(id scstore.VolumeID) error             { delete(n, id); return nil }
func (n notes) Tables() []block.TableInfo                      { return nil }

func (n notes) Notes(context.Context) (list []block.Note, err error) {
	for id, text := range n {
		list = append(list, block.Note{ID: id, Text: text})
	}
	return list, nil
}

// TestKeeper_NoCrashMakesFactsDoubtful saves and forgets facts on a disk that loses, tears and
// reorders what was not synced, which files of facts never are. After each crash the facts are
// those that were saved last.
func TestKeeper_NoCrashMakesFactsDoubtful(t *testing.T) {
	damaged := 0
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		d, log, want := crashdisk.New(crashdisk.Options{Seed: seed}), notes{}, map[scstore.VolumeID]core.Facts{}
		for range 6 {
			k := Store{Disk: "A", Files: d, Notes: log, Logger: slog.New(slog.DiscardHandler)}
			got, err := k.Recall(t.Context())
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			for id, r := range got {
				if r.Doubt != nil || !reflect.DeepEqual(r.Facts, want[id]) {
					t.Fatalf("seed %d: volume %s: %+v, want %+v", seed, id, r, want[id])
				}
			}
			if len(got) != len(want) {
				t.Fatalf("seed %d: %d volumes are known, want %d", seed, len(got), len(want))
			}
			for range rng.IntN(8) {
				id := scstore.VolumeID{byte(1 + rng.IntN(3))}
				if f, known := want[id]; known && rng.IntN(5) == 0 {
					delete(want, id)
					if err := k.Forget(id); err != nil {
						t.Fatal(err)
					}
				} else {
					f.ID, f.Disk, f.SizeBytes = id, "A", scstore.BlockSize*rng.Int64N(9)
					if err := k.Save(&f); err != nil {
						t.Fatal(err)
					}
					want[id] = f
				}
			}
			d = d.Crash(rng)
			files, _, err := recall(t.Context(), d, "A", log, false)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range files {
				if f.fileErr != nil || f.file.Generation != want[f.id].Generation {
					damaged++
				}
			}
		}
	}
	if damaged == 0 {
		t.Error("no crash has damaged a file: this shows nothing")
	}
}

// brokenDisk can't create files.
type brokenDisk struct{ disk.FS }

func (brokenDisk) Create(string) (disk.File, error) { return nil, scstore.ErrNoSpace }

// A file that can't be written does not stay as it was. A start after a clean stop would not notice
// that it is old, and would believe it once the note is damaged.
func TestSave_LeavesNoOldFile(t *testing.T) {
	dir, log := crashdisk.New(crashdisk.Options{Seed: 1}), notes{}
	k := Store{Disk: "A", Files: dir, Notes: log, Logger: slog.New(slog.DiscardHandler), Equal: true}
	f := core.Facts{ID: scstore.VolumeID{1}, Disk: "A"}
	if err := k.Save(&f); err != nil {
		t.Fatal(err)
	}
	k.Files = brokenDisk{dir}
	if err := k.Save(&f); !errors.Is(err, scstore.ErrNoSpace) {
		t.Fatalf("got %v, want ErrNoSpace", err)
	}
	if names, err := dir.List(); err != nil || len(names) != 0 {
		t.Errorf("left: %v, %v", names, err)
	}
	k.Files = dir
	got, err := k.Recall(t.Context())
	if err != nil || got[f.ID].Doubt != nil || got[f.ID].Facts.Generation != 2 {
		t.Errorf("recalled %+v, %v", got, err)
	}
	if names, err := dir.List(); err != nil || len(names) != 1 {
		t.Errorf("the next start makes the file anew: %v, %v", names, err)
	}
}
