package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/fs/block/disk/crashdisk"
	"scstore/internal/storage/replica/protocol"
	"scstore/internal/testkit"
)

const streamedBytes = 8 << 20

// streamedVolume is a volume whose flushes wait for all other hosts, on disks that can lose power. It remembers what a guest may find.
type streamedVolume struct {
	t     *testing.T
	w     *world
	rng   *rand.Rand
	owner *testHost

	flushed []byte
	since   []guestWrite // These are the writes since that flush.
}

type guestWrite struct {
	offset int64
	data   []byte
}

// withStreams runs a test in virtual time, with n hosts of which A owns the volume.
func withStreams(t *testing.T, n int, seed uint64, test func(s *streamedVolume)) {
	t.Helper()
	inVirtualTime(t, n, func(t *testing.T, w *world) {
		var disks []meta.DiskID
		for _, h := range w.all {
			h.memory, disks = crashdisk.New(crashdisk.Options{Seed: seed}), append(disks, h.disk)
			h.restart()
		}
		w.must(testGroup, meta.SetLevel{Level: meta.LevelStreams})
		w.createOn("A", meta.CreateVolume{ID: vol, SizeBytes: streamedBytes, CreatedAtMs: 1})
		w.placeIn(meta.ModeSync, vol, disks...)
		s := &streamedVolume{t: t, w: w, rng: rand.New(rand.NewPCG(seed, 118)), owner: w.all[0], flushed: make([]byte, streamedBytes)}
		s.awaitWholeSet()
		test(s)
	})
}

func (s *streamedVolume) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *streamedVolume) awaitWholeSet() {
	s.t.Helper()
	s.w.eventually("all copies are in the in-sync set", func() (whole bool) {
		s.owner.view(func(st *meta.State) { whole = len(syncedDisks(st)) == len(s.w.all)-1 })
		return whole
	})
}

// write writes some blocks at a random place. One write in eight has only zeros.
func (s *streamedVolume) write(blocks int) {
	s.t.Helper()
	w := guestWrite{int64(s.rng.IntN(streamedBytes/scstore.BlockSize-blocks+1)) * scstore.BlockSize, make([]byte, blocks*scstore.BlockSize)}
	if s.rng.IntN(8) != 0 {
		w.data = randomBytes(len(w.data), s.rng.Uint64())
	}
	s.writeAt(w.offset, w.data)
}

func (s *streamedVolume) writeAt(offset int64, data []byte) {
	s.t.Helper()
	s.since = append(s.since, guestWrite{offset, data})
	s.check(s.owner.device(vol).WriteAt(data, offset))
}

// tryFlush flushes, and gives up after some time.
func (s *streamedVolume) tryFlush(patience time.Duration) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	if err := s.owner.device(vol).Flush(ctx); err != nil {
		return err
	}
	s.flushed, s.since = s.present(), nil
	return nil
}

func (s *streamedVolume) commit(blocks int) {
	s.t.Helper()
	s.write(blocks)
	s.check(s.tryFlush(time.Minute))
}

func (s *streamedVolume) present() []byte {
	content := slices.Clone(s.flushed)
	for _, w := range s.since {
		copy(content[w.offset:], w.data)
	}
	return content
}

// wantFlushedAndAPrefix reads the volume at its owner after a loss, and continues from what it finds.
func (s *streamedVolume) wantFlushedAndAPrefix() {
	s.t.Helper()
	got, want := s.owner.read(vol), slices.Clone(s.flushed)
	for i, w := range s.since {
		if bytes.Equal(got, want) {
			s.since = s.since[:i]
			return
		}
		for at := 0; at < len(w.data); at += scstore.BlockSize {
			block := w.data[at:][:scstore.BlockSize]
			if !bytes.HasPrefix(got[w.offset+int64(at):], block) && bytes.Equal(got, want) {
				s.since = append(s.since[:i], guestWrite{w.offset, w.data[:at]})
				return
			}
			copy(want[w.offset+int64(at):], block)
		}
	}
	if !bytes.Equal(got, want) {
		s.t.Fatalf("%s has neither the flushed writes nor a prefix of the %d later ones", s.owner.disk, len(s.since))
	}
}

