package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/base/retry"
	"scstore/internal/base/shell"
	"scstore/internal/base/userinput"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/storage/history/rules"
)

// MinBytesPerSecond is the lowest bandwidth cap. Below it, parallel connections would seem dead.
const MinBytesPerSecond = 100_000

var targetName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// Targets adds, changes and removes targets.
type Targets struct{ *state }

func aboutTarget(name string, err *error) {
	if *err != nil {
		*err = fmt.Errorf("backup target %.64q: %w", name, *err)
	}
}

// AddBackupTarget is that of api.Backups.
func (ts *Targets) AddBackupTarget(ctx context.Context, req api.AddBackupTarget) (out api.BackupTarget, err error) {
	defer aboutTarget(req.Name, &err)
	record := targetRecord{Name: req.Name, ID: rand.Text(), URL: req.URL, Endpoint: req.Endpoint, Region: req.Region}
	key, err := hex.DecodeString(req.Key)
	switch {
	case !targetName.MatchString(req.Name):
		return out, fmt.Errorf("its name must have up to 63 letters, digits, dots, dashes and underscores: %w", scstore.ErrInvalid)
	case err != nil || len(key) != len(record.Key):
		return out, fmt.Errorf("its key must have 64 hexadecimal digits: %w", scstore.ErrInvalid)
	}
	record.Key, record.AddedAtMs = archive.Key(key), ts.wallClock().UnixMilli()
	created := false
	out, err = ts.change(ctx, req.Name, func(list []targetRecord, i int) ([]targetRecord, error) {
		if i >= 0 {
			return nil, scstore.Hint(scstore.ErrExists, "change the existing target with scstore backup target set, or choose another name")
		} else if len(list) == MaxTargets {
			return nil, fmt.Errorf("a cluster has at most %d targets: %w", MaxTargets, scstore.ErrNoSpace)
		} else if err := ts.checkLocation(&record, list); err != nil {
			return nil, err
		}
		created, err = ts.prepare(ctx, &record, req.SetBackupTarget, true)
		return append(list, record), err
	})
	out.Created = created
	return out, err
}

func (t *targetRecord) sameLocation(other targetRecord) bool {
	return path.Clean(t.URL) == path.Clean(other.URL) && path.Clean(t.Endpoint) == path.Clean(other.Endpoint)
}

// checkLocation returns why a target cannot be where its record says. Errors: ErrInvalid, ErrExists.
func (ts *Targets) checkLocation(t *targetRecord, all []targetRecord) error {
	if t.IsFolder() && strings.HasPrefix(filepath.Clean(t.URL)+"/", ts.Dir+"/") {
		return fmt.Errorf("it lies in this host's data directory: %w", scstore.ErrInvalid)
	}
	for _, other := range all {
		if other.ID != t.ID && t.sameLocation(other) {
			return fmt.Errorf("target %s has the same location: %w", other.Name, scstore.ErrExists)
		}
	}
	return nil
}

// SetBackupTarget is that of api.Backups.
func (ts *Targets) SetBackupTarget(ctx context.Context, name string, req api.SetBackupTarget) (out api.BackupTarget, err error) {
	defer aboutTarget(name, &err)
	var move *relocation
	wasReadOnly := false
	out, err = ts.change(ctx, name, func(list []targetRecord, i int) ([]targetRecord, error) {
		if i < 0 {
			return nil, errNoTarget
		}
		t := &list[i]
		former := *t
		wasReadOnly = t.ReadOnly
		if !t.relocate(req) {
			return list, ts.adjust(ctx, t, req)
		}
		from, err := ts.openPlace(former, nil)
		if err != nil {
			return nil, err
		}
		move = &relocation{state: ts.state, from: from, names: map[archive.Backup]string{}}
		return list, ts.move(ctx, t, list, req, move)
	})
	if move != nil {
		defer move.from.store.Close()
	}
	if p := ts.targets.all()[name]; err == nil && move != nil && p != nil {
		out.Warnings = append(out.Warnings, move.conclude(retry.Anew(ctx), p)...)
	}
	if err == nil && wasReadOnly && !out.ReadOnly {
		if names := ts.restoredFromOthers(); len(names) > 0 {
			out.Warnings = append(out.Warnings, "policies can now back up what was restored from other clusters, so first remove any test copies among "+shell.Some(names))
		}
	}
	return out, err
}

