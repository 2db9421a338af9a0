package fusefs

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore"
	"scstore/fs/fusefs/internal/ledger"
)

// nodes is the table of the inodes that the kernel knows (I1).
type nodes struct {
	root   ID
	ledger *ledger.Ledger

	mu   sync.RWMutex
	byID map[uint64]node // by the kernel's inode number
}

type node struct {
	savedNode
	copies int // how many programs have the file open that may be cp
}

// savedNode is what the ledger has of a node. After a crash, Lookups may be too high, which only keeps the node for longer.
type savedNode struct {
	ID, Origin ID
	Lookups    uint64    // replies with this inode that the kernel has not forgotten
	Attr       fuse.Attr // of the latest of these replies or change
}

func nodeKey(number uint64) ledger.Key { return ledger.Key{Kind: ledger.Node, Number: number} }

// load reads the nodes of an earlier process, and passes those with an origin to remember.
func (n *nodes) load(records ledger.Records, remember func(id, origin ID)) error {
	saved, err := ledger.Structs[savedNode](records, ledger.Node)
	for number, s := range saved {
		n.byID[number] = node{savedNode: s}
		if !s.Origin.IsZero() {
			remember(s.ID, s.Origin)
		}
	}
	return err
}

// put changes a node (I4). Precondition: n.mu is held.
func (n *nodes) put(number uint64, changed node) error {
	n.byID[number] = changed
	return n.ledger.PutStruct(nodeKey(number), &changed.savedNode)
}

// number returns the inode number for the kernel and stat(2): the id folded to 64 bits.
func (n *nodes) number(id ID) uint64 {
	if id == n.root {
		return fuse.FUSE_ROOT_ID
	}
	return binary.BigEndian.Uint64(id[:8]) ^ binary.BigEndian.Uint64(id[8:])
}

// add counts a reply with the inode.
func (n *nodes) add(id, origin ID, attr fuse.Attr) (uint64, error) {
	number := n.number(id)
	n.mu.Lock()
	defer n.mu.Unlock()
	known := n.byID[number]
	if known.Lookups > 0 && known.ID != id {
		// This is only likely with about 4 billion open files.
		return 0, fmt.Errorf("inodes %s and %s have one number: %w", known.ID, id, scstore.ErrBusy)
	}
	known.savedNode = savedNode{ID: id, Origin: origin, Lookups: known.Lookups + 1, Attr: attr}
	return number, n.put(number, known)
}

// id returns the inode with a number.
func (n *nodes) id(number uint64) ID {
	if number == fuse.FUSE_ROOT_ID {
		return n.root
	}
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.byID[number].ID
}

// update records changed attributes.
func (n *nodes) update(number uint64, attr fuse.Attr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if known, ok := n.byID[number]; ok {
		known.Attr = attr
		_ = n.put(number, known) // else the next process has older attributes of a deleted inode
	}
}

// copy counts a program that may copy the file, or with -1 one that has closed it.
func (n *nodes) copy(number uint64, more int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if known, ok := n.byID[number]; ok {
		known.copies += more
		n.byID[number] = known
	}
}

// copied reports whether such a program has the file open.
func (n *nodes) copied(number uint64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.byID[number].copies > 0
}

// last returns the latest attributes of an inode that was deleted.
func (n *nodes) last(number uint64) (fuse.Attr, bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	known, ok := n.byID[number]
	known.Attr.Nlink = 0
	return known.Attr, ok
}

func (n *nodes) forget(number, lookups uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if known := n.byID[number]; known.Lookups > lookups {
		known.Lookups -= lookups
		_ = n.put(number, known) // else the next process keeps the node for longer
	} else {
		delete(n.byID, number)
		n.ledger.Delete(nodeKey(number))
	}
}
