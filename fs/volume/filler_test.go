package volume_test

import (
	"math/rand/v2"
	"testing"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk/crashdisk"
)

func TestFiller_TheRootIsThatOfTheContentInAnyOrder(t *testing.T) {
	const size = 56 << 20
	for name, late := range map[string]struct {
		after, at int64 // a change that comes after so many bytes
		zero      bool
	}{
		"ascending":                     {after: size + 1},
		"a write to a part with a hash": {after: 40 << 20, at: 5},
		"zeros there, at the very end":  {after: size, at: 3 << 20, zero: true},
		"a write just behind the last":  {after: 2 << 20, at: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			s := openStore(t, crashdisk.New(crashdisk.Options{Seed: 1}), t.TempDir())
			defer s.Close()
			tab, err := s.Create(block.CreateOptions{ID: id(1), SizeBytes: size})
			if err != nil {
				t.Fatal(err)
			}
			f, data := openVolume(t, tab, 1, scstore.Position{}).NewFiller(t.Context()), make([]byte, size)
			random := rand.NewChaCha8([32]byte{1})
			change := func(off, length int64, zero bool) {
				part := data[off : off+length]
				if clear(part); zero {
					err = f.Zero(off, length)
				} else {
					_, _ = random.Read(part)
					err = f.WriteAt(part, off)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			for off, rng := int64(0), rand.New(random); off < size; {
				length := min(1+rng.Int64N(3<<20), size-off)
				if kind := rng.IntN(8); kind > 0 { // else a gap
					change(off, length, kind == 1 && off > 8<<20)
				}
				if off < late.after && off+length >= late.after {
					change(late.at, 1<<20, late.zero)
				}
				off += length
			}
			m, err := f.Seal(t.Context())
			if want := rootOf(data, []scstore.Extent{{Count: size / scstore.BlockSize}}); err != nil || m.Root != want {
				t.Errorf("the root is %s, want %s: %v", m.Root, want, err)
			}
		})
	}
}