// adjust changes the settings of a record, and checks them against its target.
func (ts *Targets) adjust(ctx context.Context, t *targetRecord, req api.SetBackupTarget) error {
	if _, err := ts.prepare(ctx, t, req, false); err != nil || !t.ReadOnly {
		return err
	}
	return ts.checkNoPolicy(t.Name)
}

// move is adjust for a record that has got another location.
func (ts *Targets) move(ctx context.Context, t *targetRecord, all []targetRecord, req api.SetBackupTarget, move *relocation) error {
	if err := ts.checkLocation(t, all); err != nil {
		return err
	}
	if !*cmp.Or(req.ReadOnly, &t.ReadOnly) { // so that the lock is tried there
		req.LockMs = cmp.Or(req.LockMs, new(t.LockMs))
	}
	err := ts.adjust(ctx, t, req)
	if errors.Is(err, target.ErrAway) {
		return scstore.Hint(fmt.Errorf("the new location does not have this target: %w", scstore.ErrInvalid),
			"mount it there, or copy all its objects there first; add any other location as a new target")
	} else if err != nil || t.ReadOnly {
		return err
	}
	to, err := ts.openPlace(*t, nil)
	if err != nil {
		return err
	}
	defer to.store.Close()
	return move.compare(ctx, to)
}

// relocate gives a record the location of a request, and reports whether that is another one.
func (t *targetRecord) relocate(req api.SetBackupTarget) (moved bool) {
	before := *t
	if t.URL = cmp.Or(req.URL, t.URL); t.IsFolder() {
		t.Config = target.Config{URL: t.URL}
	}
	t.Endpoint, t.Region = cmp.Or(req.Endpoint, t.Endpoint), cmp.Or(req.Region, t.Region)
	if t.sameLocation(before) {
		return false
	}
	t.Versions = false // the new server is asked
	t.Moves++
	return true
}

var errNoTarget = scstore.Hint(scstore.ErrNotFound, "list the targets with scstore backup target ls")

// RemoveBackupTarget is that of api.Backups.
func (ts *Targets) RemoveBackupTarget(ctx context.Context, name string) (out api.BackupTarget, err error) {
	defer aboutTarget(name, &err)
	var key string
	_, err = ts.change(ctx, name, func(list []targetRecord, i int) ([]targetRecord, error) {
		if i < 0 {
			return nil, errNoTarget
		}
		out = ts.describeTarget(&list[i])
		key = verdictKey + list[i].ID
		if err := ts.checkUnused(name); err != nil {
			return nil, err
		} else if err := ts.rememberRemoved(retry.Ensure(ctx), &list[i]); err != nil {
			return nil, err
		}
		return slices.Delete(list, i, i+1), nil
	})
	if _, version := entry[verdict](ts.state, key); err == nil {
		_ = putEntry[verdict](ctx, ts.state, key, version, nil) // nothing reads one that stays
	}
	return out, err
}

func (ts *Targets) checkNoPolicy(name string) error {
	for _, p := range ts.listPolicies() {
		if p.Target == name {
			return scstore.Hint(fmt.Errorf("the policy of %s uses it: %w", p.Name, scstore.ErrBusy), "remove the policy with scstore backup unset --to %s %s", shell.Quote(name), shell.Operand(p.Name))
		}
	}
	return nil
}

func (ts *Targets) checkUnused(name string) error {
	if err := ts.checkNoPolicy(name); err != nil {
		return err
	}
	for _, r := range ts.restores() {
		if r.Target == name && r.name == "" {
			return scstore.Hint(fmt.Errorf("removed volume %s still needs it for its restore: %w", r.id, scstore.ErrBusy), "purge that volume from the trash, or undelete it and wait for the restore")
		} else if r.Target == name {
			return scstore.Hint(fmt.Errorf("%s is still being restored from it: %w", r.name, scstore.ErrBusy), "wait for the restore to finish (scstore backup ls), or purge the volume")
		}
	}
	return nil
}

