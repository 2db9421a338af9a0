package fusefs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/keeper"
	"scstore/fs/fusefs/internal/ledger"
)

// handOverPatience is how long HandOver waits for the requests in progress. The next process repeats the others.
const handOverPatience = 200 * time.Millisecond

// Options configures Open. Dir, Tree and Files are required.
type Options struct {
	Dir   string // an empty folder, or the mount point of an earlier process
	Flags string // options of mount(8), as in "ro,noexec"
	Tree  Tree
	Files Files
	Log   *slog.Logger // nil: no logs
	// Namespace is the file of the mount namespace in which Dir is mounted; empty: that of the process.
	Namespace string
	// Keeper makes the mount outlive this process, and may be nil. With it, Tree must be a ResumableTree.
	Keeper *Keeper
}

// Mount is a mounted tree.
type Mount struct {
	conn       *connection.Connection
	handler    *mount
	server     *connection.Server
	keeper     *Keeper            // may be nil
	supervisor *keeper.Supervisor // nil without a keeper
	stop       context.CancelCauseFunc
	leave      sync.Once // ends the connection, or hands it over
}

// Open mounts the tree. Errors: ErrInvalid if Dir is not a folder or an option does not exist, ErrBusy if something
// else is mounted there, and those of the kernel.
func Open(o Options) (*Mount, error) {
	flags, err := parseFlags(o.Flags)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", o.Dir, err)
	}
	setup := connection.Setup{Namespace: o.Namespace, Dir: o.Dir, Flags: flags}
	setup.Options = strings.Join(effective(flags), ",")
	if o.Keeper != nil {
		setup.Owner = o.Keeper.Name
	}
	conn, err := connection.Mount(setup)
	if err != nil {
		return nil, fmt.Errorf("mount %s: %w", o.Dir, err)
	}
	m, err := serve(o, conn, nil, func(handler *mount) ([]connection.Request, error) {
		return nil, conn.Device.Write(handler.negotiate(conn.Init))
	})
	if err != nil {
		return nil, errors.Join(err, conn.Detach())
	}
	return m, nil
}

// serve serves a connection, or ends it after an error. link leads to its keeper, if it has one already. prepare returns
// the requests that come before those of the device.
func serve(o Options, conn *connection.Connection, link *net.UnixConn, prepare func(*mount) ([]connection.Request, error)) (*Mount, error) {
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancelCause(context.Background())
	m := &Mount{conn: conn, handler: newHandler(ctx, o, conn), keeper: o.Keeper, stop: stop}
	var first []connection.Request
	err := m.keep(link)
	if err == nil {
		first, err = prepare(m.handler)
	}
	if err == nil {
		m.server, err = connection.Serve(conn.Device, m.handler, first, o.Log)
	}
	if err != nil {
		m.release()
		return nil, fmt.Errorf("mount %s: %w", conn.Dir, err)
	}
	go m.handler.follow(m.notify)
	go m.handler.dropRefused(m.notify)
	go func() {
		<-m.server.Stopped() // for example by umount(8)
		m.end()
	}()
	return m, nil
}

// keep gives the mount its keeper, if it is to have one.
func (m *Mount) keep(link *net.UnixConn) error {
	if m.keeper == nil {
		return nil
	}
	m.supervisor = m.keeper.supervise(m.conn, link, m.handler.log)
	if m.handler.resumable == nil {
		return fmt.Errorf("a keeper needs a tree that can be resumed: %w", scstore.ErrInvalid)
	}
	return m.conn.Ledger.PutStruct(ledger.Key{Kind: ledger.Generation}, m.keeper.Generation)
}

// notify sends a notification that may wait (I3).
func (m *Mount) notify(message []byte) {
	if (m.supervisor == nil || m.supervisor.Notify(message) != nil) && !m.handler.presence.ended.Load() {
		m.conn.Device.Notify(message)
	}
}

// Ended reports whether the mount was ended from outside, for example by umount(8).
func (m *Mount) Ended() bool { return !m.conn.Device.Alive() || !m.conn.Look().Mounted }

// Aborted reports whether the mount has Ended, but still occupies its folder.
func (m *Mount) Aborted() bool { return !m.conn.Device.Alive() && m.conn.Look().Mounted }

// Reattach mounts the same file system again after Ended. That is possible as long as a bind mount, a container or an open
// file holds it, and they all go on.
func (m *Mount) Reattach() error {
	if !m.conn.Device.Alive() {
		return fmt.Errorf("the mount at %s has ended: %w", m.conn.Dir, scstore.ErrClosed)
	}
	return m.conn.Attach()
}

