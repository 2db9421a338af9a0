package sums

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"pgregory.net/rapid"

	"scstore"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func checked(dir string) error { return must(Open(dir)).Check(func(*os.File) bool { return true }) }

func TestCheck_FindsDamageAndNothingElse(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		dir := t.TempDir()
		d, f := must(Open(dir)), must(os.Create(filepath.Join(dir, "f")))
		defer f.Close()
		for left := rapid.IntRange(1, 5).Draw(r, "writes"); left > 0; left-- {
			off, p := rapid.Int64Range(0, 40).Draw(r, "offset"), rapid.SliceOfN(rapid.Byte(), 1, 9).Draw(r, "bytes")
			err := d.Change(f.Name(), off, int64(len(p)))
			if must(f.WriteAt(p, off)); left == 1 || rapid.Bool().Draw(r, "sync") {
				err = errors.Join(err, d.Sync(f, 0))
			}
			if err := errors.Join(err, checked(dir)); err != nil {
				r.Fatal(err)
			}
		}
		text := must(os.ReadFile(f.Name()))
		at := rapid.IntRange(0, len(text)-1).Draw(r, "damage")
		if text[at]++; rapid.Bool().Draw(r, "cut") {
			text = text[:at]
		}
		if err := errors.Join(os.WriteFile(f.Name(), text, 0), checked(dir)); !errors.Is(err, scstore.ErrCorrupt) {
			r.Fatalf("damage: %v", err)
		}
		lost := f.Name() + lostSuffix // as the hint says
		if err := errors.Join(os.Rename(f.Name(), lost), must(Open(dir)).Rewrite(), os.Remove(lost), checked(dir)); err != nil {
			r.Fatal(err)
		}
	})
}

func FuzzEntry(f *testing.F) {
	f.Add(entry{"name", 1, 2, 3}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if e := parseEntry(b); e != (entry{}) && (!bytes.Equal(e.encode(), b) || e.to < e.from) {
			t.Errorf("read %+v", e)
		}
	})
}
