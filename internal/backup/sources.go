package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/backup/archive"
	"scstore/internal/backup/target"
	"scstore/internal/cluster"
	"scstore/internal/control"
	"scstore/internal/control/problem"
	"scstore/internal/storage/replica"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
)

// holdEvery is how often a running restore tells pruners that it still needs its backup.
const holdEvery = archive.Grace / 4

// origin is meta.MemoRestore. It is stored as JSON, so the names of its fields there must not change.
type origin struct {
	api.LastBackup                  // package protection reads this part
	Backup         archive.Backup   `json:"backup"`
	Disk           scstore.VolumeID `json:"disk"`
}

func decodeOrigin(memo string) (o origin) {
	_ = json.Unmarshal([]byte(memo), &o) // without a target, each read is an error
	return o
}

// liveRestore is a volume that is being restored.
type liveRestore struct {
	origin
	id    scstore.VolumeID
	name  string // empty in the trash
	owner meta.HostID
}

// restores returns those of the whole cluster.
func (st *state) restores() (list []liveRestore) {
	for _, g := range cluster.VolumeGroupIDs() {
		st.view(g, func(s *meta.State) {
			for _, id := range s.Past().Volumes() {
				if memo := s.Past().Memo(id, meta.MemoRestore); memo != "" {
					r, _ := s.Get(id)
					list = append(list, liveRestore{origin: decodeOrigin(memo), id: id, owner: r.Holder})
				}
			}
		})
	}
	st.view(meta.GroupNamespace, func(s *meta.State) {
		for i := range list {
			list[i].name, _ = s.Path(list[i].id)
		}
	})
	return list
}

func (st *state) restoringFrom() map[archive.Backup]bool {
	backups := map[archive.Backup]bool{}
	for _, r := range st.restores() {
		backups[r.Backup] = true
	}
	return backups
}

// Sources supplies the missing blocks of the volumes that this host is restoring.
type Sources struct {
	*state
	probe *problem.Probe

	mu   sync.Mutex // is a leaf
	open map[scstore.VolumeID]*source
}

func newSources(st *state) *Sources {
	ss := &Sources{state: st, open: map[scstore.VolumeID]*source{}}
	ss.probe = st.Problems.AddProbe(ss.problems)
	return ss
}

var _ replica.Backups = (*Sources)(nil)

// Source is that of replica.Backups.
func (ss *Sources) Source(id scstore.VolumeID, memo string) transfer.Backup {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if ss.open[id] == nil {
		ss.open[id] = &source{state: ss.state, origin: decodeOrigin(memo), id: id, opening: make(turn, 1)}
	}
	return ss.open[id]
}

func (ss *Sources) all() map[scstore.VolumeID]*source {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return maps.Clone(ss.open)
}

func (ss *Sources) task() control.Runnable {
	return control.NewQueue(control.Every("restores", time.Second, ss.renewHolds))
}

// renewHolds renews the holds of running restores, and ends those of finished ones.
func (ss *Sources) renewHolds(ctx context.Context) (err error) {
	open := ss.all()
	if len(open) == 0 {
		return nil
	}
	ss.probe.Refresh()
	for _, r := range ss.restores() {
		if s := open[r.id]; s != nil {
			delete(open, r.id)
			err = errors.Join(err, s.renewHold(ctx))
		} else if r.owner == ss.Here { // it waits for other volumes
			ss.Source(r.id, encode(r.origin))
		}
	}
	for id, s := range open {
		s.end(ctx)
		ss.mu.Lock()
		delete(ss.open, id)
		ss.mu.Unlock()
		ss.probe.Refresh()
	}
	return err
}

func (ss *Sources) describe(r liveRestore) api.LiveRestore {
	out := api.LiveRestore{Volume: r.name, Target: r.Target}
	ss.mu.Lock()
	s := ss.open[r.id]
	ss.mu.Unlock()
	if s != nil {
		s.measure()
		out.Progress = s.gauge.read()
		if err := s.presentFailure(); err != nil {
			out.Problem, out.Damaged = err.Error(), errors.Is(err, transfer.ErrDamagedBackup)
			if left, is := errors.AsType[*unreadableError](err); is {
				out.Unreadable = &left.Unreadable
			}
		}
	} else if r.owner != ss.Here && ss.Hosts.Silent()[r.owner] {
		out.Problem = "its host does not answer"
	}
	return out
}

// problems returns the restores that do not go on. Their owners announce them.
func (ss *Sources) problems() (list []problem.Problem) {
	if len(ss.targets.all()) == 0 {
		return nil
	}
	for _, r := range ss.restores() {
		now, kind := ss.describe(r), problem.RestoreStalled
		if now.Damaged {
			kind = problem.RestoreDamaged
		}
		if r.isShown() && now.Problem != "" {
			list = append(list, problem.AnnouncedIf(r.owner == ss.Here, kind.Of(r.name, problem.Values{"error": now.Problem}))...)
		} else if r.isShown() {
			list = append(list, problem.AnnouncedIf(false, problem.RestoreRunning.Of(r.name, problem.Values{"target": r.Target}))...)
		}
	}
	return list
}

func (r liveRestore) isShown() bool { return r.name != "" && !api.InDrill(r.name) }

