package stock

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block"
	"scstore/fs/block/disk"
	"scstore/internal/storage/replica/transfer"
	"scstore/propagate"
	"scstore/propagate/quicnet"
	"scstore/propagate/reuse"
)

// site is a Cluster, its Projects, and a network on which no host answers.
type site struct {
	hosts    []scstore.DiskID
	versions map[scstore.DiskID]uint16

	mu    sync.Mutex
	asked map[scstore.DiskID]int
}

func (*site) Of(scstore.VolumeID) string                   { return "" }
func (*site) IsPublic(scstore.VolumeID) bool               { return false }
func (*site) IsImage(scstore.VolumeID) bool                { return false }
func (*site) Awaited(id scstore.VolumeID) bool             { return id == scstore.VolumeID{1} }
func (*site) Owns(scstore.VolumeID) bool                   { return true }
func (s *site) Neighbours(scstore.DiskID) []scstore.DiskID { return slices.Clone(s.hosts) }
func (s *site) Version(d scstore.DiskID) uint16            { return s.versions[d] }

func (s *site) OpenStream(ctx context.Context, to scstore.DiskID, _ quicnet.Class, _ quicnet.Kind) (propagate.Stream, error) {
	s.mu.Lock()
	s.asked[to]++
	s.mu.Unlock()
	<-ctx.Done()
	return nil, scstore.ErrUnreachable
}

// open makes a Stock whose scans end before Prepare returns.
func (s *site) open(blocks *block.Store) *Stock {
	s.asked = map[scstore.DiskID]int{}
	return New(Options{
		Blocks: blocks, Net: s, Projects: s, Cluster: s, Logger: slog.New(slog.DiscardHandler),
		Spawn: func(f func(context.Context)) bool { f(context.Background()); return true },
	})
}

func TestNearby_ASilentHostRestsAndAnOlderOneIsNeverAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{hosts: []scstore.DiskID{"down", "older"}, versions: map[scstore.DiskID]uint16{"older": quicnet.WireSums}}
		k := s.open(nil)
		var waited time.Duration
		for range 60 {
			began := time.Now()
			k.Nearby(t.Context(), transfer.Classed{Source: transfer.Host{Disk: "far"}}, testQuery)
			waited += time.Since(began)
			time.Sleep(time.Second)
		}
		if s.asked["down"] != 4 || s.asked["older"] != 0 || waited != 4*greetTimeout {
			t.Errorf("in a minute %v were asked, which took %v", s.asked, waited)
		}
	})
}

func TestChoose_TheHostsOfALargeSiteTakeTurns(t *testing.T) {
	s := &site{}
	for n := range 3 * MaxNeighbours {
		s.hosts = append(s.hosts, scstore.DiskID(fmt.Sprint(n)))
	}
	k, seen := s.open(nil), map[scstore.DiskID]bool{"5": true}
	k.judge("5", true, nil)
	for range 4 {
		favoured, others, _ := k.choose("far")
		if !slices.Equal(favoured, []scstore.DiskID{"5"}) || len(others) != MaxNeighbours-1 {
			t.Fatalf("%v are asked, and then %v", favoured, others)
		}
		for _, d := range others {
			seen[d] = true
		}
	}
	if len(seen) != len(s.hosts) {
		t.Errorf("only %v were asked", seen)
	}
}

func TestApplied_AWitnessIsNoNeighbour(t *testing.T) {
	st := meta.NewGroup(meta.GroupNamespace)
	for d, site := range map[meta.DiskID]meta.SiteID{"far": "a", "self": "b", "near": "b", "witness": "b"} {
		st.Apply(meta.Command{Op: meta.SetSite{Site: meta.Site{Name: site}}})
		add := meta.AddHost{Disk: d, Name: string(d), Site: site, Witness: d == "witness", Fingerprint: meta.Fingerprint{1}, Addresses: []string{"127.0.0.1:1"}}
		st.Apply(meta.Command{Op: add})
	}
	a := Applied{Disk: "self", Site: "b", View: func(_ meta.GroupID, f func(*meta.State)) error { f(st); return nil }}
	if got := a.Neighbours("far"); len(st.Hosts()) != 4 || !slices.Equal(got, []meta.DiskID{"near"}) {
		t.Errorf("of %d hosts %v are neighbours", len(st.Hosts()), got)
	}
}

func TestPrepare_TransfersPayForScans(t *testing.T) {
	data, err := disk.OpenDir(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	store, err := block.Open(t.Context(), block.Options{FS: data, IndexDir: t.TempDir(), SegmentSlots: 1024, ReserveBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	tab, err := store.Create(block.CreateOptions{ID: scstore.VolumeID{1}, SizeBytes: transfer.SpanBytes})
	if err != nil {
		t.Fatal(err)
	}
	k := new(site).open(store)
	k.scans.credit = -scanAfter * scanPerBlock // as after a long scan
	if err := tab.WriteBlocks(0, testBlock); err != nil {
		t.Fatal(err)
	}
	for i, want := range []uint64{0, 1, 1} {
		if k.Prepare(t.Context(), scanAfter); k.Scanned() != want {
			t.Errorf("after transfer %d, %d blocks are read, want %d", i, k.Scanned(), want)
		}
	}
	if k.Prepare(t.Context(), 1<<40); k.scans.credit != reuse.MaxEntries {
		t.Errorf("the credit is %d", k.scans.credit)
	}
}

func TestMayScan_ABusyVolumeIsReadOnceASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, n := scans{due: map[scstore.VolumeID]time.Time{}}, 0
		for range 1000 {
			if all.admit(scstore.VolumeID{1}) {
				n++
			}
			time.Sleep(10 * time.Millisecond)
		}
		if n != scanBurst+10 || !all.admit(scstore.VolumeID{2}) {
			t.Errorf("%d scans in 10 s, or none of another volume", n)
		}
	})
}

// exchanged is a stream with a query, which keeps the answer.
type exchanged struct {
	*bytes.Reader
	answer bytes.Buffer
}

func (s *exchanged) Write(p []byte) (int, error) { return s.answer.Write(p) }
func (*exchanged) CloseWrite() error             { return nil }
func (*exchanged) Close() error                  { return nil }

func TestStock_ALongScanDelaysNoFlushAndNoNeighbourForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := new(site).open(nil)
		k.scans.next = &scan{time.Now(), make(chan struct{})} // it never ends
		takes := func(what string, want time.Duration, f func()) {
			began := time.Now()
			if f(); time.Since(began) != want {
				t.Errorf("%s has waited for %v, want %v", what, time.Since(began), want)
			}
		}
		serve := func(r round) {
			s := &exchanged{Reader: bytes.NewReader(query{testQuery, r}.encode())}
			if err := k.Serve(t.Context(), "near", quicnet.ClassAsync, s); err != nil || s.answer.String() != "\x01\xff\xfe" {
				t.Errorf("the answer is %x, %v", s.answer.Bytes(), err)
			}
		}
		prepare := func(id scstore.VolumeID) { (&reuse.Getter{Host: k, Volume: id}).Prepare(t.Context(), 1<<20) }
		k.enter("near", round{1, 1 << 20})
		takes("a flush", 0, func() { prepare(scstore.VolumeID{1}) })
		takes("a flush at a neighbour", 0, func() { serve(round{1, 0}) })
		takes("a neighbour", roundPatience, func() { serve(round{1, 1 << 20}); serve(round{1, 1 << 20}) })
		takes("a copy", scanPatience, func() { prepare(scstore.VolumeID{2}) })
	})
}
