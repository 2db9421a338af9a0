package fusefs

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"sync"

	"scstore"
	"scstore/fs/fusefs/internal/ledger"
)

// listings is the table of the open folders that programs have read. The ledger has their entries page by page, so that an
// offset means the same entry in the next process, whatever was removed before it.
type listings struct {
	ledger *ledger.Ledger

	mu   sync.Mutex
	open map[uint64]*listing // by handle
}

// get returns a listing, which is empty at first.
func (t *listings) get(handle uint64) *listing {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open[handle] == nil {
		t.open[handle] = &listing{ledger: t.ledger, next: ledger.Key{Kind: ledger.Page, Number: handle}}
	}
	return t.open[handle]
}

func (t *listings) remove(handle uint64) {
	l := t.get(handle)
	l.mu.Lock()
	l.rewind()
	l.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, handle)
}

func (t *listings) load(records ledger.Records) error {
	for key := range records {
		if key.Kind != ledger.Page || key.Part != 0 {
			continue
		}
		for l := t.get(key.Number); records[l.next] != nil; l.next.Part++ {
			page, err := parsePage(records[l.next])
			if err != nil {
				return err
			}
			l.entries = append(l.entries, page...)
		}
	}
	return nil
}

// encodePage returns for each entry its id, 4 bytes of mode, its name and a zero byte.
func encodePage(page []Entry) (b []byte) {
	for _, e := range page {
		b = append(b, e.ID[:]...)
		b = binary.LittleEndian.AppendUint32(b, e.Mode)
		b = append(append(b, e.Name...), 0)
	}
	return b
}

func parsePage(b []byte) (page []Entry, err error) {
	const idBytes = len(ID{})
	for len(b) > 0 {
		name, rest, whole := bytes.Cut(b[min(idBytes+4, len(b)):], []byte{0})
		if !whole {
			return nil, fmt.Errorf("a listing in the ledger of the mount is incomplete: %w", scstore.ErrCorrupt)
		}
		page = append(page, Entry{ID: ID(b), Mode: binary.LittleEndian.Uint32(b[idBytes:]), Name: string(name)})
		b = rest
	}
	return page, nil
}
