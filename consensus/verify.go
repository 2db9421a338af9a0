package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"syscall"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"scstore"
)

// After a crash there is no inventory, and the library panics when it meets a damaged snapshot. So its
// snapshots are read once before it opens them.

// A snapshot file of the library (version 2) has a header, blocks that each end with their CRC-32, and a tail that
// begins with the length of the blocks. Source: internal/rsm of dragonboat v4.
const (
	snapshotHeaderBytes = 1024
	snapshotBlockBytes  = 2<<20 + crc32.Size
	snapshotTailBytes   = 16
)

// verifySnapshots reads the newest snapshot of each replica of a log on a real disk. Errors: ErrCorrupt, with a hint;
// the system's.
func verifySnapshots(dir string) error {
	folders, _ := fs.Glob(os.DirFS(dir), "*/*/snapshot-part-*/snapshot-*") // the pattern is valid
	for _, folder := range folders {
		err := verifyNewestSnapshot(filepath.Join(dir, folder))
		if errno, ok := errors.AsType[syscall.Errno](err); ok && errno != syscall.ENOENT {
			return err
		} else if err != nil {
			return lostLog(fmt.Errorf("directory %q of the log is damaged: %v: %w", folder, err, scstore.ErrCorrupt))
		}
	}
	return nil
}

// verifyNewestSnapshot leaves out older snapshots, which may be half removed, and unfinished ones, whose names are longer.
func verifyNewestSnapshot(folder string) error {
	names, _ := fs.Glob(os.DirFS(folder), "snapshot-????????????????") // the pattern is valid
	if len(names) == 0 {
		return nil
	}
	newest := slices.Max(names)
	name := path.Join(newest, newest+".gbsnap")
	b, err := os.ReadFile(filepath.Join(folder, name))
	if err == nil && !wholeSnapshot(b) {
		err = fmt.Errorf("file %q fails its checksums", name)
	}
	return err
}

func wholeSnapshot(b []byte) bool {
	if len(b) < snapshotHeaderBytes+snapshotTailBytes {
		return false
	}
	blocks, tail := b[snapshotHeaderBytes:len(b)-snapshotTailBytes], b[len(b)-snapshotTailBytes:]
	for block := range slices.Chunk(blocks, snapshotBlockBytes) {
		if n := len(block) - crc32.Size; n <= 0 || !hasSum(block[:n], block[n:]) {
			return false
		}
	}
	return binary.LittleEndian.Uint64(tail) == uint64(len(blocks)) && wholeHeader(b[:snapshotHeaderBytes])
}

// wholeHeader checks 8 bytes of length and a message, whose checksum follows it or is one of its fields.
func wholeHeader(b []byte) bool {
	var h pb.SnapshotHeader
	n := binary.LittleEndian.Uint64(b)
	if n > snapshotHeaderBytes-8-crc32.Size || h.Unmarshal(b[8:][:n]) != nil {
		return false
	}
	if after := b[8+n:][:crc32.Size]; binary.BigEndian.Uint32(after) != 0 {
		return hasSum(b[8:][:n], after)
	}
	sum := h.HeaderChecksum
	h.HeaderChecksum = nil
	return hasSum(pb.MustMarshal(&h), sum)
}

func hasSum(b, sum []byte) bool {
	return bytes.Equal(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(b)), sum)
}
