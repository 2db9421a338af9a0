package trace

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"slices"
	"testing"

	"scstore"
)

func TestBoot_RecordsOnlyBoots(t *testing.T) {
	scattered := func(n, first int) (t Trace) {
		for i := range n {
			t = append(t, Chunk((first+i*7919)%100003))
		}
		return t
	}
	var sequence Trace
	for c := range Chunk(2 * copyChunks) {
		sequence = append(sequence, c)
	}
	for name, c := range map[string]struct{ reads, want Trace }{
		"a boot":            {slices.Repeat(scattered(100, 0), 2), scattered(100, 0)},
		"a long one":        {scattered(2*MaxChunks, 0), scattered(MaxChunks, 0)},
		"a reconnect":       {append(scattered(100, 5), scattered(100, 0)...), nil},
		"a look at the MBR": {Trace{0, 1}, nil},
		"a copy":            {sequence, nil},
	} {
		var b Boot
		b.Opened()
		for _, chunk := range c.reads {
			b.Read(int64(chunk)*chunkBytes, 512)
		}
		if got := b.Trace(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %d chunks, want %d", name, len(got), len(c.want))
		}
	}
}

func TestRecent_TheLatestComeFirst(t *testing.T) {
	var r Recent
	r.Use(0, 1)
	r.Use(scstore.MaxVolumeBytes-chunkBytes-1, 2)
	r.Use(9*chunkBytes, chunkBytes)
	r.Use(0, 1)
	const last = scstore.MaxVolumeBytes/chunkBytes - 1
	if got, want := r.Take(), (Trace{0, 9, last - 1, last}); !slices.Equal(got, want) || r.Take() != nil {
		t.Errorf("got %v, want %v once", got, want)
	}
}

func TestFolder_KeepsTheWholeBoot(t *testing.T) {
	f, id := Folder{Dir: t.TempDir() + "/traces"}, scstore.VolumeID{1}
	for _, c := range []struct{ put, want Trace }{{Trace{9, 1, 5, 7}, Trace{9, 1, 5, 7}}, {Trace{9}, Trace{9, 1, 5, 7}}, {Trace{3, 2, 1}, Trace{3, 2, 1}}} {
		if err := f.Put(id, c.put); err != nil || !slices.Equal(f.Get(id), c.want) {
			t.Errorf("after %v it has %v, %v", c.put, f.Get(id), err)
		}
	}
	if err := os.Truncate(f.path(id), 6); err != nil || f.Get(id) != nil {
		t.Errorf("a cut file is read as %v, %v", f.Get(id), err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte{version, 2, 1, 0xfe, 0x7f})
	f.Fuzz(func(t *testing.T, b []byte) {
		b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
		if got, err := Parse(b); err == nil && !bytes.Equal(got.Encode(), b) {
			t.Errorf("%x is read as %v", b, got)
		}
	})
}