// Unmount ends the mount. Errors: ErrBusy if a program uses it; then the mount continues.
func (m *Mount) Unmount() error {
	ended := m.Ended() // after umount -l, programs may keep the rest busy for ever
	if err := m.conn.Unmount(); err != nil {
		return fmt.Errorf("unmount %s: %w", m.conn.Dir, err)
	}
	// Only now do the copies that went with the mount differ from those that stay.
	if err := m.usedElsewhere(); err != nil && !ended && m.Reattach() == nil {
		return fmt.Errorf("unmount %s: %w", m.conn.Dir, err)
	}
	return m.Close()
}

// usedElsewhere returns ErrBusy if there is a bind mount, or if a program has a file open through another namespace.
func (m *Mount) usedElsewhere() error {
	if others := m.conn.Look().Others; len(others) > 0 {
		return fmt.Errorf("it is also mounted at %s: %w", strings.Join(others, ", "), scstore.ErrBusy)
	}
	for began := time.Now(); m.conn.Device.Alive() && m.handler.opened.count() > 0; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > time.Second { // the kernel releases a file some time after it was closed
			return fmt.Errorf("a program in a container or another mount namespace has a file open: %w", scstore.ErrBusy)
		}
	}
	return nil
}

// Close ends the mount even if programs use it. Their later requests fail.
func (m *Mount) Close() error {
	_ = m.conn.Unmount() // if it succeeds, the kernel first writes what it has cached
	detach := m.conn.Look().Mounted
	m.Abort()
	if !detach {
		return nil
	}
	if err := m.conn.Detach(); err != nil {
		return fmt.Errorf("unmount %s: %w", m.conn.Dir, err)
	}
	return nil
}

// Abort is Close, but the mount stays on its folder, where all calls fail, until Open replaces it or it is unmounted.
func (m *Mount) Abort() {
	m.end()
	m.server.Wait()
	m.handler.reopening.Wait()
}

// Folders returns the folders that show the mount, bind mounts included, without symbolic links.
func (m *Mount) Folders() []string {
	if !m.conn.Device.Alive() { // another file system may have its number by now
		return nil
	}
	return m.conn.Folders()
}

// Hidden returns some of the names that the mount hides in its folder.
func (m *Mount) Hidden() []string { return m.conn.Hidden() }

// FoldersOf is Mount.Folders for the mount of any process on a folder, and asks nothing of it. It returns nil if there is none.
func FoldersOf(dir string) []string {
	point, err := connection.Find("", dir)
	if err != nil {
		return nil
	}
	return point.Folders()
}

func (m *Mount) end() {
	m.leave.Do(func() {
		m.server.Stop(0)
		m.release()
	})
}

// release ends the connection, and everything that keeps it.
func (m *Mount) release() {
	m.handler.presence.ended.Store(true)
	m.conn.Abort()
	m.conn.Close()
	m.stop(scstore.ErrClosed)
	if m.keeper != nil {
		m.keeper.withdraw()
		m.supervisor.Dismiss()
	}
}

// HandOver leaves the mount to its keeper, for the next process. Calls of Tree and Files may still be in progress
// afterwards, and no open file must be closed. After an error the caller has to call Close.
func (m *Mount) HandOver() error {
	if err := m.Kept(); err != nil {
		return err
	}
	err := scstore.ErrClosed
	m.leave.Do(func() {
		unanswered := m.server.Stop(handOverPatience)
		if err = m.conn.Suspend(unanswered); err != nil {
			m.release()
			return
		}
		m.handler.presence.ended.Store(true)
		m.stop(scstore.ErrClosed)
		m.supervisor.Leave()
		m.conn.Device.Close() // the ledger's file stays open for WritesLost
	})
	return err
}

// Kept returns why the mount would end with this process, or nil if it has a keeper.
func (m *Mount) Kept() error {
	if m.supervisor == nil {
		return errors.New("it was mounted without a keeper")
	}
	return m.supervisor.Err()
}

// SurvivesCrash reports whether the kernel lets a keeper bridge a crash too, and not only HandOver.
func (m *Mount) SurvivesCrash() bool { return m.conn.CanResend() }

// WritesLost records that completed writes may be gone, for example after an error of the disk. In the next process all
// open files fail, so that no fsync confirms those writes. It does not block, and may be called after HandOver.
func (m *Mount) WritesLost() { _ = ledger.SetTainted(m.conn.LedgerFile, true) } // it fails once the mount has ended

// UnmountUnserved unmounts a mount whose process has ended. Its keeper ends with it. Errors: ErrNotFound, ErrBusy.
func UnmountUnserved(dir string) error {
	point, err := connection.Find("", dir)
	if err == nil {
		err = point.Unmount()
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}
