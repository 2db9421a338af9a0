"""The ways in which a program can ask Linux to make a write durable.

Each way is a function of a path, an offset and bytes, which are whole blocks. It returns once the kernel has said that the
bytes are durable, and leaves the file open, so that nothing but the request itself can have saved them.
"""
import ctypes, fcntl, mmap, os, platform, struct


descriptors = {}  # the latest one for each path and flags
reuses_descriptors = False  # if a test sets this, the ways open nothing, and can only repeat earlier writes


def opened(path, flags):
    if not reuses_descriptors:
        descriptors[path, flags] = os.open(path, flags, 0o644)
    return descriptors[path, flags]


def aligned(data):
    """Returns a copy that O_DIRECT accepts."""
    buffer = mmap.mmap(-1, len(data))
    buffer[:] = data
    return buffer


def whole(written, data):
    if written != len(data):
        raise OSError(5, f"{written} of {len(data)} bytes were written")


def write(fd, offset, data, flags=0):
    whole(os.pwritev(fd, [aligned(data)], offset, flags), data)


libc = ctypes.CDLL(None, use_errno=True)
IO_SETUP, IO_SUBMIT, IO_GETEVENTS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
IOCB_CMD_PWRITE, IOCB_CMD_FDSYNC = 1, 3
aio_context = ctypes.c_ulong()
os.register_at_fork(after_in_child=lambda: setattr(aio_context, "value", 0))


def syscall(*args):
    if libc.syscall(*(ctypes.c_long(a) if isinstance(a, int) else a for a in args)) < 0:
        raise OSError(ctypes.get_errno(), "asynchronous I/O")


def queue(command, fd, offset=0, data=b"", flags=0):
    """Submits one request of io_submit(2), and waits for its result."""
    if not aio_context.value:
        syscall(IO_SETUP, 1, ctypes.byref(aio_context))
    buffer = aligned(data) if data else None
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer)) if data else 0
    iocb = ctypes.create_string_buffer(struct.pack("<QIiHhIQQqQII", 0, 0, flags, command, 0, fd, address, len(data), offset, 0, 0, 0))
    event = (ctypes.c_int64 * 4)()
    syscall(IO_SUBMIT, aio_context, 1, ctypes.byref(ctypes.pointer(iocb)))
    syscall(IO_GETEVENTS, aio_context, 1, 1, event, None)
    if event[2] < 0:
        raise OSError(-event[2], "asynchronous I/O")
    whole(event[2], data)


def queued_write(fd, offset, data, flags=0):
    queue(IOCB_CMD_PWRITE, fd, offset, data, flags)


def by_flags(send, open_flags, write_flags):
    return lambda path, offset, data: send(opened(path, os.O_RDWR | open_flags), offset, data, write_flags)


def by_call(send, open_flags, sync):
    def way(path, offset, data):
        fd = opened(path, os.O_RDWR | open_flags)
        send(fd, offset, data)
        sync(fd)

    return way


def fsync_of_a_reader(path, offset, data):
    write(opened(path, os.O_RDWR), offset, data)
    os.fsync(opened(path, os.O_RDONLY))


def msync(path, offset, data):
    fd = opened(path, os.O_RDWR)
    if os.fstat(fd).st_size < offset + len(data):
        os.ftruncate(fd, offset + len(data))
    with mmap.mmap(fd, offset + len(data)) as pages:
        pages[offset:] = data
        pages.flush()


def direct_no_more(path, offset, data):
    """The request has no O_DIRECT, but the kernel still treats the file as it was opened."""
    fd = opened(path, os.O_RDWR | os.O_DIRECT | os.O_DSYNC)
    fcntl.fcntl(fd, fcntl.F_SETFL, 0)
    write(fd, offset, data)


def direct_later(path, offset, data):
    fd = opened(path, os.O_RDWR | os.O_DSYNC)
    fcntl.fcntl(fd, fcntl.F_SETFL, os.O_DIRECT)
    queued_write(fd, offset, data)


def copy_file_range(path, offset, data):
    """The source is in the same mount, so the kernel sends no write."""
    source = opened(path + ".source", os.O_RDWR | os.O_CREAT)
    write(source, 0, data)
    whole(os.copy_file_range(source, opened(path, os.O_RDWR | os.O_DSYNC), len(data), 0, offset), data)


def fallocate(path, offset, data):
    """A change of the space of a file with O_DSYNC syncs that file, as on XFS."""
    write(opened(path, os.O_RDWR), offset, data)
    os.posix_fallocate(opened(path, os.O_RDWR | os.O_DSYNC), offset, len(data))


WAYS = {way.__name__: way for way in (fsync_of_a_reader, msync, direct_no_more, direct_later, copy_file_range, fallocate)}
for kind, send, direct in (
    ("buffered", write, 0), ("direct", write, os.O_DIRECT), ("queued", queued_write, 0), ("queued_direct", queued_write, os.O_DIRECT),
):
    WAYS |= {
        kind + "_fsync": by_call(send, direct, os.fsync),
        kind + "_fdatasync": by_call(send, direct, os.fdatasync if send is write else lambda fd: queue(IOCB_CMD_FDSYNC, fd)),
        kind + "_O_SYNC": by_flags(send, direct | os.O_SYNC, 0),
        kind + "_O_DSYNC": by_flags(send, direct | os.O_DSYNC, 0),
        kind + "_RWF_SYNC": by_flags(send, direct, os.RWF_SYNC),
        kind + "_RWF_DSYNC": by_flags(send, direct, os.RWF_DSYNC),
    }


def in_child(way, path, offset, data):
    """Starts a process that ends with 0 if the write has succeeded, and returns its id."""
    pid = os.fork()
    if pid == 0:
        try:
            os.closerange(0, 3)  # the test waits for the end of its pipes
            WAYS[way](path, offset, data)
            os._exit(0)
        finally:
            os._exit(1)
    return pid


if __name__ == "__main__":
    print("\n".join(WAYS))
