package connection

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"scstore"
)

// Point is where a connection is mounted. None of its methods needs an answer of the mount.
type Point struct {
	Namespace string // the file of the mount namespace; empty for that of the process
	Dir       string
	Listed    string // Dir without symbolic links
	Number    string // of the file system's device, such as "0:57"
}

// listedMount is a line of the kernel's list of mounts.
type listedMount struct {
	dir    string
	number string // empty unless scstore has mounted it
}

var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// listMounts returns the mounts of a namespace, the oldest first.
func listMounts(namespace string) (list []listedMount, err error) {
	var text []byte
	err = within(namespace, func() (err error) {
		text, err = os.ReadFile("/proc/thread-self/mountinfo")
		return err
	})
	for line := range strings.Lines(string(text)) {
		fields := strings.Split(line, " ")
		mount := listedMount{dir: unescape.Replace(fields[4])}
		if strings.Contains(line, " - "+fsType+" ") {
			mount.number = fields[2]
		}
		list = append(list, mount)
	}
	return list, err
}

// Find returns the point of the topmost mount that scstore has on a folder. Errors: ErrNotFound.
func Find(namespace, dir string) (Point, error) {
	p := Point{Namespace: namespace, Dir: dir}
	err := within(namespace, func() (err error) {
		p.Listed, err = resolve(dir)
		return err
	})
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return p, err
	}
	mounts, err := listMounts(namespace)
	for _, m := range mounts {
		if m.dir == p.Listed && m.number != "" {
			p.Number = m.number
		}
	}
	if err == nil && p.Number == "" {
		err = fmt.Errorf("scstore has nothing mounted there: %w", scstore.ErrNotFound)
	}
	return p, err
}

// Listing is what the kernel's list of mounts says about a point.
type Listing struct {
	Mounted bool
	Covered bool     // the topmost mount on the folder is that of another file system
	Others  []string // further folders that show the file system, through bind mounts
}

// Look reads the list. If it cannot, the point counts as mounted.
func (p Point) Look() Listing {
	mounts, err := listMounts(p.Namespace)
	found := Listing{Mounted: err != nil}
	for _, m := range mounts {
		if ours := m.number == p.Number; m.dir == p.Listed {
			found.Mounted, found.Covered = found.Mounted || ours, !ours
		} else if ours {
			found.Others = append(found.Others, m.dir)
		}
	}
	return found
}

// Folders returns all folders that show the file system.
func (p Point) Folders() []string {
	found := p.Look()
	if found.Mounted {
		return append(found.Others, p.Listed)
	}
	return found.Others
}

func (p Point) onTop() bool {
	found := p.Look()
	return found.Mounted && !found.Covered
}

func (p Point) reservation() string { return "@scstore-mount-reserved-" + p.Number }

// Reserve tells the hosts of other stores that a mount which does not answer is not dead, until release is called.
func (p Point) Reserve() (release func()) {
	socket, err := net.ListenPacket("unixgram", p.reservation())
	if err != nil {
		return func() {} // the mount is then no better protected than after a crash
	}
	return func() { _ = socket.Close() }
}

func (p Point) reserved() bool {
	socket, err := net.Dial("unixgram", p.reservation())
	return err == nil && socket.Close() == nil
}

// Unmount removes the mount, unless it is gone already. Errors: ErrBusy.
func (p Point) Unmount() error {
	const firstPause, lastPause = 5 * time.Millisecond, 80 * time.Millisecond // a program that has just ended may still count
	for pause := firstPause; ; pause *= 2 {
		if found := p.Look(); !found.Mounted {
			return nil
		} else if found.Covered {
			return fmt.Errorf("another file system is mounted over it: %w", scstore.ErrBusy)
		}
		err := within(p.Namespace, func() error { return unmount(p.Listed, false) })
		if err == nil {
			return nil
		}
		if pause > lastPause {
			return fmt.Errorf("%v: %w", err, scstore.ErrBusy)
		}
		time.Sleep(pause)
	}
}

// Detach removes the mount even if programs use it. It leaves one that another file system covers.
func (p Point) Detach() error {
	if !p.onTop() {
		return nil
	}
	return within(p.Namespace, func() error { return unmount(p.Listed, true) })
}

// abort makes all requests fail, and leaves the mount in place. The connection must be alive, because afterwards another
// file system may get its number. If neither way is open, the connection ends with its last descriptor.
func (p Point) abort() {
	onTop := p.onTop()
	_ = within(p.Namespace, func() error {
		control := "/sys/fs/fuse/connections/" + strings.TrimPrefix(p.Number, "0:") + "/abort"
		if err := os.WriteFile(control, []byte("1"), 0); err == nil || !onTop {
			return err
		}
		busy, err := unix.Open(p.Listed, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(busy)
		return unix.Unmount(p.Listed, unix.MNT_FORCE) // it aborts first, and then finds the mount busy
	})
}
