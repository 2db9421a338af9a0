// Package scrub looks for damage before a reader finds it. It reads all that a host stores, repairs damaged blocks
// from other hosts, and compares the copies by digest: on request, and on a schedule.
//
// Concurrency: all methods are safe for concurrent use. One scrub runs at a time.
package scrub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/api"
	"scstore/internal/base/plural"
	"scstore/internal/base/wallclock"
	"scstore/internal/storage/replica"
	"scstore/propagate/quicnet"
)

// The defaults of the schedule.
const (
	DefaultEvery          = 30 * 24 * time.Hour
	DefaultBytesPerSecond = 50 << 20
)

const (
	// MaxFindings limits a report. Its counts are complete.
	MaxFindings = 1000
	// reportName is the file with the report of the last scrub of all volumes.
	reportName     = "scrub.json"
	maxReportBytes = 8 << 20
	burstBytes     = 4 << 20
	checkEvery     = time.Minute
)

// Replicas are this host's copies. *replica.Set says more.
type Replicas interface {
	Volumes() []scstore.VolumeID
	Repair(ctx context.Context, d block.Damage, read scstore.Position, class quicnet.Class) error
	Compare(ctx context.Context, id scstore.VolumeID, pace func(bytes int64) error) ([]replica.Comparison, error)
}

// Options are the options of New.
type Options struct {
	Dir      string // the store's folder
	Blocks   *block.Store
	Replicas Replicas
	Names    func() (map[scstore.VolumeID]string, error)
	HostName func(meta.DiskID) string
	Tell     func(context.Context, api.Event)
	Logger   *slog.Logger
}

// Scrubber scrubs one host.
type Scrubber struct {
	o       Options
	running sync.Mutex

	every, bytesPerSecond atomic.Int64 // of the schedule
}

// New returns a Scrubber, whose schedule begins with Serve.
func New(o Options) *Scrubber { return &Scrubber{o: o} }

// ScrubAt sets the time between two scrubs, negative for never, and their rate; 0 means the default. Serve
// follows within a minute.
func (s *Scrubber) ScrubAt(every time.Duration, bytesPerSecond int64) {
	s.every.Store(int64(every))
	s.bytesPerSecond.Store(bytesPerSecond)
}

// period returns the time between two scrubs.
func (s *Scrubber) period() time.Duration {
	if every := time.Duration(s.every.Load()); every >= 0 {
		return cmp.Or(every, DefaultEvery)
	}
	return math.MaxInt64
}

// Scrub is that of api.Health.
func (s *Scrubber) Scrub(ctx context.Context, req api.Scrub, progress func(done, total int64)) (api.Report, error) {
	if req.Last {
		return s.last()
	}
	if req.BytesPerSecond < 0 {
		return api.Report{}, fmt.Errorf("scrub at %d bytes a second: %w", req.BytesPerSecond, scstore.ErrInvalid)
	}
	if !s.running.TryLock() {
		return api.Report{}, scstore.Hint(fmt.Errorf("a scrub is running: %w", scstore.ErrBusy), "wait for its report: scstore scrub --last")
	}
	defer s.running.Unlock()
	r := run{Options: s.o, limit: rate.NewLimiter(rate.Inf, burstBytes), report: api.Report{Online: true, Findings: []api.Finding{}}}
	if req.BytesPerSecond > 0 {
		r.limit.SetLimit(rate.Limit(req.BytesPerSecond))
	}
	if err := r.all(ctx, req.Volume, progress); err != nil {
		return api.Report{}, fmt.Errorf("scrub: %w", err)
	}
	r.report.EndedAt = new(wallclock.Now().UTC())
	if r.report.RepairedBlocks > 0 || r.report.Worst() == api.SeverityError {
		text := fmt.Sprintf("a scrub has repaired %s, and has %s",
			plural.Count(r.report.RepairedBlocks, "block"), plural.Count(len(r.report.Findings), "finding"))
		s.o.Tell(ctx, api.Event{Kind: api.EventAlert, Subject: "scrub", Text: text})
	}
	if req.Volume != "" {
		return r.report, nil
	}
	text, err := json.Marshal(r.report)
	if err == nil {
		err = disk.ReplacePath(filepath.Join(s.o.Dir, reportName), text)
	}
	return r.report, err
}

// last returns the last report. Errors: ErrNotFound.
func (s *Scrubber) last() (r api.Report, err error) {
	text, err := disk.ReadPath(filepath.Join(s.o.Dir, reportName), maxReportBytes)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if json.Unmarshal(text, &r) != nil || r.EndedAt == nil {
		return r, scstore.Hint(fmt.Errorf("the report of a scrub: %w", scstore.ErrNotFound), "run a scrub first: scstore scrub")
	}
	return r, nil
}