// cutPower switches some hosts off at the same moment, and leaves them what a loss of power would.
func (s *streamedVolume) cutPower(hosts ...*testHost) {
	for _, h := range hosts {
		s.w.isolate(h, true)
	}
	for _, h := range hosts {
		left := h.memory.(*crashdisk.Disk).Crash(s.rng)
		h.close()
		h.memory = left
		s.check(os.RemoveAll(h.factsDir())) // The files may be from after that moment.
	}
}

func (s *streamedVolume) switchOn(hosts ...*testHost) {
	for _, h := range hosts {
		s.w.isolate(h, false)
		h.open()
	}
}

// promote lets one host give the volume to another one.
func (s *streamedVolume) promote(by, to *testHost) {
	s.t.Helper()
	_, err := by.set.Promote(s.t.Context(), vol, to.disk, PromoteOptions{})
	s.check(err)
	s.owner = to
	s.wantFlushedAndAPrefix()
}

func (s *streamedVolume) branches() (list []meta.Record) {
	s.w.eventually("the old owner has reported", func() (reported bool) {
		s.owner.view(func(st *meta.State) {
			list, reported = st.Branches(vol), !slices.ContainsFunc(st.Forks(vol), func(f meta.Fork) bool { return f.Waiting })
		})
		return reported
	})
	return list
}

// wantSameEverywhere waits until the copies have the owner's content.
func (s *streamedVolume) wantSameEverywhere() {
	s.t.Helper()
	s.check(s.tryFlush(time.Minute))
	for _, h := range s.w.all {
		s.w.eventually(string(h.disk)+" has the owner's content", func() bool { return bytes.Equal(h.read(vol), s.flushed) })
	}
}

func TestStream_AFlushTakesOneSyncAtEachHostAndNoEntry(t *testing.T) {
	withStreams(t, 2, 1, func(s *streamedVolume) {
		const flushes = 200
		syncs := make([]int, len(s.w.all))
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		s.commit(1)
		for i, h := range s.w.all {
			h.memory.(*crashdisk.Disk).Fail(func(o crashdisk.Op) error {
				if o.Kind == crashdisk.Sync {
					syncs[i]++
				}
				return nil
			})
		}
		entries, began := len(s.w.entries(testGroup)), time.Now()
		for range flushes {
			s.commit(1)
		}
		seconds := int(time.Since(began)/time.Second) + 1
		for i, h := range s.w.all {
			if h.memory.(*crashdisk.Disk).Fail(nil); syncs[i] < flushes/2 || syncs[i] > flushes+8*seconds {
				t.Errorf("%s has synced %d times for %d flushes", h.disk, syncs[i], flushes)
			}
		}
		if added := len(s.w.entries(testGroup)) - entries; added > 4*seconds {
			t.Errorf("%d flushes in %d seconds have added %d entries to the log", flushes, seconds, added)
		}
	})
}

func TestStream_FlushesGoOnWithoutAQuorumAndSurviveTheOwner(t *testing.T) {
	withStreams(t, 2, 1, func(s *streamedVolume) {
		a, b := s.w.all[0], s.w.all[1]
		s.w.refusing(func(meta.DiskID, meta.Op) error { return scstore.ErrNoMajority })
		for range 20 {
			s.commit(300)
			time.Sleep(time.Second)
		}
		if marks := len(a.set.replica(vol).table.Marks()); marks > protocol.MaxPending+2 {
			t.Errorf("the owner keeps %d versions", marks)
		}
		s.cutPower(a, b)
		s.switchOn(b)
		s.w.refusing(nil)
		s.promote(b, b)
		s.switchOn(a)
		if list := s.branches(); len(list) > 0 {
			t.Errorf("nothing was lost, and the old owner has made a branch: %+v", list)
		}
		s.wantSameEverywhere()
	})
}

