package fusefs

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/keeper"
)

// Open opens a file. The kernel sends a separate request to truncate it.
func (m *mount) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return m.open(&in.InHeader, m.nodes.id(in.NodeId), in.Flags, out)
}

func (m *mount) open(in *fuse.InHeader, id ID, flags uint32, out *fuse.OpenOut) fuse.Status {
	out.Fh = connection.RequestID(in.Unique)
	if m.opened.get(out.Fh).File == nil { // else an earlier process has opened it for this request
		if err := m.openAnew(out.Fh, id, flags); err != nil {
			return m.status("open", err)
		}
	}
	f := m.opened.get(out.Fh)
	if shared, ok := f.File.(SharedFile); ok && shared.Outdated() {
		m.invalidateAttributes(id)
	}
	out.OpenFlags = m.openFlags(f, flags)
	return fuse.OK
}

func (m *mount) openAnew(handle uint64, id ID, flags uint32) (err error) {
	f := openFile{id: id, write: flags&unix.O_ACCMODE != unix.O_RDONLY}
	if f.File, err = m.files.Open(m.ctx, id, f.write); err != nil {
		return err
	}
	if readsLikeCp(flags) && m.hidesHoles(id) {
		number := m.nodes.number(id)
		m.nodes.copy(number, 1)
		f.copied = sync.OnceFunc(func() { m.nodes.copy(number, -1) })
	}
	if f.write {
		f.syncing = syncing{Synchronous: flags&unix.O_DSYNC != 0, Buffered: !m.bypassesCache(f, flags)}
	}
	if err := m.opened.add(handle, f); err != nil {
		return errors.Join(err, f.release())
	}
	return nil
}

// bypassesCache decides whether a file is opened with direct I/O, with which the kernel forwards reads and writes unchanged
// and concurrently. But such a write passes a page that another program has mapped, whose writeback then undoes it, and
// the kernel does not tell who maps a file. So writers write through the page cache, unless they ask for O_DIRECT.
func (m *mount) bypassesCache(f openFile, flags uint32) bool {
	if resumable, ok := f.File.(ResumableFile); ok && resumable.HasStaleUser() {
		return true
	}
	return m.mapsDirect && (!f.write || flags&unix.O_DIRECT != 0)
}

// openFlags tells the kernel how a file is opened. Only for writers can close(2) fail, so readers save its request.
func (m *mount) openFlags(f openFile, flags uint32) (how uint32) {
	if !f.write && f.copied == nil {
		how = fuse.FOPEN_NOFLUSH
	}
	if f.Buffered || !m.bypassesCache(f, flags) {
		return how
	}
	if m.mapsDirect && (!f.write || flags&unix.O_DIRECT != 0) {
		how |= fuse.FOPEN_PARALLEL_DIRECT_WRITES
	}
	return how | fuse.FOPEN_DIRECT_IO
}

// Create creates and opens a file. The kernel sends it only if it knows no file with this
// name, and then checks no permissions of the file. If the file exists, ESTALE makes the
// kernel look it up.
func (m *mount) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	status := m.make("create", &in.InHeader, name, New{Mode: syscall.S_IFREG | in.Mode&^syscall.S_IFMT}, &out.EntryOut)
	if status == fuse.Status(syscall.EEXIST) && in.Flags&unix.O_EXCL == 0 {
		return fuse.Status(syscall.ESTALE)
	}
	if !status.Ok() {
		return status
	}
	if status = m.open(&in.InHeader, m.nodes.id(out.NodeId), in.Flags, &out.OpenOut); !status.Ok() {
		m.nodes.forget(out.NodeId, 1) // the kernel never gets this reply
	}
	return status
}

// Tmpfile creates and opens a file without a name (O_TMPFILE).
func (m *mount) Tmpfile(_ <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	return m.Create(nil, in, "", out)
}

// Flush lets a sparse file show its holes again, and tells a writer that it is fenced. close(2) waits for this, but not
// for Release.
func (m *mount) Flush(_ <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	f := m.opened.get(in.Fh)
	if f.copied != nil {
		f.copied()
	}
	if fenced, ok := methodOf[fenceTeller](f.File); ok {
		return m.status("close", fenced.Fenced())
	}
	return fuse.OK
}

// Release closes a file.
func (m *mount) Release(_ <-chan struct{}, in *fuse.ReleaseIn) {
	if err := m.opened.remove(in.Fh).release(); err != nil && !m.presence.ended.Load() {
		m.log.Warn("file closed with an error", "err", err)
	}
}

func (f openFile) release() error {
	if f.File == nil { // an earlier process has released it
		return nil
	}
	if f.copied != nil { // the kernel's own users, such as its NFS server, do not flush
		f.copied()
	}
	return f.Close()
}

// read reads verified bytes directly into the reply's buffer. Like the library, it turns a panic into an error, because the
// kernel would send the same request to each next process.
func (m *mount) read(handle uint64, offset int64, p []byte) (n int, status fuse.Status) {
	defer func() {
		if cause := recover(); cause != nil {
			status = m.status("read", fmt.Errorf("panic: %v\n%s", cause, debug.Stack()))
		}
	}()
	n, err := m.opened.get(handle).ReadAt(m.ctx, p, offset)
	return n, m.status("read", err)
}

