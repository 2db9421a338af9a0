package block

import (
	"errors"
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

// TestLookup_ACheckpointDefeatsOnlyTheFirstAttempt puts a checkpoint between every lookup and its
// append. The second attempt must store its block, unless the guest has written there meanwhile.
func TestLookup_ACheckpointDefeatsOnlyTheFirstAttempt(t *testing.T) {
	const block, fetched, written = 5, 1, 2
	for _, c := range []struct {
		name                string
		remote, guestWrites bool
	}{
		{"fill", true, false},
		{"fill of a block that the guest writes", true, true},
		{"flatten", false, false},
		{"flatten of a block that the guest writes", false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
			defer s.Close()
			tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 8 * scstore.BlockSize})
			if !c.remote {
				mustMark(t, tab, testTag(1))
			} else if err := tab.MarkRemote([]scstore.Extent{{Count: 8}}, testTag(1)); err != nil {
				t.Fatal(err)
			}
			pin, err := tab.At(testTag(1))
			if err != nil {
				t.Fatal(err)
			}
			defer pin.Release()
			l := newLookup(tab, pin.gen)
			defer l.release()
			l.selectBlocks(2, 6)
			p := make([]byte, scstore.BlockSize)
			fillBlock(p, block, fetched)

			attempt := func(guestWrites bool) error {
				if err := l.resolve(); err != nil {
					t.Fatal(err)
				}
				if guestWrites {
					writeVersion(t, tab, block, written)
				}
				if err := s.Checkpoint(); err != nil {
					t.Fatal(err)
				}
				r := record{kind: recordData, gen: pin.gen, table: tab.no, first: block, count: 1}
				if !c.remote {
					return tab.appendUnderneath(r, p, l)
				}
				r.gen = l.shown.gens[block-l.first]
				_, err := tab.replaceEntries(r, p, l, loc.isRemote)
				return err
			}
			if err := attempt(false); !errors.Is(err, errSuperseded) {
				t.Fatalf("the first attempt returned %v, although its memtable was replaced", err)
			}
			want, wantErr := uint64(fetched), error(nil)
			if c.guestWrites {
				want, wantErr = written, errSuperseded
			}
			if err := attempt(c.guestWrites); !errors.Is(err, wantErr) {
				t.Fatalf("the second attempt returned %v, want %v", err, wantErr)
			}
			wantVersion(t, tab, block, want)
		})
	}
}
