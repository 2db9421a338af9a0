package device

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/fs/block"
	"scstore/fs/block/disk/crashdisk"
	"scstore/fs/volume"
	"scstore/internal/storage/replica/table"
	"scstore/internal/storage/replica/transfer"
)

// surroundings stand for the host, the copy and the owner's machine. They record what a device asks of them.
type surroundings struct {
	Space
	Blocks
	Tenure
	calls []string

	waits      bool
	leaseFrom  time.Time
	fetchError error
}

func (s *surroundings) Gains() uint64 { return 0 }
func (s *surroundings) Written(int64) {}
func (s *surroundings) EpochBegan()   { s.calls = append(s.calls, "epoch") }
func (s *surroundings) Waits() bool   { return s.waits }

func (s *surroundings) LeaseHolds() bool { return !time.Now().Before(s.leaseFrom) }

func (s *surroundings) CommitsEachFlush() bool { return false }

func (s *surroundings) Commit(context.Context) error { return errors.ErrUnsupported }

func (s *surroundings) AwaitPace(context.Context) {}

func (s *surroundings) Flush(_ context.Context, syncHere func() error) error {
	s.calls = append(s.calls, "copies")
	return syncHere()
}

func (s *surroundings) Await(_ context.Context, condition func() (bool, error)) error {
	for {
		if ok, err := condition(); ok || err != nil {
			return err
		}
		time.Sleep(time.Second)
	}
}

func (s *surroundings) Repair(_ context.Context, _ scstore.Position, failure error) error {
	return failure
}

func (s *surroundings) FetchMissing(*volume.MissingError, scstore.Position, func(transfer.Target) error) error {
	return s.fetchError
}

func (s *surroundings) volume(stopping context.Context) *Volume {
	began := time.Now()
	now := func() time.Duration { return time.Since(began) + 1 }
	host := &Host{Space: s, Logger: slog.New(slog.DiscardHandler), Now: now, Stopping: stopping, FlushLines: NewFlushLines()}
	return NewVolume(host, scstore.VolumeID{1}, s)
}

// newTable returns an empty table of 1 MiB in a store of its own.
func newTable(t *testing.T) *table.Table {
	t.Helper()
	store, err := block.Open(t.Context(), block.Options{FS: crashdisk.New(crashdisk.Options{Seed: 1}), IndexDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	tab, err := table.Create(store, scstore.VolumeID{1}, 1<<20, scstore.VolumeID{}, scstore.Position{})
	if err != nil {
		t.Fatal(err)
	}
	return tab
}

func (s *surroundings) owned(t *testing.T) *Handle {
	t.Helper()
	v, err := newTable(t).OpenToWrite(1, scstore.Position{})
	if err != nil {
		t.Fatal(err)
	}
	h := s.volume(t.Context()).OpenOwned(v.Size(), s, s)
	h.Bind(v)
	return h
}

func TestWrite_BeginsAnEpochOnlyIfItChangesABlock(t *testing.T) {
	s := &surroundings{}
	h, data := s.owned(t), bytes.Repeat([]byte{7}, scstore.BlockSize)
	if err := h.Discard(0, 1<<20); err != nil || h.WriteAt(data, 1<<20) == nil || h.Written() {
		t.Fatalf("a discard of holes (%v) or a write beyond the end counts for a seal", err)
	}
	for seal := range 2 {
		if err := errors.Join(h.WriteAt(data, 0), h.WriteAt(data, 0)); err != nil {
			t.Fatal(err)
		}
		if n := h.TakeWrites(); n != 2*scstore.BlockSize || h.FirstWrite() != 0 || len(s.calls) != seal+1 {
			t.Errorf("seal %d has taken %d bytes, and the tenure was told %v", seal, n, s.calls)
		}
	}
}

func TestFlush_WaitsForTheCopiesAndThenForTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &surroundings{}
		h := s.owned(t)
		if err := h.Flush(t.Context()); err != nil || len(s.calls) > 0 {
			t.Errorf("without mode sync, a flush ends with %v after %v", err, s.calls)
		}
		s.waits, s.leaseFrom = true, time.Now().Add(time.Minute)
		if err := h.Flush(t.Context()); err != nil || !slices.Equal(s.calls, []string{"copies"}) || !s.LeaseHolds() {
			t.Errorf("a flush ends with %v after %v, and the lease holds: %v", err, s.calls, s.LeaseHolds())
		}
		s.leaseFrom = time.Now().Add(time.Hour)
		time.AfterFunc(time.Minute, func() { h.End(scstore.ErrFenced) })
		if err := h.Flush(t.Context()); !errors.Is(err, scstore.ErrFenced) || !errors.Is(context.Cause(h.Revoked()), scstore.ErrFenced) {
			t.Errorf("when the tenure ends without a lease, a flush ends with %v", err)
		}
	})
}

func TestRead_WaitsForAMissingBlockUntilItsTimeIsOverOrTheHostStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tab, at := newTable(t), scstore.Position{Fence: 1, Epoch: 1}
		if err := tab.MarkRemote([]scstore.Extent{{Count: 1}}, table.Tag(at)); err != nil {
			t.Fatal(err)
		}
		content, unpin, err := tab.Open(at)
		if err != nil {
			t.Fatal(err)
		}
		stopping, stop := context.WithCancel(t.Context())
		s, left := &surroundings{fetchError: scstore.ErrUnreachable}, 0
		h := s.volume(stopping).OpenView(View{At: at, Content: content, Unpin: unpin, Leave: func() { left++ }})
		read := func() (time.Duration, error) {
			began := time.Now()
			_, err := h.ReadAt(make([]byte, scstore.BlockSize), 0, nil)
			return time.Since(began), err
		}
		if took, err := read(); !errors.Is(err, scstore.ErrAbsent) || took != fetchPatience {
			t.Errorf("the read ends with %v after %v", err, took)
		}
		time.AfterFunc(time.Second, stop)
		if took, err := read(); !errors.Is(err, scstore.ErrClosed) || took > 2*time.Second {
			t.Errorf("while the host stops, the read ends with %v after %v", err, took)
		}
		h.Release()
		h.Release()
		if left != 1 || h.Revoked().Err() == nil {
			t.Errorf("the view was left %d times, and its front ends see %v", left, h.Revoked().Err())
		}
	})
}