func TestStream_TheBranchOfTheOldOwnerCountsWhatTheSuccessorLacks(t *testing.T) {
	withStreams(t, 2, 1, func(s *streamedVolume) {
		a, b := s.w.all[0], s.w.all[1]
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		s.commit(100)
		s.w.isolate(a, true)
		s.check(a.device(vol).WriteAt(randomBytes(2*scstore.BlockSize, 7), 0))
		s.promote(b, b)
		s.w.isolate(a, false)
		if list := s.branches(); len(list) != 1 || list[0].DeltaBytes != 2*scstore.BlockSize {
			t.Errorf("two blocks are lost, and the branches are %+v", list)
		}
	})
}

// The first successor is lost before the other member has what it adopted.
func TestStream_SurvivesTwoSuccessorsInARow(t *testing.T) {
	withStreams(t, 3, 1, func(s *streamedVolume) {
		a, b, c := s.w.all[0], s.w.all[1], s.w.all[2]
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		s.commit(10)
		s.cutPower(a, c)
		s.promote(b, b)
		s.cutPower(b)
		s.switchOn(c)
		s.promote(c, c)
		s.switchOn(a, b)
		s.wantSameEverywhere()
	})
}

// C has writes that were never flushed, and is away while the history goes on without them.
func TestStream_AMemberThatIsAheadGoesBack(t *testing.T) {
	withStreams(t, 3, 1, func(s *streamedVolume) {
		a, b, c := s.w.all[0], s.w.all[1], s.w.all[2]
		s.commit(1)
		time.Sleep(3 * time.Second)
		s.w.isolate(b, true)
		s.w.refusing(func(meta.DiskID, meta.Op) error { return scstore.ErrNoMajority })
		s.write(100)
		time.Sleep(100 * time.Millisecond)
		a.close()
		c.close()
		s.w.refusing(nil)
		s.w.isolate(b, false)
		s.promote(b, b)
		b.close()
		c.open()
		s.promote(c, c)
		if !bytes.Equal(c.read(vol), s.flushed) {
			t.Error("the second successor has brought back writes that the first had left out")
		}
	})
}

// The new owner has no copy, and gets the last flush from the member.
func TestStream_ASuccessorWithoutACopyGetsTheTail(t *testing.T) {
	withStreams(t, 3, 1, func(s *streamedVolume) {
		a, b, c := s.w.all[0], s.w.all[1], s.w.all[2]
		s.w.placeIn(meta.ModeSync, vol, "A", "B")
		time.Sleep(3 * time.Minute)
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		s.commit(10)
		s.cutPower(a)
		s.promote(b, c)
	})
}

// The adopted position has another name than any that the other hosts know, although they have the same blocks.
func TestStream_ADamagedBlockOfTheAdoptedTailIsRepaired(t *testing.T) {
	repairs := func(s *streamedVolume) {
		a, b := s.w.all[0], s.w.all[1]
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		rotting := randomBytes(scstore.BlockSize, 7)
		s.writeAt(0, rotting)
		s.check(s.tryFlush(time.Minute))
		s.cutPower(a)
		s.damage(b, rotting)
		_, err := b.set.Promote(s.t.Context(), vol, b.disk, PromoteOptions{})
		s.check(err)
		if len(s.w.all) == 2 {
			s.switchOn(a)
		}
		time.Sleep(2 * time.Minute)
		s.owner = b
		s.wantFlushedAndAPrefix()
	}
	t.Run("from another member", func(t *testing.T) { withStreams(t, 3, 1, repairs) })
	t.Run("from the old owner", func(t *testing.T) { withStreams(t, 2, 1, repairs) })
}

func TestStream_AFlushedBlockIsRepairedBeforeItsEpochIsSealed(t *testing.T) {
	withStreams(t, 2, 1, func(s *streamedVolume) {
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		rotting := randomBytes(scstore.BlockSize, 7)
		s.writeAt(0, rotting)
		s.check(s.tryFlush(time.Minute))
		s.damage(s.owner, rotting)
		if !bytes.Equal(s.owner.read(vol), s.flushed) {
			t.Error("the owner reads other content than was flushed")
		}
	})
}

