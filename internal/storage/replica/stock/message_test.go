package stock

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/propagate/reuse"
	"scstore/propagate/wire"
)

var (
	testBlock = bytes.Repeat([]byte{7}, scstore.BlockSize)
	testQuery = reuse.Query{Salt: 3, Sums: wire.Sums{{Key: 1}, wire.SumOf(testBlock, 3)}}
)

func testAnswer() []byte {
	var b bytes.Buffer
	_ = writeBlocks(&b, testQuery.Sums, func(s wire.Sum) []byte {
		if s != testQuery.Sums[1] {
			return nil
		}
		return testBlock
	}, true)
	return b.Bytes()
}

func TestMessages_HaveTheBytesOfTheirTables(t *testing.T) {
	b := query{reuse.Query{Volume: scstore.VolumeID{9}, Salt: 2, Sums: wire.Sums{{Key: 5, Check: 6}}}, round{3, 4}}.encode()
	const want = "01" + "09000000000000000000000000000000" + "0000000000000002" + "0000000000000003" + "00000004" + "0001" + "00000000000000050000000000000006"
	if hex.EncodeToString(b) != want {
		t.Errorf("the query is %x", b)
	}
	if !bytes.Equal(testAnswer(), slices.Concat([]byte{0, 1}, testBlock, []byte{0xff, 0xff})) {
		t.Errorf("the answer is %x", testAnswer())
	}
	if _, err := readQuery(bytes.NewReader(append([]byte{2}, b[1:]...))); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a newer version: %v", err)
	}
	long := query{Sums: make(wire.Sums, MaxSums+1)}.encode()
	if _, err := readQuery(bytes.NewReader(long)); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("too many sums: %v", err)
	}
}

func FuzzQuery(f *testing.F) {
	f.Add(query{testQuery, round{1, 2}}.encode())
	f.Add(query{}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if q, err := readQuery(bytes.NewReader(b)); err == nil && (!bytes.HasPrefix(b, q.encode()) || len(q.Sums) > MaxSums) {
			t.Errorf("%x is read as %+v", b, q)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	f.Add(testAnswer())
	f.Add(slices.Concat([]byte{0, 0}, testBlock))
	f.Add(slices.Concat([]byte{0, 1}, testBlock, testAnswer()))
	f.Add([]byte{0, 2})
	f.Fuzz(func(t *testing.T, b []byte) {
		found := 0
		_, err := readBlocks(bytes.NewReader(b), testQuery, func(i int, p []byte) {
			if found++; found > 1 || i != 1 || !bytes.Equal(p, testBlock) {
				t.Errorf("block %d is accepted", i)
			}
		})
		if err != nil && !errors.Is(err, scstore.ErrCorrupt) {
			t.Error(err)
		}
	})
}
