package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"scstore"
	"scstore/fs/fusefs"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/base/systemd"
)

// MaxAbsence is how long programs wait for a host that restarts or has crashed. Then the mount fails.
const MaxAbsence = 60 * time.Second

// Keep is the process that keeps a mount for the next host. See fusefs.Keep.
func Keep(ctx context.Context) error { return fusefs.Keep(ctx, MaxAbsence, systemd.Own().Stopped) }

// KeeperControl finds and starts the keeper of one store's mount. With the zero value, a mount ends with its process.
type KeeperControl struct{ *fusefs.Keeper }

// NewKeeperControl returns the KeeperControl of a store. command has the arguments with which this program calls Keep, and may be empty.
// A copy of the folder gets another keeper, because it may lack what programs have written.
func NewKeeperControl(store string, id scstore.DiskID, command []string) KeeperControl {
	var folder syscall.Stat_t
	if len(command) == 0 || syscall.Stat(store, &folder) != nil {
		return KeeperControl{}
	}
	name := fmt.Sprintf("%s %d %d", id, folder.Dev, folder.Ino)
	return KeeperControl{&fusefs.Keeper{Name: name, Command: command, Store: systemd.Store{}}}
}

// CountStarts tells how often the store has been opened, by which a restored folder is recognized. It must come before New.
func (k KeeperControl) CountStarts(starts uint64) {
	if k.Keeper != nil {
		k.Generation = starts
	}
}

// TakeStored takes the descriptors of a mount out of those that systemd has passed, and makes sure that a keeper has them.
// So programs wait for no longer than MaxAbsence, however long this start takes.
func (k KeeperControl) TakeStored(passed []*os.File) (others []*os.File, err error) {
	stored := map[string]*os.File{}
	for _, f := range passed {
		if f.Name() == fusefs.StoredDevice || f.Name() == fusefs.StoredLedger {
			stored[f.Name()] = f
			defer f.Close()
		} else {
			others = append(others, f)
		}
	}
	if k.Keeper != nil && len(stored) == 2 {
		err = k.Revive(stored[fusefs.StoredDevice], stored[fusefs.StoredLedger])
	}
	return others, err
}

// inherit returns the mount of the last process. Errors: ErrNotFound.
func (k KeeperControl) inherit() (*fusefs.Inheritance, error) {
	if k.Keeper == nil {
		return nil, scstore.ErrNotFound
	}
	return k.Inherit()
}

// Abort makes the mount of the last process fail, if there is one.
func (k KeeperControl) Abort() {
	if inherited, err := k.inherit(); err == nil { // else there is none, or inherit has ended it
		inherited.Abort()
	}
}

// errOtherFolder ends a start that is asked for another folder than that of the mount which waits for it.
var errOtherFolder = fmt.Errorf("a mount waits for this host on another directory: %w", scstore.ErrBusy)

// resume goes on with the mount of the last process, if there is one, and returns the place at which the tree is to be mounted.
// Errors: errOtherFolder, and then the mount goes on waiting.
func (m *Point) resume(ctx context.Context, wanted api.Mount, asked bool) (api.Mount, error) {
	inherited, err := m.o.Keeper.inherit()
	if errors.Is(err, scstore.ErrNotFound) {
		return wanted, nil
	} else if err != nil {
		return wanted, err
	}
	var was api.Mount
	was.Dir, was.Options = inherited.Place()
	if asked && !inherited.IsAt(wanted.Dir) { // it may be mistyped, and the programs that wait would pay for that
		err := scstore.Hint(fmt.Errorf("--mount %s: %w", wanted.Dir, errOtherFolder),
			"start with --mount %s; to move the mount, run umount %[1]s first", shell.Quote(was.Dir))
		return wanted, errors.Join(err, inherited.Decline())
	}
	return was, m.takeOver(ctx, inherited, was)
}