// damage flips a bit of the block with some content in the store of a host.
func (s *streamedVolume) damage(h *testHost, block []byte) {
	names, err := h.memory.List()
	s.check(err)
	for _, name := range names {
		f, err := h.memory.Open(name)
		s.check(err)
		content, err := io.ReadAll(io.NewSectionReader(f, 0, 64<<20))
		s.check(errors.Join(err, f.Close()))
		if i := bytes.Index(content, block); i >= 0 {
			s.check(h.memory.(*crashdisk.Disk).FlipBit(name, int64(i), 0))
			return
		}
	}
	s.t.Fatal("the block is not in the store")
}

// leaveBehind switches a member off, and flushes until it has left the in-sync set.
func (s *streamedVolume) leaveBehind(h *testHost) {
	var placement meta.Placement
	h.view(func(st *meta.State) { placement, _ = st.PlacementOf(vol) })
	s.w.must(testGroup, meta.Protect{ID: vol, Placement: placement, Timing: meta.Timing{DegradeMs: 1000}})
	s.commit(1)
	time.Sleep(3 * time.Second)
	s.cutPower(h)
	s.commit(10)
	s.commit(10)
}

func TestStream_APromoteNamesTheSilentMemberThatHasTheFlushes(t *testing.T) {
	withStreams(t, 3, 1, func(s *streamedVolume) {
		a, b, c := s.w.all[0], s.w.all[1], s.w.all[2]
		s.leaveBehind(c)
		s.cutPower(a, b)
		s.switchOn(c)
		report, err := c.set.Promote(s.t.Context(), vol, c.disk, PromoteOptions{DryRun: true})
		if err != nil || !slices.Equal(report.SilentMembers, []meta.DiskID{b.disk}) {
			s.t.Errorf("without the member, the report is %+v, %v", report, err)
		}
		s.switchOn(b)
		report, err = c.set.Promote(s.t.Context(), vol, c.disk, PromoteOptions{DryRun: true})
		if err != nil || report.SilentMembers != nil {
			s.t.Errorf("with the member, the report is %+v, %v", report, err)
		}
		s.promote(c, c)
	})
}

// A host that is cut off from the leader answers the first question, but never learns of the revocation.
func TestStream_APromoteDoesNotGoOnWithoutTheHostOnWhichItHasCounted(t *testing.T) {
	withStreams(t, 3, 1, func(s *streamedVolume) {
		a, b, c := s.w.all[0], s.w.all[1], s.w.all[2]
		s.leaveBehind(c)
		s.cutPower(a)
		s.switchOn(c)
		s.w.refusing(func(_ meta.DiskID, op meta.Op) error {
			if _, revokes := op.(meta.Revoke); revokes {
				s.w.cut(b.disk, c.disk)
			}
			return nil
		})
		report, err := c.set.Promote(s.t.Context(), vol, c.disk, PromoteOptions{LoseEverything: true})
		if !errors.Is(err, scstore.ErrUnreachable) {
			s.t.Fatalf("the promote has ended with %+v, %v", report, err)
		}
		s.w.heal(b.disk, c.disk)
		s.promote(c, c)
	})
}

// A member that has lost its facts cannot tell its tail from the blocks of an interrupted fetch.
func TestStream_AMemberThatLosesItsTailLeavesTheSet(t *testing.T) {
	withStreams(t, 2, 1, func(s *streamedVolume) {
		a, b := s.w.all[0], s.w.all[1]
		s.commit(1)
		time.Sleep(100 * time.Millisecond)
		s.commit(10)
		a.close()
		s.check(b.blocks.DropNote(vol))
		s.cutPower(b)
		s.switchOn(b)
		s.w.eventually("the copy has left the in-sync set", func() (left bool) {
			b.view(func(st *meta.State) { left = len(syncedDisks(st)) == 0 })
			return left
		})
		a.open()
		s.awaitWholeSet()
		s.wantSameEverywhere()
	})
}

