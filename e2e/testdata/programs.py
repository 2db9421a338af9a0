"""Runs calls on files, each in a process of its own, so that one that waits holds up no other.

Each line of the input is a call in JSON, and each line of the output says what the kernel has told that call. A file has one
block, which is filled with the number of the call that has written it.
"""
import errno, json, os, signal, struct, sys, time

import durable

BLOCK = 4096
told = {}


def block_of(call):
    return struct.pack("<Q", call["Number"]) * (BLOCK // 8)


def opened(path, flags):
    if path.endswith(".source"):  # each call needs its own
        return os.open(f"{path}{os.getpid()}", flags, 0o644)
    fd = os.open(path, flags, 0o644)
    inode = os.fstat(fd).st_ino
    if told.setdefault("Inode", inode) != inode:
        raise OSError(errno.ESTALE, "the name has another file now")
    return fd


durable.opened = opened


def write(call, path=None):
    if call["Way"]:
        durable.WAYS[call["Way"]](path or call["Path"], 0, block_of(call))
    else:
        durable.write(opened(path or call["Path"], os.O_RDWR), 0, block_of(call))


def create(call, path=None):
    opened(path or call["Path"], os.O_RDWR | os.O_CREAT | os.O_EXCL)
    write(call, path)


def rewrite(call):
    opened(call["Path"], os.O_RDWR | os.O_TRUNC)
    write(call)


def replace(call):
    temporary = f'{call["Path"]}.{call["Number"]}'
    create(call, temporary)
    os.rename(temporary, call["Path"])


def read(call):
    block = os.pread(opened(call["Path"], os.O_RDONLY), 2 * BLOCK, 0) or bytes(BLOCK)
    told["Found"] = struct.unpack_from("<Q", block)[0] if block == block[:8] * (BLOCK // 8) else -1


KINDS = {
    "write": write, "create": create, "rewrite": rewrite, "replace": replace, "read": read,
    "remove": lambda call: os.unlink(call["Path"]),
    "link": lambda call: os.link(os.path.dirname(call["Path"]) + "/anchor", call["Path"]),
    "unlink": lambda call: os.unlink(call["Path"]),
    "mkdir": lambda call: os.mkdir(call["Path"]),
    "rmdir": lambda call: os.rmdir(call["Path"]),
    "move away": lambda call: os.rename(call["Path"], f'{call["Path"]}.{call["Number"]}'),
}


def run(call):
    try:
        KINDS[call["Kind"]](call)
    except OSError as e:
        told["Error"] = errno.errorcode[e.errno]
    if not call["Lingers"]:
        os.closerange(3, 100)
    os.write(1, json.dumps(told | {"Number": call["Number"]}).encode() + b"\n")
    time.sleep(call["Lingers"] and 1)


signal.signal(signal.SIGCHLD, signal.SIG_IGN)
for line in sys.stdin:
    if os.fork() == 0:
        call = json.loads(line)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        if os.fork() == 0:  # a store to a mapping can end with SIGBUS, which the parent tells
            run(call)
            os._exit(0)
        if os.wait()[1]:
            os.write(1, json.dumps({"Number": call["Number"], "Error": "a signal"}).encode() + b"\n")
        os._exit(0)
