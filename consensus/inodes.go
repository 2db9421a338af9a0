package consensus

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"scstore"
	"scstore/fs/block/disk"
)

const (
	// ReserveInodes is the number of free inodes below which a host proposes nothing that needs space.
	ReserveInodes = 128
	// spareInodes are kept in empty files. Their release stays below ReserveInodes, so it only lets a host remove things and leave.
	spareInodes = 64
)

// inodes is for the inodes of a file system what space is for its bytes. The zero value has no limit.
type inodes struct {
	folder disk.FS
	few    atomic.Bool // at the last measurement

	mu   sync.Mutex
	kept bool // this process has made the spare files
}

func spareName(i int) string { return fmt.Sprintf("%s.%02d", ballastName, i) }

func (n *inodes) free() uint64 {
	if n.folder == nil {
		return math.MaxUint64
	}
	usage, err := n.folder.Usage()
	if err != nil || usage.TotalInodes == 0 { // space reports the error
		return math.MaxUint64
	}
	return usage.FreeInodes
}

// tend deletes the spare files if hardly an inode is left, and makes them anew once there are enough.
func (n *inodes) tend() {
	n.mu.Lock()
	defer n.mu.Unlock()
	free := n.free()
	n.few.Store(free < ReserveInodes)
	switch {
	case free < spareInodes/4:
		for i := range spareInodes {
			_ = n.folder.Remove(spareName(i)) // it may be gone already
		}
		n.kept = false
	case !n.kept && free >= 2*ReserveInodes+spareInodes && free != math.MaxUint64:
		for i := range spareInodes {
			if f, err := n.folder.Create(spareName(i)); err == nil { // otherwise an earlier process has made it
				_ = f.Close() // it is empty
			}
		}
		n.kept = true
	}
}

// check returns an error if too few inodes are left for a proposal that needs space. Errors: ErrNoSpace.
func (n *inodes) check() error {
	if !n.few.Load() {
		return nil
	}
	free := n.free()
	if free >= ReserveInodes {
		return nil
	}
	err := fmt.Errorf("the file system has %d inodes left, want %d: %w", free, ReserveInodes, scstore.ErrNoSpace)
	return scstore.Hint(err, "remove the small files of other programs from that file system, or enlarge it; df -i shows the numbers")
}