// Serve scrubs on the schedule until ctx ends. Without a report, the time counts from the store's creation.
func (s *Scrubber) Serve(ctx context.Context, created time.Time) {
	for since := created; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(min(checkEvery, s.period())):
		}
		if last, err := s.last(); err == nil && last.EndedAt.After(since) {
			since = *last.EndedAt
		}
		if wallclock.Now().Sub(since).Abs() <= s.period() {
			continue
		}
		since = wallclock.Now()
		if _, err := s.Scrub(ctx, api.Scrub{BytesPerSecond: cmp.Or(s.bytesPerSecond.Load(), DefaultBytesPerSecond)}, func(int64, int64) {}); err != nil && ctx.Err() == nil {
			s.o.Logger.Warn("a scrub has not ended", "err", err)
		}
	}
}

// run is one scrub.
type run struct {
	Options
	limit  *rate.Limiter
	names  map[scstore.VolumeID]string
	report api.Report
}

// all scrubs the volume with a name or an id, or all. progress gets their sizes. Errors: ErrNotFound.
func (r *run) all(ctx context.Context, name string, progress func(done, total int64)) (err error) {
	if r.names, err = r.Names(); err != nil {
		return err
	}
	var tables []*block.Table
	var done, total int64
	for _, id := range r.Replicas.Volumes() {
		if t, err := r.Blocks.Table(id); err == nil && (name == "" || r.names[id] == name || id.String() == name) {
			tables, total = append(tables, t), total+t.SizeBytes()
		}
	}
	if name != "" && len(tables) == 0 {
		return scstore.Hint(fmt.Errorf("this host stores no data of %q: %w", name, scstore.ErrNotFound), "see scstore volume info for the hosts that have it")
	}
	for _, t := range tables {
		if err := r.volume(ctx, t, func(bytes int64) { done += bytes; progress(done, total) }); err != nil && !errors.Is(err, scstore.ErrNotFound) { // else it was removed
			return err
		}
	}
	return nil
}

// volume verifies a table, repairs it, and compares it with the other copies.
func (r *run) volume(ctx context.Context, t *block.Table, progress func(bytes int64)) error {
	pace := func(bytes int64) (err error) {
		for ; bytes > 0 && err == nil; bytes -= burstBytes {
			err = r.limit.WaitN(ctx, int(min(bytes, burstBytes)))
		}
		return err
	}
	read, err := t.Verify(ctx, block.Checking{Progress: progress, Pace: pace, Damaged: func(d block.Damage, at scstore.Tag) {
		if err := r.Replicas.Repair(ctx, d, at.Position(), quicnet.ClassRepair); err != nil {
			r.find(t.ID(), api.SeverityError, err.Error(), "restore it from a backup, or write it again", scstore.Extent{First: scstore.BlockIndex(d.Block), Count: 1})
		} else {
			r.report.RepairedBlocks++
		}
	}})
	if r.report.VerifiedBytes += int64(read.Blocks) * scstore.BlockSize; err != nil {
		return err
	}
	if read.Corrupt > 0 {
		text := plural.Count(read.Corrupt, "block") + " cannot be found in this host's block index or log"
		r.find(t.ID(), api.SeverityError, text, "see scstore doctor")
	}
	compared, err := r.Replicas.Compare(ctx, t.ID(), pace)
	for _, c := range compared {
		r.report.ComparedBytes += c.Bytes
		if len(c.Differs) > 0 {
			r.find(t.ID(), api.SeverityError, fmt.Sprintf("the copy at host %s differs from this one, and both match their checksums", r.HostName(c.Disk)),
				"export both, and find out which one is right", c.Differs[:min(len(c.Differs), api.MaxDamageListed)]...)
		}
		if c.Err != nil {
			r.find(t.ID(), api.SeverityWarning, fmt.Sprintf("not all of it was compared with host %s: %v", r.HostName(c.Disk), c.Err), "")
		}
	}
	return errors.Join(err, context.Cause(ctx))
}

func (r *run) find(id scstore.VolumeID, severity api.Severity, message, hint string, where ...scstore.Extent) {
	f := api.Finding{Severity: severity, Subject: id.String(), Volume: r.names[id], VolumeID: id.String(), Message: message, Hint: hint}
	if f.Volume != "" {
		f.Subject = f.Volume
	}
	for _, e := range where {
		f.Ranges = append(f.Ranges, api.Range{OffsetBytes: int64(e.First) * scstore.BlockSize, LengthBytes: int64(e.Count) * scstore.BlockSize})
	}
	if len(r.report.Findings) < MaxFindings {
		r.report.Findings = append(r.report.Findings, f)
	}
}
