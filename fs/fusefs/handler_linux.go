package fusefs

import (
	"context"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"scstore/fs/blockdev"
	"scstore/fs/fusefs/internal/connection"
	"scstore/internal/base/receipt"
)

const (
	// cacheTime is how long the kernel may use cached names and attributes (I2).
	cacheTime = time.Second
	// MaxBackground limits the kernel's asynchronous reads and writes in flight. All files share it, so it is far more than
	// programs queue for a few throttled ones.
	MaxBackground = 2048
	// maxRefused limits the failed writes whose pages wait to be dropped. The others go when their file is opened again.
	maxRefused = 4096
)

// mount handles the kernel's requests. Unimplemented ones return ENOSYS.
type mount struct {
	fuse.RawFileSystem
	tree      Tree
	resumable ResumableTree // the same; nil without a keeper
	files     Files
	log       *slog.Logger
	ctx       context.Context // done when the mount ends; interrupted requests continue
	device    *connection.Device
	protocol  *fuse.ProtocolServer
	presence  presence
	nodes     nodes
	opened    openFiles
	folders   listings
	intents   intents
	unknown   index
	refused   chan []byte // notifications for dropRefused

	// inherited has the numbers of the files that were open at the start. A channel is closed when its file is open again.
	inherited map[uint64]chan struct{}
	reopening sync.WaitGroup

	mapsDirect bool // the kernel can map files that are open with direct I/O
	ownsSetID  bool // the kernel leaves it to the server to clear the set-user-ID and set-group-ID bits
}

func newHandler(ctx context.Context, o Options, conn *connection.Connection) *mount {
	m := &mount{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), tree: o.Tree, files: o.Files, log: o.Log, device: conn.Device,
		refused:  make(chan []byte, maxRefused),
		presence: presence{device: conn.Device},
		nodes:    nodes{root: o.Tree.Root(), ledger: conn.Ledger, byID: map[uint64]node{}},
		opened:   openFiles{ledger: conn.Ledger, open: map[uint64]openFile{}},
		folders:  listings{ledger: conn.Ledger, open: map[uint64]*listing{}},
		intents:  intents{ledger: conn.Ledger, open: map[uint64]intent{}, receipts: map[uint64]receipt.Receipt{}},
	}
	if o.Keeper != nil {
		m.resumable, _ = o.Tree.(ResumableTree)
	}
	m.ctx = blockdev.WithPresence(ctx, m.presence.check)
	// Without HANDLE_KILLPRIV_V2, the kernel asks for the attribute security.capability before each buffered write.
	const capabilities = fuse.CAP_ASYNC_DIO | fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_EXPORT_SUPPORT | fuse.CAP_HANDLE_KILLPRIV_V2
	m.protocol = fuse.NewProtocolServer(m, &fuse.MountOptions{
		Name: "scstore", IgnoreSecurityLabels: true, MaxWrite: connection.MaxTransfer, MaxBackground: MaxBackground,
		ExplicitDataCacheControl: true, // else each write would empty the cache of its file
		ExtraCapabilities:        capabilities,
		Logger:                   slog.NewLogLogger(o.Log.Handler(), slog.LevelWarn),
	})
	return m
}

// negotiate learns from the kernel's first request what it can do, and returns the reply.
func (m *mount) negotiate(init connection.Request) []byte {
	m.mapsDirect = init.Offers(fuse.CAP_DIRECT_IO_ALLOW_MMAP)
	m.ownsSetID = init.Offers(fuse.CAP_HANDLE_KILLPRIV_V2)
	reply := make([]byte, 1024)
	return reply[:m.Handle(init, reply)]
}

// Handle is that of connection.Handler.
func (m *mount) Handle(request connection.Request, reply []byte) int {
	if !request.IsForget() {
		m.awaitReopened(request.Node())
	}
	if handle, offset, data, reads := request.Reads(reply); reads { // the library's allocations would add a tenth to a small one
		n, status := m.read(handle, offset, data)
		if !status.Ok() {
			return copy(reply, request.Reply(syscall.Errno(status)))
		}
		return request.CompleteRead(reply, n)
	}
	n, status := m.protocol.HandleRequest([][]byte{request}, [][]byte{reply})
	if !status.Ok() {
		return copy(reply, request.Reply(syscall.Errno(status)))
	}
	return n
}

// Answered is that of connection.Handler.
func (m *mount) Answered(request connection.Request) { m.intents.end(request.ID()) }

// invalidateAttributes is the one notification that a handler may send (I3). It fails for an inode that is new to the kernel.
func (m *mount) invalidateAttributes(id ID) {
	_ = m.device.Write(connection.InvalidateAttributes(m.nodes.number(id)))
}

// dropRefused has the kernel drop the pages of writes that have failed. It would else show those bytes to readers.
func (m *mount) dropRefused(notify func([]byte)) {
	for {
		select {
		case notification := <-m.refused:
			notify(notification)
		case <-m.ctx.Done():
			return
		}
	}
}

// follow notifies the kernel of changes by others (I2, I3).
func (m *mount) follow(notify func([]byte)) {
	for {
		changes, err := m.tree.Changes(m.ctx)
		if err != nil {
			return
		}
		for _, c := range changes {
			if c.Name != "" {
				notify(connection.InvalidateName(m.nodes.number(c.ID), c.Name))
			} else {
				notify(connection.InvalidateContent(m.nodes.number(c.ID)))
			}
		}
	}
}
