package catalog_test

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/storage/catalog"
)

// touchedFile is a file whose catalogue publishes the times of Touch.
type touchedFile struct {
	*catalog.Catalog
	log  *oneHost
	id   scstore.VolumeID
	stop func()
}

func newTouchedFile(t *testing.T) touchedFile {
	t.Helper()
	log := &oneHost{state: meta.NewGroup(meta.GroupNamespace)}
	c := catalog.New(log, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	serving.Go(func() { c.ServeTouches(ctx) })
	stop := func() {
		cancel()
		serving.Wait()
	}
	t.Cleanup(stop)
	return touchedFile{c, log, makeFile(t, c, "disk").ID, stop}
}

// write touches the file a moment later.
func (f touchedFile) write() (mtimeNs int64) {
	time.Sleep(time.Millisecond)
	defer synctest.Wait()
	return f.Touch(f.id)
}

// wantTimes checks the modification time at this host, and the one that other hosts get.
func (f touchedFile) wantTimes(t *testing.T, here, inLog int64) {
	t.Helper()
	synctest.Wait()
	shown, err := f.Inode(f.id)
	var stored scstore.Inode
	_ = f.log.View(meta.GroupNamespace, func(s *meta.State) { stored, _ = s.Inode(f.id) })
	if err != nil || shown.MtimeNs != here || stored.MtimeNs != inLog || shown.CtimeNs < here || stored.CtimeNs < inLog {
		t.Fatalf("this host shows %+v, %v, and the log has %+v; want the times %d and %d", shown, err, stored, here, inLog)
	}
}

func TestTouch_ReachesTheLogInFewEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTouchedFile(t)
		first, last := f.write(), int64(0)
		for range 1000 {
			last = f.write()
		}
		f.wantTimes(t, last, first)
		time.Sleep(time.Hour)
		f.wantTimes(t, last, last)
		if n := f.log.entries.Load(); n != 2 {
			t.Errorf("the log has got %d entries, want 2", n)
		}
	})
}

func TestTouch_IsPublishedAtTheEndOfAConnectionAndOfTheHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTouchedFile(t)
		f.write()
		last := f.write()
		f.HastenTouch(f.id)
		f.wantTimes(t, last, last)
		last = f.write()
		f.stop()
		f.wantTimes(t, last, last)
	})
}

func TestTouch_YieldsToALaterTime(t *testing.T) {
	for name, set := range map[string]func(context.Context, touchedFile) error{
		"that a program sets": func(ctx context.Context, f touchedFile) error {
			_, err := f.SetAttr(ctx, meta.SetAttr{ID: f.id, Set: meta.AttrMtime, MtimeNs: 7})
			return err
		},
		"of a write in the mount": func(ctx context.Context, f touchedFile) error {
			return f.Wrote(ctx, meta.Written{ID: f.id, MtimeNs: 7})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTouchedFile(t)
				f.write()
				f.write()
				if err := set(t.Context(), f); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Hour)
				f.wantTimes(t, 7, 7)
			})
		})
	}
}
