package overlay

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"
)

// Sockets opens the sockets of VMs in one folder. The kernel reports when a VM begins to listen there,
// so the ports of stopped VMs do not poll.
//
// Concurrency: all methods are safe for concurrent use.
type Sockets struct {
	dir    string
	events *os.File
	reader sync.WaitGroup

	mu      sync.Mutex
	waiting map[string]chan struct{} // by file name
}

// WatchSockets begins to watch a folder.
func WatchSockets(dir string) (*Sockets, error) {
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", dir, err)
	}
	s := &Sockets{dir: dir, events: os.NewFile(uintptr(fd), "inotify"), waiting: map[string]chan struct{}{}}
	if _, err := unix.InotifyAddWatch(fd, dir, unix.IN_CREATE|unix.IN_MOVED_TO); err != nil {
		return nil, errors.Join(fmt.Errorf("watch %s: %w", dir, err), s.events.Close())
	}
	s.reader.Go(s.read)
	return s, nil
}

// Open is OpenSocket for a file of the folder. A name has one device at a time.
func (s *Sockets) Open(name string) Device {
	created := make(chan struct{}, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.waiting[name] = created
	return openSocket(filepath.Join(s.dir, name), created, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.waiting[name] == created {
			delete(s.waiting, name)
		}
	})
}

// read passes events on until Close. Their format is that of inotify(7).
func (s *Sockets) read() {
	const maskAt, lengthAt = 4, 12
	for buf := make([]byte, 16<<10); ; {
		n, err := s.events.Read(buf)
		if err != nil {
			return
		}
		for rest := buf[:n]; len(rest) >= unix.SizeofInotifyEvent; {
			end := unix.SizeofInotifyEvent + int(binary.NativeEndian.Uint32(rest[lengthAt:]))
			name := bytes.TrimRight(rest[unix.SizeofInotifyEvent:end], "\x00")
			s.wake(string(name), binary.NativeEndian.Uint32(rest[maskAt:])&unix.IN_Q_OVERFLOW != 0)
			rest = rest[end:]
		}
	}
}

// wake wakes the device of a file, or all devices if events were lost.
func (s *Sockets) wake(name string, all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	signal(s.waiting[name])
	if all {
		for _, created := range s.waiting {
			signal(created)
		}
	}
}

// Close ends the watch. Close the devices first.
func (s *Sockets) Close() error {
	if s == nil {
		return nil
	}
	defer s.reader.Wait()
	if err := s.events.Close(); err != nil && !errors.Is(err, os.ErrClosed) {
		return fmt.Errorf("end the watch of %s: %w", s.dir, err)
	}
	return nil
}

// holdFile opens a file of any type, without the right to read or write it.
func holdFile(path string) (*os.File, error) { return os.OpenFile(path, unix.O_PATH, 0) }
