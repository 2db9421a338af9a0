package fusefs

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"time"

	"scstore"
	"scstore/fs/fusefs/internal/connection"
	"scstore/fs/fusefs/internal/keeper"
)

// Keeper describes the process that keeps a mount while none serves it. Programs wait meanwhile.
type Keeper struct {
	// Name identifies the tree on this machine. The next process finds the keeper by it.
	Name string
	// Generation has to rise with each process. If it does not, the tree is an older copy, and Inherit ends the mount.
	Generation uint64
	// Command has the arguments, from the program's name on, with which this program calls Keep.
	Command []string
	// Store keeps the mount if the keeper is killed together with this process. It may be nil.
	Store DescriptorStore

	revived bool // the Store had descriptors at the start
}

// DescriptorStore keeps descriptors for the next process, as systemd does for a service.
type DescriptorStore interface {
	Deposit(name string, fd int) error
	Withdraw(name string) error
}

// The names of a mount's descriptors in a DescriptorStore.
const (
	StoredDevice = "mount-device"
	StoredLedger = "mount-ledger"
)

// Keep is the keeper's process, and returns when the mount has ended. While no process serves the mount, Keep ends it once
// its patience is over, ctx has ended, or forsaken reports that none will come. It then returns the reason, and
// leaves the mount on its folder, where all calls fail.
func Keep(ctx context.Context, patience time.Duration, forsaken func() bool) error {
	return keeper.Run(ctx, keeper.Options{Patience: patience, Forsaken: forsaken})
}

// Revive starts a keeper with the descriptors from the Store, unless it still runs. The files stay the caller's.
func (k *Keeper) Revive(device, ledger *os.File) error {
	k.revived = true
	link, err := keeper.Start(k.Name, k.Command, int(device.Fd()), int(ledger.Fd()))
	if errors.Is(err, scstore.ErrExists) {
		return nil
	} else if err != nil {
		return err
	}
	return link.Close()
}

// Inherit takes over the mount of an earlier process, which must have ended or handed it over. Errors: ErrNotFound if there
// is none. After any error, Open replaces what is left of the mount.
func (k *Keeper) Inherit() (*Inheritance, error) {
	link, device, file, err := keeper.Collect(k.Name)
	if err != nil {
		if k.revived {
			k.withdraw()
		}
		return nil, err
	}
	conn, records, err := connection.Load(device, file)
	if err != nil {
		k.withdraw()
		device.Close()
		return nil, errors.Join(err, file.Close(), link.Close())
	}
	in := &Inheritance{keeper: k, conn: conn, link: link, records: records}
	if err := errors.Join(in.checkTree(), in.readFiles()); err != nil {
		in.Abort()
		return nil, err
	}
	return in, nil
}

// supervise makes sure that a connection has a keeper from now on. link leads to the present one, and may be nil.
func (k *Keeper) supervise(conn *connection.Connection, link *net.UnixConn, log *slog.Logger) *keeper.Supervisor {
	ledger := int(conn.LedgerFile.Fd())
	if k.Store != nil {
		k.withdraw()
		err := conn.Device.Lend(func(fd int) error { return k.Store.Deposit(StoredDevice, fd) })
		if err := errors.Join(err, k.Store.Deposit(StoredLedger, ledger)); err != nil {
			log.Warn("the mount would end if its keeper were killed together with the host", "err", err)
		}
	}
	return keeper.Supervise(link, func() (link *net.UnixConn, err error) {
		err = conn.Device.Lend(func(device int) (err error) {
			link, err = keeper.Start(k.Name, k.Command, device, ledger)
			return err
		})
		return link, err
	}, log)
}

// withdraw empties the Store. If that fails, the next process finds that the connection has ended.
func (k *Keeper) withdraw() {
	if k.Store != nil {
		_ = errors.Join(k.Store.Withdraw(StoredDevice), k.Store.Withdraw(StoredLedger))
	}
}