// change replaces the list of targets, and tests the named one at all hosts. edit gets its index, or -1.
func (ts *Targets) change(ctx context.Context, name string, edit func([]targetRecord, int) ([]targetRecord, error)) (out api.BackupTarget, err error) {
	ctx = retry.Ensure(ctx)
	if err := control.CatchUp(ctx, ts.Log); err != nil {
		return out, err
	}
	list, version, err := readEntry[[]targetRecord](ts.state, targetsKey)
	if err != nil {
		return out, err
	}
	if list, err = edit(list, slices.IndexFunc(list, func(t targetRecord) bool { return t.Name == name })); err != nil {
		return out, err
	}
	ctx = retry.Anew(ctx) // the edit may have taken long
	if err := control.RaiseAll(ctx, ts.Log, meta.LevelHistory); err != nil {
		return out, err
	}
	if err := putEntry(ctx, ts.state, targetsKey, version, &list); err != nil {
		return out, err
	}
	if p := ts.targets.all()[name]; p != nil {
		out = ts.describeTarget(&p.targetRecord)
		out.Warnings = ts.testEverywhere(ctx, p)
	}
	return out, nil
}

// apply changes the settings of a record. Errors: ErrInvalid.
func (t *targetRecord) apply(req api.SetBackupTarget) error {
	t.AccessKey, t.SecretKey, t.Authority = cmp.Or(req.AccessKey, t.AccessKey), cmp.Or(req.SecretKey, t.SecretKey), cmp.Or(req.Authority, t.Authority)
	t.LockMs, t.BytesPerSecond = *cmp.Or(req.LockMs, &t.LockMs), *cmp.Or(req.BytesPerSecond, &t.BytesPerSecond)
	t.ReadOnly = *cmp.Or(req.ReadOnly, &t.ReadOnly)
	verifyEveryMs := *cmp.Or(req.VerifyEveryMs, new(int64))
	if req.VerifyEveryMs != nil {
		t.VerifyEveryMs = cmp.Or(verifyEveryMs, -1)
	}
	switch {
	case verifyEveryMs != 0 && !validPeriod(verifyEveryMs):
		return fmt.Errorf("the time between verifications is from a second to %s: %w", userinput.ShowDuration(rules.MaxKeep), scstore.ErrInvalid)
	case t.ReadOnly && (verifyEveryMs != 0 || req.LockMs != nil && t.LockMs != 0):
		return fmt.Errorf("a read-only target gets no backups that this cluster could lock, or verify on a schedule: %w", scstore.ErrInvalid)
	case t.LockMs != 0 && !validPeriod(t.LockMs):
		return fmt.Errorf("a lock lasts from a second to %s: %w", userinput.ShowDuration(rules.MaxKeep), scstore.ErrInvalid)
	case t.BytesPerSecond != 0 && t.BytesPerSecond < MinBytesPerSecond:
		return fmt.Errorf("a bandwidth cap is at least %d bytes a second: %w", MinBytesPerSecond, scstore.ErrInvalid)
	}
	return nil
}

// storingHosts returns the hosts that may own volumes.
func (st *state) storingHosts() []cluster.HostStatus {
	return slices.DeleteFunc(st.Log.Status().Hosts, func(h cluster.HostStatus) bool { return h.State == meta.HostRemoved || h.Witness })
}

// client returns the API of another host. Errors: ErrUnreachable at once if it does not answer.
func (st *state) client(ctx context.Context, host meta.HostID) (*api.Client, error) {
	if host == "" {
		return nil, fmt.Errorf("it has no owner now: %w", scstore.ErrBusy)
	} else if st.Hosts.Silent()[host] {
		return nil, fmt.Errorf("host %s does not answer: %w", st.Log.HostName(host), scstore.ErrUnreachable)
	}
	return st.Hosts.Client(ctx, host)
}
