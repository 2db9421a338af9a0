package fusefs

import (
	"errors"
	"fmt"
	"net"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/keeper"
	"scstore/fs/fusefs/internal/ledger"
)

// Inheritance is the mount of an earlier process. Programs wait until Resume, Discard or Abort is called.
type Inheritance struct {
	keeper  *Keeper
	conn    *connection.Connection
	link    *net.UnixConn
	records ledger.Records
	files   map[uint64]InheritedFile // by their handles
	syncing map[uint64]syncing       // likewise
}

// checkTree returns an error unless this process has the tree that the last one has served.
func (in *Inheritance) checkTree() error {
	served, err := ledger.Structs[uint64](in.records, ledger.Generation)
	if in.conn.Owner != in.keeper.Name || served[0] >= in.keeper.Generation {
		return fmt.Errorf("the mount at %s belongs to another store, or to a later state of this one: %w", in.conn.Dir, scstore.ErrInvalid)
	}
	return err
}

// readFiles reads the open files. After Mount.WritesLost it marks each as lost, and a crash leaves that to the next process.
func (in *Inheritance) readFiles() (err error) {
	if in.files, err = ledger.Structs[InheritedFile](in.records, ledger.File); err != nil {
		return err
	}
	if in.syncing, err = ledger.Structs[syncing](in.records, ledger.Syncing); err != nil {
		return err
	}
	if tainted, err := ledger.Tainted(in.conn.LedgerFile); err != nil || !tainted {
		return err
	}
	for handle, f := range in.files {
		f.State.Lost = true
		in.files[handle] = f
		if err := in.conn.Ledger.PutStruct(fileKey(handle), &f); err != nil {
			return err
		}
	}
	return ledger.SetTainted(in.conn.LedgerFile, false)
}

// Place returns the folder of the mount, and its Effective options.
func (in *Inheritance) Place() (dir, flags string) { return in.conn.Dir, in.conn.Options }

// Files returns what Resume will pass to ResumableTree.Reopen.
func (in *Inheritance) Files() (list []InheritedFile) {
	for _, f := range in.files {
		list = append(list, f)
	}
	return list
}

// Resume serves the mount with o.Tree and o.Files, at its old Place. An error is like Abort.
func (in *Inheritance) Resume(o Options) (*Mount, error) {
	o.Keeper = in.keeper
	return serve(o, in.conn, in.link, func(m *mount) ([]connection.Request, error) {
		unanswered, err := in.conn.Resume(in.records)
		if err != nil {
			return nil, err
		}
		m.negotiate(in.conn.Init)
		err = errors.Join(m.nodes.load(in.records, m.resumable.Remember), m.folders.load(in.records), m.intents.load(in.records))
		if err != nil {
			return nil, err
		}
		m.reopen(in.files, in.syncing)
		return unanswered, in.conn.Resend()
	})
}

// Discard ends the mount. The programs that use it get errors.
func (in *Inheritance) Discard() error {
	in.Abort()
	return in.conn.Detach()
}

// Abort is Discard, but the mount stays on its folder, where all calls fail, until Open replaces it or it is unmounted.
func (in *Inheritance) Abort() {
	in.conn.Abort()
	in.conn.Close()
	in.keeper.withdraw()
	keeper.Dismiss(in.link)
}

// Decline gives the mount back to its keeper. Programs go on waiting for another process.
func (in *Inheritance) Decline() error {
	in.conn.Close()
	return in.link.Close()
}

// IsAt reports whether a folder is that of the mount, under whichever path.
func (in *Inheritance) IsAt(dir string) bool {
	found, err := connection.Find(in.conn.Namespace, dir)
	return dir == in.conn.Dir || err == nil && found.Listed == in.conn.Listed
}

// reopen opens inherited files in the background, so that one whose owner is away delays no other.
func (m *mount) reopen(files map[uint64]InheritedFile, syncs map[uint64]syncing) {
	handles := map[uint64][]uint64{}
	for handle, f := range files {
		number := m.nodes.number(f.ID)
		handles[number] = append(handles[number], handle)
	}
	m.inherited = map[uint64]chan struct{}{}
	for number, ofFile := range handles {
		done := make(chan struct{})
		m.inherited[number] = done
		m.reopening.Go(func() {
			defer close(done)
			for _, handle := range ofFile {
				was := files[handle]
				m.opened.adopt(handle, openFile{File: m.resumable.Reopen(m.ctx, was), id: was.ID, write: was.Write, syncing: syncs[handle]})
			}
		})
	}
}

// awaitReopened waits until a file is open again, and reports whether it is an inherited one. Before that its attributes may
// have an old length, with which the kernel would append in the wrong place.
func (m *mount) awaitReopened(number uint64) bool {
	done, inherited := m.inherited[number]
	if inherited {
		<-done
	}
	return inherited
}
