package fusefs

import (
	"context"
	"math"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// openFile is an open file.
type openFile struct {
	File
	id     ID
	copied func() // ends the count of a program that may be cp, once; nil for others
}

// Open opens a file. The kernel sends a separate request to truncate it.
func (m *mount) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return m.open(m.nodes.id(in.NodeId), in.Flags, out)
}

func (m *mount) open(id ID, flags uint32, out *fuse.OpenOut) fuse.Status {
	f, err := m.files.Open(m.ctx, id, flags&unix.O_ACCMODE != unix.O_RDONLY)
	if err != nil {
		return m.status("open", err)
	}
	file := openFile{File: f, id: id}
	if shared, ok := f.(SharedFile); ok && shared.Outdated() {
		m.server.InodeNotify(m.nodes.number(id), -1, 0) // only the attributes (I3); a new inode is unknown
	}
	out.OpenFlags = m.openFlags(flags)
	if readsLikeCp(flags) && m.sparse(id) {
		number := m.nodes.number(id)
		m.nodes.copy(number, 1)
		file.copied = sync.OnceFunc(func() { m.nodes.copy(number, -1) })
		out.OpenFlags &^= fuse.FOPEN_NOFLUSH
	}
	out.Fh = m.opened.add(file)
	return fuse.OK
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
	if status = m.open(m.nodes.id(out.NodeId), in.Flags, &out.OpenOut); !status.Ok() {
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
	if fenced, ok := f.File.(FencedFile); ok {
		return m.status("close", fenced.Fenced())
	}
	return fuse.OK
}

// Release closes a file.
func (m *mount) Release(_ <-chan struct{}, in *fuse.ReleaseIn) {
	f := m.opened.remove(in.Fh)
	if f.copied != nil { // the kernel's own users, such as its NFS server, do not flush
		f.copied()
	}
	if err := f.Close(); err != nil {
		m.log.Warn("file closed with an error", "err", err)
	}
}

// Read reads verified bytes directly into the reply's buffer.
func (m *mount) Read(_ <-chan struct{}, in *fuse.ReadIn, p []byte) (fuse.ReadResult, fuse.Status) {
	n, err := m.opened.get(in.Fh).ReadAt(m.ctx, p, int64(in.Offset))
	if err != nil {
		return nil, m.status("read", err)
	}
	return fuse.ReadResultData(p[:n]), fuse.OK
}

// Write writes all of p or fails.
func (m *mount) Write(_ <-chan struct{}, in *fuse.WriteIn, p []byte) (uint32, fuse.Status) {
	m.presence.begin()
	defer m.presence.end()
	f := m.opened.get(in.Fh)
	write := f.WriteAt
	if in.WriteFlags&fuse.WRITE_CACHE != 0 {
		if fenced, ok := f.File.(FencedFile); ok {
			write = fenced.WriteBack
		}
	} else if shared, ok := f.File.(SharedFile); ok && in.Flags&unix.O_APPEND != 0 {
		write = shared.Append
	}
	if err := write(m.ctx, p, int64(in.Offset)); err != nil {
		return 0, m.status("write", err)
	}
	if m.clearsSetID(in) {
		if err := m.clearSetID(f.id, &in.Caller); err != nil {
			return 0, m.status("write", err)
		}
	}
	return uint32(len(p)), fuse.OK
}

// Fsync makes content, attributes and name durable.
func (m *mount) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return m.status("fsync", m.opened.get(in.Fh).Sync(m.ctx))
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
		err = m.clearSetID(f.id, &in.Caller)
	}
	return m.status("fallocate", err)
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
	to := m.opened.get(in.FhOut)
	n, err := m.files.Copy(ctx, m.opened.get(in.FhIn).File, int64(in.OffIn), to.File, int64(in.OffOut), int64(min(in.Len, MaxCopyBytes)))
	if err == nil {
		err = m.clearSetID(to.id, &in.Caller)
	}
	return uint32(n), m.status("copy_file_range", err)
}