// takeOver serves the mount of the last process. After an error that mount has failed, and the next one replaces it.
func (m *Point) takeOver(ctx context.Context, inherited *fusefs.Inheritance, at api.Mount) error {
	if m.writesLost.Load() {
		inherited.Abort()
		return scstore.ErrPoisoned
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	open := inherited.Files()
	if err := m.openFiles(ctx, at.Dir, open); err != nil {
		inherited.Abort()
		return err
	}
	if err := m.serve(at, inherited.Resume); err != nil {
		return err
	}
	m.o.Logger.Info("the mount goes on", "dir", at.Dir, "open_files", len(open))
	return nil
}

// HandOverMount leaves the mount to the next process if restarts reports that there will be one. Close ends any other mount.
func (m *Point) HandOverMount(restarts func() bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.fuse == nil || m.o.Keeper.Keeper == nil || !restarts() {
		return
	}
	ended := m.fuse.Ended()
	if err := m.fuse.HandOver(); err != nil {
		m.fuse.Abort() // the folder takes no writes until the next start
		m.fuse = nil
		if err = errors.Join(err, m.files.Close()); !ended {
			m.o.Logger.Warn("the mount ends with this process", "dir", m.at.Dir, "err", err)
		}
		return
	}
	m.fuse = nil
	m.files.Abandon()
	m.o.Logger.Info("the mount waits for the next start", "dir", m.at.Dir, "at_most", MaxAbsence)
}

// WritesLost makes all files fail after the next start that programs have open then. It does not block.
func (m *Point) WritesLost() {
	m.writesLost.Store(true)
	if latest := m.latest.Load(); latest != nil {
		latest.WritesLost()
	}
}

// MountFindings says what a restart and a crash would mean for the programs that use the mount.
func (m *Point) MountFindings() []api.Finding {
	latest := m.latest.Load()
	if missing := m.missing.Load(); latest == nil && missing != nil {
		return []api.Finding{*missing}
	}
	if latest == nil || m.o.Keeper.Keeper == nil || latest.Ended() && !latest.Aborted() {
		return nil
	}
	found := api.Finding{Severity: api.SeverityInfo, Subject: *m.cachedDir.Load()}
	within := fmt.Sprintf("if the host is back within %.0f s", MaxAbsence.Seconds())
	switch err := latest.Kept(); {
	case latest.Aborted():
		found.Severity = api.SeverityWarning
		found.Message = "each use of the mount fails, because its connection was aborted, for example by umount -f"
		found.Hint = "mount it again: scstore mount " + shell.Operand(found.Subject)
	case err != nil:
		found.Severity = api.SeverityWarning
		found.Message = fmt.Sprintf("a restart would end the mount, because its keeper does not run: %v", err)
		found.Hint = "the host keeps trying to start it; its log has each attempt"
	case latest.SurvivesCrash():
		found.Message = "with this kernel, open files survive a restart and a crash, " + within
	default:
		found.Message = "with this kernel, open files survive a planned restart, " + within + "; after a crash programs get errors"
		found.Hint = "to survive a crash too, use Linux 6.9 or later, which can resend FUSE requests"
	}
	return []api.Finding{found}
}

// HiddenFiles returns the mount point and some of the names that the mount hides there. It looks again only while there are any.
func (m *Point) HiddenFiles() (dir string, names []string) {
	latest := m.latest.Load()
	if latest == nil || !m.hides.Load() || latest.Ended() {
		return "", nil
	}
	names = latest.Hidden()
	m.hides.Store(len(names) > 0)
	return *m.cachedDir.Load(), names
}

// UnmountOffline is Point.Unmount for a store whose host does not run. Errors: ErrNotFound unless dir is its saved mount
// point; ErrBusy.
func UnmountOffline(store, dir string) error {
	if saved, err := loadPlace(store); err != nil || saved.Dir != dir {
		return fmt.Errorf("unmount %s: %w", dir, scstore.ErrNotFound)
	}
	if err := fusefs.UnmountUnserved(dir); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return explainBusy(err, dir)
	}
	return forgetPlace(store)
}
