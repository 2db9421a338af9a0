package fusefs

import (
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/ledger"
)

// pageEntries is the number of entries that one call of List requests.
const pageEntries = 256

// listing is an open folder. It keeps the entries that it has read, so the kernel's offsets
// are indexes into them, even if the folder changes meanwhile. The next page starts after
// the last name. An entry takes about 60 bytes until the folder is closed or rewound.
type listing struct {
	ledger *ledger.Ledger

	mu      sync.Mutex
	entries []Entry
	done    bool       // entries is complete
	next    ledger.Key // of the next page
}

// extend adds a page (I4).
func (l *listing) extend(page []Entry) error {
	if len(page) > 0 {
		if err := l.ledger.Put(l.next, encodePage(page)); err != nil {
			return err
		}
		l.next.Part++
	}
	l.entries = append(l.entries, page...)
	l.done = len(page) < pageEntries
	return nil
}

// rewind removes all pages, the last one first, so that a crash leaves no gap.
func (l *listing) rewind() {
	for l.next.Part > 0 {
		l.next.Part--
		l.ledger.Delete(l.next)
	}
	l.entries, l.done = nil, false
}

// at returns the entry with an index, or false after the last one. The first two are . and
// ..
func (l *listing) at(m *mount, folder ID, index uint64) (Entry, bool, error) {
	dots := [...]string{".", ".."}
	if index < uint64(len(dots)) {
		return Entry{Name: dots[index], Mode: syscall.S_IFDIR}, true, nil
	}
	index -= uint64(len(dots))
	for index >= uint64(len(l.entries)) && !l.done {
		after := ""
		if n := len(l.entries); n > 0 {
			after = l.entries[n-1].Name
		}
		page, err := m.tree.List(m.ctx, folder, after, pageEntries)
		if err == nil {
			err = l.extend(page)
		}
		if err != nil {
			return Entry{}, false, err
		}
	}
	if index >= uint64(len(l.entries)) {
		return Entry{}, false, nil
	}
	return l.entries[index], true, nil
}

// read replies with as many entries as add accepts, starting at the offset.
func (l *listing) read(m *mount, in *fuse.ReadIn, add func(Entry) bool) fuse.Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	folder, offset := m.nodes.id(in.NodeId), in.Offset
	if offset == 0 {
		l.rewind()
	}
	for {
		e, ok, err := l.at(m, folder, offset)
		if err != nil || !ok || !add(e) {
			return m.status("readdir", err)
		}
		offset++
	}
}

// OpenDir starts a listing.
func (m *mount) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.Fh = connection.RequestID(in.Unique)
	return fuse.OK
}

// ReleaseDir ends a listing.
func (m *mount) ReleaseDir(in *fuse.ReleaseIn) { m.folders.remove(in.Fh) }

// FsyncDir makes all names durable.
func (m *mount) FsyncDir(<-chan struct{}, *fuse.FsyncIn) fuse.Status {
	return m.status("fsync", m.tree.Sync(m.ctx))
}

// ReadDir lists names.
func (m *mount) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return m.folders.get(in.Fh).read(m, in, func(e Entry) bool {
		return out.AddDirEntry(m.dirEntry(e))
	})
}

// ReadDirPlus lists names with their attributes. It reads these now, because those of a
// page could be older than what the kernel has cached. Entries that were removed are listed
// without attributes.
func (m *mount) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return m.folders.get(in.Fh).read(m, in, func(e Entry) bool {
		slot := out.AddDirLookupEntry(m.dirEntry(e))
		if slot == nil {
			return false
		}
		if e.ID != (ID{}) {
			if a, err := m.tree.Get(m.ctx, e.ID); err == nil {
				m.entry("readdir", slot, a, nil)
			}
		}
		return true
	})
}

func (m *mount) dirEntry(e Entry) fuse.DirEntry {
	d := fuse.DirEntry{Name: e.Name, Mode: e.Mode}
	if e.ID != (ID{}) {
		d.Ino = m.nodes.number(e.ID)
	}
	return d
}
