package files

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"scstore"
	"scstore/fs/file"
)

// TestStage_KeepsAFile: the next process finds the first bytes of a new file, and its length, in a
// file that is no longer than what was written.
func TestStage_KeepsAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "mark")
	content := bytes.Repeat([]byte("0123456789"), 1000)
	for round := range 2 {
		s, err := openStage(path, os.O_CREATE)
		if err != nil {
			t.Fatal(err)
		}
		if round == 0 {
			f, err := file.Create(s, file.Trailer{MtimeNs: 1})
			if err != nil {
				t.Fatal(err)
			}
			if err := f.WriteAt(content, 50_000, 2); err != nil {
				t.Fatal(err)
			}
		}
		f, err := file.Open(s)
		if err != nil || f.Trailer() != (file.Trailer{Length: 60_000, MtimeNs: 2}) {
			t.Fatalf("round %d: %+v, %v", round, f.Trailer(), err)
		}
		got := make([]byte, 60_001)
		n, err := f.ReadAt(got, 0)
		if want := append(make([]byte, 50_000), content...); err != nil || !bytes.Equal(got[:n], want) {
			t.Errorf("round %d: read %d other bytes, %v", round, n, err)
		}
		if run, err := f.Data(0); err != nil || run.Offset == 0 || run.Offset > 50_000 {
			t.Errorf("round %d: the data begin at %d, %v", round, run.Offset, err)
		}
		info, err := s.f.Stat()
		if err != nil || info.Size() > 70_000 {
			t.Errorf("round %d: the stage has %d bytes, %v", round, info.Size(), err)
		}
		if err := s.f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestSettle_NobodySeesLess: others may read a volume as soon as it belongs to the file. Changes after
// that arrive, and the file is never shorter on the way.
func TestSettle_NobodySeesLess(t *testing.T) {
	const block = scstore.BlockSize
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	f := open(t, fs, id, true)
	want := bytes.Repeat([]byte{1}, 10*block)
	check(t, f.WriteAt(t.Context(), want, 0))
	late := make(chan error, 1)
	w.settles = func() {
		go func() {
			late <- errors.Join(f.Zero(t.Context(), 2*block, block), f.WriteAt(t.Context(), []byte("late"), 12*block))
		}()
	}
	check(t, errors.Join(fs.Settle(t.Context(), id), <-late))
	clear(want[2*block : 3*block])
	want = append(append(want, make([]byte, 2*block)...), "late"...)
	settled, err := file.Open(w.volumes[id])
	check(t, err)
	got := make([]byte, len(want)+1)
	if n, err := settled.ReadAt(got, 0); err != nil || !bytes.Equal(got[:n], want) {
		t.Errorf("the volume has %d other bytes, %v", n, err)
	}
	if !slices.IsSorted(w.lengths) {
		t.Errorf("the file had these lengths: %d", w.lengths)
	}
	check(t, f.Close())
	fs.settling.Wait()
}

// TestSettle_AnAbsentVolumeIsNoRemovedFile: while the host removes what a crash left of the volume,
// the only copy of the content is on the stage.
func TestSettle_AnAbsentVolumeIsNoRemovedFile(t *testing.T) {
	w := newWorld(t)
	fs := w.start(t)
	id := makeFile(t, fs, "f")
	f := open(t, fs, id, true)
	w.absent = 1
	check(t, f.WriteAt(t.Context(), []byte("content"), 0))
	check(t, fs.Settle(t.Context(), id))
	settled, err := file.Open(w.volumes[id])
	check(t, err)
	got := make([]byte, 10)
	if n, err := settled.ReadAt(got, 0); err != nil || string(got[:n]) != "content" {
		t.Errorf("the volume has %q, %v", got[:n], err)
	}
	check(t, f.Close())
	fs.settling.Wait()
}