// Write writes all of p or fails. A synchronous write that fails may have changed the file, as on other file systems.
func (m *mount) Write(_ <-chan struct{}, in *fuse.WriteIn, p []byte) (uint32, fuse.Status) {
	m.presence.begin()
	defer m.presence.end()
	f := m.opened.get(in.Fh)
	if m.clearsSetID(in) {
		if err := m.clearSetID(f.id, &in.Caller); err != nil {
			return 0, m.status("write", err)
		}
	}
	if err := m.write(in, f.File, p); err != nil {
		select {
		case m.refused <- connection.InvalidateRange(in.NodeId, int64(in.Offset), int64(len(p))):
		default:
		}
		return 0, m.status("write", err)
	}
	if f.mustSyncWrite(in) {
		if err := m.sync(f, in.Pid); err != nil {
			return 0, m.status("write", err)
		}
	}
	return uint32(len(p)), fuse.OK
}

func (m *mount) write(in *fuse.WriteIn, f File, p []byte) error {
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		if fenced, ok := methodOf[pageWriter](f); ok {
			return fenced.WriteBack(m.ctx, p, int64(in.Offset))
		}
	} else if in.Flags&unix.O_APPEND != 0 {
		switch f := f.(type) {
		case ResumableFile:
			return m.appendOnce(in, f, p)
		case SharedFile:
			return f.Append(m.ctx, p, int64(in.Offset))
		}
	}
	return f.WriteAt(m.ctx, p, int64(in.Offset))
}

// Fsync makes content, attributes and name durable.
func (m *mount) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return m.status("fsync", m.sync(m.opened.get(in.Fh), in.Pid))
}

// sync syncs a file for a thread. That may wait for a copy without any limit, and the kernel lets no program end before it has the
// reply. So the wait ends if the thread is killed. Other signals do not interrupt it, as on a local file system.
func (m *mount) sync(f File, thread uint32) error {
	ctx, done := keeper.UntilKilled(m.ctx, thread)
	defer done()
	return f.Sync(ctx)
}

// Fallocate creates holes and zeros, and extends files. It reserves no space, because the
// log writes each block to a new place anyway, but refuses what does not fit now.
func (m *mount) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	m.presence.begin()
	defer m.presence.end()
	f, off, n := m.opened.get(in.Fh), int64(in.Offset), int64(in.Length)
	var err error
	switch in.Mode &^ unix.FALLOC_FL_KEEP_SIZE {
	case 0:
		err = m.fits(f.id, n)
	case unix.FALLOC_FL_ZERO_RANGE:
		if err = m.fits(f.id, n); err == nil {
			err = f.Zero(m.ctx, off, n)
		}
	case unix.FALLOC_FL_PUNCH_HOLE:
		err = f.Zero(m.ctx, off, n)
	default:
		return fuse.ENOTSUP
	}
	if err == nil {
		length := off + n
		if in.Mode&unix.FALLOC_FL_KEEP_SIZE != 0 {
			length = 0
		}
		err = f.Grow(m.ctx, length)
	}
	if err == nil {
		err = m.finishChange(f, &in.Caller)
	}
	return m.status("fallocate", err)
}

// finishChange follows a change of the content by another request than a write.
func (m *mount) finishChange(f openFile, by *fuse.Caller) error {
	if err := m.clearSetID(f.id, by); err != nil || !f.Synchronous {
		return err
	}
	return m.sync(f, by.Pid)
}

// fits returns ENOSPC if n bytes of a file need more than the free space.
func (m *mount) fits(id ID, n int64) error {
	a, err := m.tree.Get(m.ctx, id)
	if err != nil {
		return err
	}
	space, err := m.files.Space(m.ctx)
	if err == nil && n-a.Used > space.Available {
		err = syscall.ENOSPC
	}
	return err
}

// Lseek finds data and holes. There is a hole at the end of the file.
func (m *mount) Lseek(_ <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	f, off := m.opened.get(in.Fh), int64(in.Offset)
	a, err := m.tree.Get(m.ctx, f.id)
	if err == nil && (off < 0 || off >= a.Size) {
		err = syscall.ENXIO
	}
	for err == nil {
		data, dataErr := f.Data(m.ctx, off)
		switch {
		case dataErr != nil:
			err = dataErr
		case in.Whence == unix.SEEK_DATA && data.Length == 0:
			err = syscall.ENXIO
		case in.Whence == unix.SEEK_DATA:
			out.Offset = uint64(data.Offset)
			return fuse.OK
		case data.Length == 0 || data.Offset > off || off >= a.Size:
			out.Offset = uint64(min(off, a.Size))
			return fuse.OK
		default: // data at the offset: the hole starts after it
			off = data.Offset + data.Length
		}
	}
	return m.status("lseek", err)
}

// MaxCopyBytes is the most that the kernel requests with one copy_file_range, because the
// reply has 32 bits.
const MaxCopyBytes = math.MaxUint32 &^ 4095

// CopyFileRange copies within the mount. A signal ends it: it may wait for data from other hosts.
func (m *mount) CopyFileRange(interrupted <-chan struct{}, in *fuse.CopyFileRangeIn) (uint32, fuse.Status) {
	m.presence.begin()
	defer m.presence.end()
	ctx, end := context.WithCancelCause(m.ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer end(nil)
	watch.Go(func() {
		select {
		case <-interrupted:
			end(syscall.EINTR)
		case <-ctx.Done():
		}
	})
	m.awaitReopened(in.NodeIdOut)
	to := m.opened.get(in.FhOut)
	n, err := m.files.Copy(ctx, m.opened.get(in.FhIn).File, int64(in.OffIn), to.File, int64(in.OffOut), int64(min(in.Len, MaxCopyBytes)))
	if err == nil {
		err = m.finishChange(to, &in.Caller)
	}
	return uint32(n), m.status("copy_file_range", err)
}
