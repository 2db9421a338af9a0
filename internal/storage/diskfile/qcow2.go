package diskfile

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"

	"github.com/klauspost/compress/zstd"

	"scstore"
)

// The relevant bits of a qcow2 image.
const (
	qcow2DataFile   = 1 << 2 // incompatible features
	qcow2ExtendedL2 = 1 << 4

	qcow2Offset     = 0x00fffffffffffe00
	qcow2Compressed = 1 << 62
	qcow2Zero       = 1 << 0

	// maxQcow2L1 is the size of the largest first table that QEMU accepts, in entries.
	maxQcow2L1 = 32 << 20 / 8
	// maxQcow2Tails bounds how many compressed clusters are decompressed to check that they
	// are complete: those within one sector.
	maxQcow2Tails = SectorSize
)

// qcow2 is an image of that format. The header, big-endian: 4 version, 20 cluster
// bits, 24 size, 36 entries and 40 offset of the first table; of version 3: 72
// incompatible features, 104 compression type.
type qcow2 struct {
	file, data   File
	clusterBits  uint
	diskBytes    uint64
	l1Count      uint64
	l1Offset     uint64
	extended     bool
	zstd         bool
	tables       uint64 // second tables read
	tails        int    // compressed clusters decompressed
	isExternal   bool
	entryBytes   int
	clusterBytes uint64
}

// Qcow2HasDataFile reports from an image's beginning whether its data is in another file,
// which QEMU would open together with the image.
func Qcow2HasDataFile(head []byte) bool {
	return len(head) >= 80 && Detect(head).ID == FormatQcow2 && binary.BigEndian.Uint32(head[4:]) >= 3 &&
		binary.BigEndian.Uint64(head[72:])&qcow2DataFile != 0
}

func checkQcow2(f File, data *File) error {
	q, err := parseQcow2(f)
	if err != nil {
		return err
	}
	switch {
	case q.isExternal && data == nil:
		return unsound("its data file is not there")
	case q.isExternal:
		q.data = *data
	}
	return f.table(q.l1Offset, q.l1Count, 8, func(i uint64, b []byte) error {
		off := binary.BigEndian.Uint64(b) & qcow2Offset
		if off == 0 {
			return nil
		}
		if q.tables++; q.tables > uint64(f.Size)>>q.clusterBits+1 {
			return unsound("its tables overlap")
		}
		count := q.clusterBytes / uint64(q.entryBytes)
		return f.table(off, count, q.entryBytes, func(j uint64, b []byte) error { return q.cluster(i*count+j, b) })
	})
}

// parseQcow2 reads the header.
func parseQcow2(f File) (*qcow2, error) {
	h, err := f.read(0, 72)
	if err != nil {
		return nil, err
	}
	version := binary.BigEndian.Uint32(h[4:])
	q := &qcow2{
		file: f, data: f, entryBytes: 8,
		clusterBits: uint(binary.BigEndian.Uint32(h[20:])),
		diskBytes:   binary.BigEndian.Uint64(h[24:]),
		l1Count:     uint64(binary.BigEndian.Uint32(h[36:])),
		l1Offset:    binary.BigEndian.Uint64(h[40:]),
	}
	if string(h[:4]) != "QFI\xfb" || version < 2 || version > 3 || q.clusterBits < 9 || q.clusterBits > 21 {
		return nil, unsound("its header is not that of a qcow2 image")
	}
	q.clusterBytes = 1 << q.clusterBits
	if version >= 3 {
		if h, err = f.read(0, 112); err != nil {
			return nil, err
		}
		features := binary.BigEndian.Uint64(h[72:])
		q.isExternal = features&qcow2DataFile != 0
		if features&qcow2ExtendedL2 != 0 {
			q.extended, q.entryBytes = true, 16
		}
		q.zstd = binary.BigEndian.Uint32(h[100:]) > 104 && h[104] == 1
	}
	needed := divideUp(divideUp(q.diskBytes, q.clusterBytes), q.clusterBytes/uint64(q.entryBytes))
	if q.l1Count < needed || q.l1Count > maxQcow2L1 {
		return nil, unsound("its first table does not fit its size")
	}
	q.l1Count = needed
	return q, nil
}

// cluster checks the entry of the i-th cluster of the disk.
func (q *qcow2) cluster(i uint64, b []byte) error {
	entry := binary.BigEndian.Uint64(b)
	n := clip(i, q.clusterBytes, q.diskBytes)
	if entry&qcow2Compressed != 0 {
		return q.compressed(entry)
	}
	off := entry & qcow2Offset
	// In a data file a cluster may begin at offset 0. There the highest bit marks it as
	// used.
	isUsed := off != 0 || q.isExternal && entry>>63 != 0
	switch {
	case !isUsed, !q.extended && entry&qcow2Zero != 0:
		return nil
	case q.extended: // the low half says which of the 32 parts have data
		parts := bits.Len32(uint32(binary.BigEndian.Uint64(b[8:])))
		n = min(n, uint64(parts)*q.clusterBytes/32)
	}
	return q.data.needs(off, n)
}

// compressed checks a compressed cluster. Its length is known only in whole sectors, and
// some programs do not fill the last one.
func (q *qcow2) compressed(entry uint64) error {
	shift := 62 - (q.clusterBits - 8)
	off := entry & (1<<shift - 1)
	sectors := (entry&(qcow2Compressed-1))>>shift + 1
	end := off/SectorSize*SectorSize + sectors*SectorSize
	size := uint64(q.file.Size)
	if end <= size || off >= size || end-size >= SectorSize {
		return q.file.needs(off, end-off)
	}
	if q.tails++; q.tails > maxQcow2Tails {
		return unsound("its clusters overlap")
	}
	b, err := q.file.read(off, int(size-off))
	if err != nil {
		return err
	}
	var in io.Reader = flate.NewReader(bytes.NewReader(b))
	if q.zstd {
		d, err := zstd.NewReader(bytes.NewReader(b), zstd.WithDecoderMaxWindow(MaxDictBytes), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return fmt.Errorf("unpack a cluster: %v: %w", err, scstore.ErrInvalid)
		}
		defer d.Close()
		in = d
	}
	if _, err := io.CopyN(io.Discard, in, int64(q.clusterBytes)); err != nil {
		return unsound("its last compressed cluster is not whole")
	}
	return nil
}
