package wire_test

import (
	"bytes"
	"testing"

	"scstore"
	"scstore/propagate/wire"
)

func TestSumOf_OnlyTheCheckDependsOnTheSalt(t *testing.T) {
	// SHA-256("abc") is in FIPS 180-2, appendix B.1.
	a, b := wire.SumOf([]byte("abc"), 1), wire.SumOf([]byte("abc"), 2)
	if a.Key != 0xba7816bf8f01cfea || b.Key != a.Key || b.Check == a.Check {
		t.Errorf("the sums are %x and %x", a, b)
	}
}

func FuzzSums(f *testing.F) {
	f.Add(wire.Sums{{Key: 1, Check: 2}, {}}.AppendTo(nil)[4:])
	f.Add(wire.SumsRequest{Salt: 7, Extents: []scstore.Extent{{First: 3, Count: wire.MaxSums}}}.AppendTo(nil)[4:])
	f.Add(wire.SumsRequest{Extents: []scstore.Extent{{Count: wire.MaxSums + 1}}}.AppendTo(nil)[4:])
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := wire.ParseSums(b); err == nil && !bytes.Equal(m.AppendTo(nil)[4:], b) {
			t.Errorf("%x is read as %v", b, m)
		}
		if m, err := wire.ParseSumsRequest(b); err == nil && (!bytes.Equal(m.AppendTo(nil)[4:], b) || scstore.CountBlocks(m.Extents) > wire.MaxSums) {
			t.Errorf("%x is read as %+v", b, m)
		}
	})
}
