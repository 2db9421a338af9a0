package consensus

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
)

func FuzzWholeSnapshot(f *testing.F) {
	var h pb.SnapshotHeader
	sum := func(b []byte) []byte { return binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(b)) }
	h.HeaderChecksum = sum(pb.MustMarshal(&h))
	whole := make([]byte, snapshotHeaderBytes)
	binary.LittleEndian.PutUint64(whole, uint64(copy(whole[8:], pb.MustMarshal(&h))))
	whole = slices.Concat(whole, []byte("data"), sum([]byte("data")), []byte{0: 8, 15: 0})
	if f.Add(whole); !wholeSnapshot(whole) {
		f.Fatal("a whole file is refused")
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if wholeSnapshot(b) && wholeSnapshot(b[:len(b)-1]) {
			t.Error("a file is whole without its last byte")
		}
	})
}