// source is one disk of a backup, from which a volume is being restored.
type source struct {
	*state
	origin
	id      scstore.VolumeID
	count   atomic.Pointer[count]
	ended   atomic.Bool
	gauge   gauge
	failure atomic.Pointer[failedRead] // of the last attempt to read all of it

	manifest atomic.Pointer[archive.Manifest] // nil until the disk is open, and after reportDamage

	opening turn // guards the next two
	place   *place
	reader  *archive.Reader

	heldAt time.Time // only Sources.renewHolds uses it
}

// failedRead is an error of a target as it was configured then.
type failedRead struct {
	err   error
	place *place
}

// presentFailure returns why the restore does not go on. An error from before a correction of the target says nothing about that.
func (s *source) presentFailure() error {
	if f := s.failure.Load(); f != nil && f.place == s.targets.all()[s.Target] {
		return f.err
	}
	return nil
}

// open returns the reader, anew after a change of the target's credentials or location.
func (s *source) open(ctx context.Context) (*archive.Reader, error) {
	if err := s.opening.take(ctx); err != nil {
		return nil, err
	}
	defer s.opening.end()
	p, err := s.targets.named(s.Target)
	if err != nil || p == s.place {
		return s.reader, err
	}
	ctx, cancel := context.WithTimeoutCause(target.Urgent(ctx), archive.ReachTimeout, archive.ErrNoAnswer)
	defer cancel()
	m, err := p.Manifest(ctx, s.Backup)
	if err != nil {
		return nil, err
	}
	reader, err := p.OpenDisk(ctx, m, m.Disk(s.Disk))
	if err == nil {
		s.place, s.reader = p, reader
		s.manifest.Store(m)
	}
	return reader, err
}

// explain names the target.
func (s *source) explain(err error) error {
	if damage, is := errors.AsType[*archive.DamageError](err); is {
		return fmt.Errorf("%w: target %s: %w", transfer.ErrDamagedBackup, s.Target, damage)
	} else if errors.Is(err, scstore.ErrUnreachable) || errors.Is(err, scstore.ErrDenied) {
		return fmt.Errorf("target %s: %w", s.Target, err)
	}
	return err
}

// Read is that of transfer.Backup.
func (s *source) Read(ctx context.Context, extents []scstore.Extent, to propagate.Stage) error {
	reader, err := s.open(ctx)
	if err == nil {
		err = reader.Read(target.Urgent(ctx), extents, to)
	}
	return s.explain(err)
}

// ReadAll is that of transfer.Backup.
func (s *source) ReadAll(ctx context.Context, to transfer.Restoring) error { return s.readAll(ctx, to) }

func (s *source) readAll(ctx context.Context, to restoring) error {
	tried := s.targets.all()[s.Target]
	reader, err := s.open(ctx)
	if err == nil {
		err = reader.ReadAll(ctx, arriving{to, s}, func(blocks, needed uint64) {
			s.count.Store(&count{int64(blocks), int64(needed), s.Disks.RemoteBlocks(s.id)})
			s.measure()
		})
	}
	if err = s.explain(err); errors.Is(err, transfer.ErrDamagedBackup) {
		s.reportDamage(ctx, reader, err)
		err = settleDamage(ctx, to, err)
	}
	if err != nil {
		s.failure.Store(&failedRead{err, tried})
	} else {
		s.end(ctx) // before anybody learns that the restore is complete
	}
	return err
}

// reportDamage tells the cluster, once, of the damage that a download has met.
func (s *source) reportDamage(ctx context.Context, reader *archive.Reader, err error) {
	if p, m := s.targets.all()[s.Target], s.manifest.Swap(nil); p != nil && m != nil && reader != nil {
		s.noteRestoreDamage(ctx, p, m, err, reader.Damage()...)
	}
}

// arriving ends the failure of a source when blocks arrive again.
type arriving struct {
	archive.Destination
	source *source
}

func (a arriving) WriteBlocks(first scstore.BlockIndex, p []byte) error {
	a.source.failure.Store(nil)
	return a.Destination.WriteBlocks(first, p)
}

// count is a count of a restore's blocks, with the store's own count at that time. That one is too high after a
// restart, but falls with each block that arrives.
type count struct{ blocks, needed, remote int64 }

func (s *source) measure() {
	if c := s.count.Load(); c != nil {
		needed := min(max(c.needed-(c.remote-s.Disks.RemoteBlocks(s.id)), 0), c.needed)
		s.gauge.set((c.blocks-needed)*scstore.BlockSize, c.blocks*scstore.BlockSize)
	}
}

// renewHold tells pruners that the restore still needs its backup, if that is due. After a failure there are three more
// attempts before the last hold ends.
func (s *source) renewHold(ctx context.Context) error {
	s.measure()
	p := s.targets.all()[s.Target]
	if p == nil || s.ended.Load() || time.Since(s.heldAt) <= holdEvery {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, archive.ReachTimeout)
	defer cancel()
	s.heldAt = time.Now()
	return p.failed(p.Hold(ctx, s.Backup, s.id))
}

// end follows the end of the restore, or the purge of its volume.
func (s *source) end(ctx context.Context) {
	s.ended.Store(true)
	if p := s.targets.all()[s.Target]; p != nil {
		soon, cancel := context.WithTimeout(ctx, archive.ReachTimeout)
		defer cancel()
		_ = p.Release(soon, s.Backup, s.id) // otherwise the hold ends after archive.Grace
		p.DropCaches()
	}
}
