// Package libvirt lets the guests of a libvirt daemon use the disks and networks of the host on its machine.
//
//	install.go  what scstore libvirt setup writes: the hook's script
//	apparmor.go its rules for AppArmor
//	socket.go   an NBD socket that belongs to QEMU's user, and has the same path at every host
//	offers.go   the disks that this user can open there
//	domain.go   the XML of domains, disks and network cards
//	hook.go     takes the disks for a start, and announces their move for a migration
//	run.go      marks each run of a domain, so that saved memory can be told from other saved memory
//	inspect.go  follows the XML of running domains
//	resume.go   continues guests that a restart of scstore has paused
//	doctor.go   finds what would keep these from working
package libvirt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/api/caller"
	"scstore/internal/storage/guests"
)

const (
	// DefaultSocket is the path of the socket, unless the set-up names another one.
	DefaultSocket = "/run/scstore/nbd.sock"

	settingsName     = "libvirt.json" // in the store's folder
	maxSettingsBytes = 4 << 10
)

// Socket is the NBD socket for libvirt's guests. With it, QEMU's user needs no access to the store's folder, nor to the
// socket of the API. It is safe for concurrent use.
type Socket struct {
	Dir    string                                  // the store's folder
	Listen func(path string) (net.Listener, error) // for this process's user alone
	Serve  func(context.Context, net.Listener)     // serves NBD in the background, until the context ends
	Guests *guests.Registry
	Logger *slog.Logger

	mu       sync.Mutex
	settings api.Libvirt
	failure  error  // why the socket of the settings is not open
	stop     func() // nil unless it is open
}

// Open opens the socket of an earlier SetLibvirt. A failure does not stop the host, and doctor reports it.
func (s *Socket) Open() {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, err := disk.ReadPath(filepath.Join(s.Dir, settingsName), maxSettingsBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = json.Unmarshal(b, &s.settings)
	}
	if err == nil {
		s.stop, err = s.open(s.settings)
	}
	if s.failure = err; err != nil {
		s.Logger.Error("the guests of libvirt cannot reach their disks", "err", err)
	}
}

func (s *Socket) open(want api.Libvirt) (stop func(), err error) {
	if want.Socket == "" {
		return nil, nil
	}
	if folder := filepath.Dir(want.Socket); os.Mkdir(folder, 0o755) == nil {
		if err := os.Chmod(folder, 0o755); err != nil { // the service has a narrow umask
			return nil, err
		}
	}
	l, err := s.Listen(want.Socket)
	if err != nil {
		return nil, err
	}
	if err := os.Lchown(want.Socket, want.UID, -1); err != nil {
		_ = l.Close() // nobody has used it
		return nil, scstore.Hint(fmt.Errorf("%v: %w", err, scstore.ErrDenied), "run the scstore host as root")
	}
	ctx, cancel := context.WithCancel(guests.Managed(context.Background()))
	s.Serve(ctx, l)
	return func() {
		cancel()
		_ = l.Close() // the server may have been faster
	}, nil
}

// Settings returns the present settings, and why their socket is not open.
func (s *Socket) Settings() (api.Libvirt, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.settings, s.failure
}

// SetLibvirt is that of api.LibvirtService.
func (s *Socket) SetLibvirt(ctx context.Context, want api.Libvirt) (api.Libvirt, error) {
	switch {
	case want.Socket != "" && caller.IsAccount(ctx):
		return want, fmt.Errorf("a socket is created only for a command on the host's own machine: %w", scstore.ErrInvalid)
	case want.Socket != "" && !filepath.IsAbs(want.Socket), want.UID < 0:
		return want, fmt.Errorf("socket %q of user %d: want an absolute path, and the id of a user: %w", want.Socket, want.UID, scstore.ErrInvalid)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.change(want); err != nil {
		return want, err
	}
	s.settings, s.failure = want, nil
	b, err := json.Marshal(want)
	if err == nil {
		err = disk.ReplacePath(filepath.Join(s.Dir, settingsName), b)
	}
	return want, disk.Explain(err)
}

// change replaces the socket. After an error the old one is still open. mu is held.
func (s *Socket) change(want api.Libvirt) error {
	if _, gone := os.Lstat(want.Socket); s.stop != nil && want.Socket == s.settings.Socket {
		if gone == nil {
			return os.Lchown(want.Socket, want.UID, -1)
		}
		s.stop()
		s.stop = nil
	}
	if running := domains(s.Guests); s.stop != nil && len(running) > 0 {
		return scstore.Hint(fmt.Errorf("%s uses the disks of this host: %w", running[0], scstore.ErrBusy), "shut down or migrate the domain first")
	}
	stop, err := s.open(want)
	if err != nil {
		return err
	}
	if s.stop != nil {
		s.stop()
	}
	s.stop = stop
	return nil
}
