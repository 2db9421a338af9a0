package block

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestReadAhead_ServesStreamsAndLeavesRandomReadsAlone(t *testing.T) {
	const blocks = 4096
	rng := rand.New(rand.NewPCG(1, 1))
	for name, c := range map[string]struct {
		reads                int
		at                   func(n int) int
		maxWaits, maxFetched int
	}{
		"one stream":         {blocks, func(n int) int { return n }, 2 * minStreamBlocks, blocks + 64},
		"two streams":        {blocks, func(n int) int { return n/2 + n%2*blocks/2 }, 4 * minStreamBlocks, blocks + 64},
		"a short stream":     {64, func(n int) int { return n }, 2 * minStreamBlocks, (aheadFactor + 1) * 64},
		"random reads":       {512, func(int) int { return rng.IntN(blocks) }, 512, 64},
		"one block for ever": {512, func(int) int { return 7 }, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &coldDisk{FS: crashdisk.New(crashdisk.Options{Seed: 1})}
				s, err := Open(t.Context(), Options{FS: d, SegmentSlots: testSlots, ReserveBytes: 1 << 20, index: &memoryIndex{}})
				if err != nil {
					t.Fatal(err)
				}
				defer s.abandon()
				tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
				for _, b := range rand.New(rand.NewPCG(2, 2)).Perm(blocks) {
					writeVersion(t, tab, uint64(b), 1)
				}
				synctest.Wait()
				d.cached = map[coldPage]bool{}
				p := make([]byte, scstore.BlockSize)
				for n := range c.reads {
					if _, _, err := tab.ReadBlocks(scstore.BlockIndex(c.at(n)), p, nil, false); err != nil {
						t.Fatal(err)
					}
					synctest.Wait()
				}
				if d.waits > c.maxWaits || d.fetched > c.maxFetched {
					t.Errorf("%d reads have waited, and hints have read %d pages; want at most %d and %d",
						d.waits, d.fetched, c.maxWaits, c.maxFetched)
				}
			})
		})
	}
}

// writeInterleaved fills parts of a volume at once, in requests of 256 KiB, as nbdcopy does. The parts may be in different volumes.
func writeInterleaved(t *testing.T, blocks uint64, parts func(n int) (*Table, uint64)) {
	t.Helper()
	const request = 64
	for done := uint64(0); done < blocks; done += request {
		for n := range 4 {
			tab, first := parts(n)
			writeRun(t, tab, first+done, request, 1)
		}
	}
}

func TestReadAhead_LoadsRegionsWhereOneVolumeIsInterleaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const part = 4096
		s, d := openCold(t, Options{})
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 4 * part * scstore.BlockSize})
		writeInterleaved(t, part, func(n int) (*Table, uint64) { return tab, uint64(n) * part })
		d.forget()
		readStream(t, tab, 0, 4*part, 1)
		// The 256 pieces are in 33 regions. The first megabytes are read before the stream is long enough for its outlook.
		if d.waits > 2*minStreamReads || d.requests > 128 {
			t.Errorf("%d reads have waited, and the device got %d requests", d.waits, d.requests)
		}
	})
}

func TestReadAhead_LeavesTheBlocksOfOtherVolumesAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks = 4096
		s, d := openCold(t, Options{})
		var tables [4]*Table
		for n := range tables {
			tables[n] = mustCreate(t, s, CreateOptions{ID: testID(uint64(n + 1)), SizeBytes: blocks * scstore.BlockSize})
		}
		writeInterleaved(t, blocks, func(n int) (*Table, uint64) { return tables[n], 0 })
		d.forget()
		readStream(t, tables[0], 0, blocks, 1)
		if d.waits > 2*minStreamReads || d.pages() > blocks+64 {
			t.Errorf("%d reads have waited, and %d pages are in memory for %d blocks", d.waits, d.pages(), blocks)
		}
	})
}

func TestReadAhead_ALongStreamFreesOnlyWhatItHasBrought(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks, kept, shared, sharedAt = 32768, 2048, 2048, 8192
		s, d := openCold(t, Options{streamCacheBytes: kept * scstore.BlockSize})
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: 3 * blocks * scstore.BlockSize / 2})
		writeRun(t, tab, 0, 3*blocks/2, 1)
		d.forget()
		for first := uint64(sharedAt + shared); first > sharedAt; first -= 256 { // backwards, which is no stream
			readStream(t, tab, first-256, 256, 1)
		}
		tab.streams.all = nil
		readStream(t, tab, 0, blocks+256, 1)
		if most := blocks/2 + maxAheadBlocks; d.pages() > most {
			t.Errorf("%d pages are in memory, want at most %d", d.pages(), most)
		}
		d.waits = 0
		readStream(t, tab, 0, kept, 1)
		readStream(t, tab, sharedAt+regionSlots, shared-2*regionSlots, 1)
		if d.waits > 0 {
			t.Errorf("%d reads have waited for the stream's beginning, or for blocks that were in memory before it", d.waits)
		}
	})
}

// shuffledStream returns the first blocks of a stream's requests, of which each depth in a row arrive in any order.
func shuffledStream(requests, request uint64, depth int) (firsts []uint64) {
	rng := rand.New(rand.NewPCG(3, 3))
	for n := uint64(0); n < requests; n += uint64(depth) {
		for _, k := range rng.Perm(depth) {
			firsts = append(firsts, (n+uint64(k))*request)
		}
	}
	return firsts
}

func TestStreams_RequestsThatOvertakeEachOtherAreOneStream(t *testing.T) {
	const request, requests, depth = 256, 1024, 16
	var s streams
	for _, first := range shuffledStream(requests, request, depth) {
		s.read(first, request, new(aheadQueues))
	}
	if q := s.find(requests*request, request); q.used != s.clock || q.blocks < requests*request/depth {
		t.Errorf("the last stream was advanced by %d of %d blocks", q.blocks, requests*request)
	}
}

func TestStreams_LargeRandomReadsAreNotReadAhead(t *testing.T) {
	const request, reads, places = 256, 4096, 1024
	var s streams
	var ahead uint64
	rng := rand.New(rand.NewPCG(4, 4))
	for range reads {
		first := rng.Uint64N(places) * request
		ahead += s.read(first, request, new(aheadQueues)).count
		s.missed(first, request)
	}
	if ahead > reads*request/10 {
		t.Errorf("%d blocks were read ahead for %d", ahead, reads*request)
	}
}

func TestReadAhead_AStreamThatOvertakesItsWorkerFreesItsPagesToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks, kept, burst = 32768, 2048, 4 * maxAheadBlocks
		s, d := openCold(t, Options{streamCacheBytes: kept * scstore.BlockSize})
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
		writeRun(t, tab, 0, blocks, 1)
		d.forget()
		for first := uint64(0); first < blocks; first += burst {
			resume := d.stallLoads()
			readStream(t, tab, first, burst, 1)
			resume()
			synctest.Wait()
		}
		// The stream's last move of its horizon was at the half or later.
		if most := blocks/2 + 2*kept; d.pages() > most {
			t.Errorf("%d pages are in memory, want at most %d", d.pages(), most)
		}
	})
}
