package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/userinput"
)

// maxClockDifference is how far the clock of a target may be from a host's without a warning.
const maxClockDifference = 5 * time.Minute

// prepare changes a record, and checks it against its target. A new target that is empty gets an archive. One that has an
// archive may refuse writes, which is enough for a restore.
func (ts *Targets) prepare(ctx context.Context, t *targetRecord, req api.SetBackupTarget, isNew bool) (empty bool, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	if err := t.apply(req); err != nil {
		return false, err
	}
	if isNew && t.IsFolder() && !t.ReadOnly {
		if err := target.MakeFolder(ctx, t.URL, ts.Guard); errors.Is(err, archive.ErrNoAnswer) || errors.Is(err, scstore.ErrInvalid) {
			return false, err
		} else if err != nil {
			return false, scstore.Hint(fmt.Errorf("%w: %w", err, scstore.ErrInvalid),
				"choose a directory that the service can write to, such as one below /mnt or /srv")
		}
	}
	if err := ts.inspect(ctx, t); err != nil {
		return false, err
	}
	p, err := ts.openAt(*t, "", nil)
	if err != nil {
		return false, err
	}
	defer p.store.Close()
	err = p.Check(ctx)
	empty = isNew && errors.Is(err, target.ErrAway)
	if empty && t.ReadOnly {
		return false, scstore.Hint(fmt.Errorf("there are no backups at this location: %w", scstore.ErrInvalid), "check the location, and that it is mounted")
	} else if empty {
		_, err = p.Probe(ctx)
	}
	if err == nil && req.LockMs != nil && t.LockMs > 0 {
		err = p.ProbeLock(ctx, ts.wallClock())
	}
	if err == nil && empty {
		err = p.Create(ctx)
	}
	if err == nil && isNew && !empty {
		err = ts.recognize(ctx, t)
	}
	if err == nil && t.Identity == "" && p.Identify(ctx, t.ID) == nil { // the test at each host tells why it cannot be written
		t.Identity = t.ID
	}
	return empty, err
}

// inspect records the traits of a target. Errors: ErrInvalid if it should have Object Lock, and has not.
func (ts *Targets) inspect(ctx context.Context, t *targetRecord) error {
	p, err := ts.openAt(*t, "", nil)
	if err != nil {
		return err
	}
	defer p.store.Close()
	traits, err := p.store.Inspect(ctx)
	if err != nil {
		return err
	} else if t.LockMs > 0 && !traits.CanLock {
		return scstore.Hint(fmt.Errorf("the target has no Object Lock, or these credentials may not read its lock configuration: %w", scstore.ErrInvalid),
			"check the keys and their rights; else use a bucket that was created with Object Lock, "+
				"or run scstore backup target add (or set) without --lock")
	}
	t.Versions = t.Versions || traits.Versions
	t.DefaultRetentionMs = traits.DefaultRetention.Milliseconds()
	return nil
}

// TestBackupTarget is that of api.Backups.
func (ts *Targets) TestBackupTarget(ctx context.Context, name string) (api.BackupTarget, error) {
	ts.look(ctx)
	p, err := ts.targets.named(name)
	if err != nil {
		return api.BackupTarget{}, err
	}
	out := ts.describeTarget(&p.targetRecord)
	ctx, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	if err := p.Check(ctx); err != nil || p.ReadOnly {
		return out, err
	}
	storedAt, err := p.Probe(ctx)
	if err != nil {
		return out, err
	}
	if difference := ts.wallClock().Sub(storedAt).Abs(); difference > maxClockDifference {
		out.Warnings = append(out.Warnings, fmt.Sprintf("its clock differs from that of host %s by %s; backups get their times from the hosts, so check that one first",
			ts.Log.HostName(ts.Here), userinput.ShowDuration(difference.Round(time.Minute))))
	}
	return out, nil
}

// testEverywhere returns a warning for each host that could not back up to a target, and for what its users should know.
func (ts *Targets) testEverywhere(ctx context.Context, p *place) (warnings []string) {
	var mu sync.Mutex
	var tests sync.WaitGroup
	for _, h := range ts.storingHosts() {
		tests.Go(func() {
			var tested api.BackupTarget
			var err error
			if h.Disk == ts.Here {
				tested, err = ts.TestBackupTarget(ctx, p.Name)
			} else if there, unreachable := ts.client(ctx, h.Disk); unreachable != nil {
				err = unreachable
			} else {
				tested, err = there.TestBackupTarget(ctx, p.Name)
			}
			mu.Lock()
			defer mu.Unlock()
			warnings = append(warnings, tested.Warnings...)
			if err != nil && p.ReadOnly {
				warnings = append(warnings, fmt.Sprintf("host %s cannot restore from it: %v", h.Name, err))
			} else if err != nil {
				warnings = append(warnings, fmt.Sprintf("host %s cannot back up to it: %v", h.Name, err))
			}
		})
	}
	tests.Wait()
	slices.Sort(warnings)
	if p.DefaultRetentionMs > 0 {
		warnings = append(warnings, fmt.Sprintf("the bucket has a default retention of %s, so backups cannot be thinned out or deleted for that long", userinput.ShowDuration(milliseconds(p.DefaultRetentionMs))))
	}
	if p.IsFolder() && ts.sharesFileSystem(ctx, p) {
		warnings = append(warnings, "it is on the same file system as this host's store, so it shares that one's space and its fate")
	}
	return warnings
}

func (ts *Targets) sharesFileSystem(ctx context.Context, p *place) bool {
	ctx, cancel := context.WithTimeout(ctx, currentTimeout)
	defer cancel()
	traits, err := p.store.Inspect(ctx)
	if err != nil {
		return false
	}
	store, err := os.Stat(ts.Dir)
	return err == nil && target.DeviceOf(store) == traits.Device
}
