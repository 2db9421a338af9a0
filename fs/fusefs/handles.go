package fusefs

import (
	"sync"

	"scstore/fs/fusefs/internal/ledger"
)

// openFile is an open file.
type openFile struct {
	File
	id    ID
	write bool
	syncing
	copied func() // ends the count of a program that may be cp, once; nil for others
}

// openFiles is the table of open files. A file's handle is the id of the request that has opened it, so that request finds
// its file if the kernel sends it again.
type openFiles struct {
	ledger *ledger.Ledger

	mu   sync.RWMutex
	open map[uint64]openFile
}

func fileKey(handle uint64) ledger.Key { return ledger.Key{Kind: ledger.File, Number: handle} }

func fencedKey(handle uint64) ledger.Key { return ledger.Key{Kind: ledger.Fenced, Number: handle} }

func syncingKey(handle uint64) ledger.Key { return ledger.Key{Kind: ledger.Syncing, Number: handle} }

// add adds a new file (I4). A crash between its two records leaves one that the repeated request replaces.
func (t *openFiles) add(handle uint64, f openFile) error {
	if f.syncing != (syncing{}) {
		if err := t.ledger.PutStruct(syncingKey(handle), &f.syncing); err != nil {
			return err
		}
	}
	if err := t.ledger.PutStruct(fileKey(handle), &InheritedFile{ID: f.id, Write: f.write}); err != nil {
		return err
	}
	t.adopt(handle, f)
	return nil
}

// adopt adds a file that the ledger has, and keeps its record up to date.
func (t *openFiles) adopt(handle uint64, f openFile) {
	t.mu.Lock()
	t.open[handle] = f
	t.mu.Unlock()
	if resumable, ok := f.File.(ResumableFile); ok {
		resumable.Watch(func(state FileState) { t.record(handle, state) })
	}
}

// record saves the state of a file. If that fails, the next process finds that an older state does not fit the content.
func (t *openFiles) record(handle uint64, state FileState) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if f, ok := t.open[handle]; ok {
		_ = t.ledger.PutStruct(fileKey(handle), &InheritedFile{ID: f.id, Write: f.write, State: state})
		if state.Lost {
			_ = t.ledger.Put(fencedKey(handle), []byte{1})
		}
	}
}

// get returns a file, whose File is nil if the handle is unknown.
func (t *openFiles) get(handle uint64) openFile {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.open[handle]
}

// remove is get, and removes the file.
func (t *openFiles) remove(handle uint64) openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.open[handle]
	delete(t.open, handle)
	t.ledger.Delete(fileKey(handle))
	t.ledger.Delete(fencedKey(handle))
	if f.syncing != (syncing{}) {
		t.ledger.Delete(syncingKey(handle))
	}
	return f
}

func (t *openFiles) count() int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.open)
}

// hasWriter reports whether an inode is open for writing. It looks at all open files.
func (t *openFiles) hasWriter(id ID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, f := range t.open {
		if f.id == id && f.write {
			return true
		}
	}
	return false
}