func TestStream_RewritesKeepFewVersions(t *testing.T) {
	for name, level := range map[string]meta.Level{"with streams": meta.LevelStreams, "beside an earlier release": meta.LevelPromises} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, 2, func(t *testing.T, w *world) {
				w.must(testGroup, meta.SetLevel{Level: level})
				w.createOn("A", meta.CreateVolume{ID: vol, SizeBytes: 4 << 20, CreatedAtMs: 1})
				w.placeIn(meta.ModeSync, vol, "A", "B")
				time.Sleep(10 * time.Second)
				d, most := w.hosts["A"].device(vol), 0
				for n := range testkit.Cases(20, 100) {
					if err := errors.Join(d.WriteAt(randomBytes(4<<20, uint64(n)), 0), d.Flush(t.Context())); err != nil {
						t.Fatal(err)
					}
					for _, h := range w.all {
						most = max(most, len(h.set.replica(vol).table.Marks()))
					}
				}
				if most > 6 {
					t.Errorf("a host has kept %d versions", most)
				}
			})
		})
	}
}

func TestStream_LosesNoFlushUnderRandomFaults(t *testing.T) {
	for n := range testkit.Cases(uint64(3), 60) {
		seed := testkit.Seed(t) + n
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withStreams(t, 2+int(seed%2), seed, func(s *streamedVolume) {
				for range 25 {
					for range s.rng.IntN(6) {
						s.use()
					}
					s.disturb()
				}
				s.wantSameEverywhere()
			})
		})
	}
}

// use does what a guest does.
func (s *streamedVolume) use() {
	blocks := 1 + s.rng.IntN([]int{1, 4, 40, 1000}[s.rng.IntN(4)])
	switch s.rng.IntN(4) {
	case 0:
		s.write(blocks)
	case 1:
		time.Sleep(time.Duration(s.rng.IntN(1500)) * time.Millisecond)
	default:
		s.commit(blocks)
	}
}

func (s *streamedVolume) disturb() {
	others := slices.DeleteFunc(slices.Clone(s.w.all), func(h *testHost) bool { return h == s.owner })
	owner, other := s.owner, others[s.rng.IntN(len(others))]
	event := s.rng.IntN(8)
	s.t.Logf("event %d at owner %s and copy %s", event, owner.disk, other.disk)
	switch event {
	case 0:
		s.cutPower(other)
		s.switchOn(other)
	case 1:
		s.cutPower(owner, other)
		s.switchOn(owner, other)
		s.wantFlushedAndAPrefix()
	case 2:
		s.w.isolate(other, true)                                     // Otherwise it could fetch the write from the third host.
		s.writeAt(0, randomBytes(scstore.BlockSize, s.rng.Uint64())) // Zeros might change nothing.
		if s.tryFlush(time.Second) == nil {
			s.t.Fatal("a flush is answered while a member is cut off")
		}
		s.w.isolate(other, false)
	case 3:
		s.w.moveTo(owner, other)
		s.check(owner.set.AwaitArrival(s.t.Context(), vol))
		s.owner, s.flushed, s.since = other, s.present(), nil
		s.check(s.tryFlush(time.Minute))
	case 4:
		s.rollBack()
	default:
		s.cutPower(append([]*testHost{owner}, others[:s.rng.IntN(len(others)+1)]...)...)
		s.switchOn(slices.DeleteFunc(others, func(h *testHost) bool { return h.set != nil })...)
		s.promote(other, other)
		s.switchOn(owner)
		s.branches()
	}
	s.awaitWholeSet()
}

// rollBack changes the volume in a way that is no part of the stream.
func (s *streamedVolume) rollBack() {
	// A promoted owner may still be fetching blocks from another member, and refuses a snapshot until it has them.
	s.w.eventually("the owner has all blocks", func() bool {
		r := s.owner.set.replica(vol)
		r.mu.Lock()
		defer r.mu.Unlock()
		return !r.lacksBlocks()
	})
	before := s.present()
	at, err := s.owner.set.Snapshot(s.t.Context(), vol, fmt.Sprint("s", s.rng.Uint64()), nil)
	s.check(err)
	s.commit(1 + s.rng.IntN(900))
	s.check(s.owner.set.RollBack(s.t.Context(), vol, at, nil))
	s.flushed, s.since = before, nil
	s.check(s.tryFlush(time.Minute))
}
