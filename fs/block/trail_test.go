package block

import (
	"testing"
	"testing/synctest"

	"scstore"
)

func TestTrail_AStreamFreesItsOwnPagesAndNoOthers(t *testing.T) {
	for name, request := range map[string]uint64{"large requests": 256, "single blocks in a row": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const blocks, trailed, besides = 16384, 2048, 1024
				s, d := openCold(t, Options{trailSlots: trailed})
				stream := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
				neighbour := mustCreate(t, s, CreateOptions{ID: testID(2), SizeBytes: besides * scstore.BlockSize})
				d.forget()
				for first := uint64(0); first < blocks; first += request {
					if first%1024 == 0 {
						writeRun(t, neighbour, first/16, 64, 1)
					}
					writeRun(t, stream, first, request, 1)
				}
				readStream(t, neighbour, 0, besides, 1)
				readStream(t, stream, blocks-trailed, trailed, 1)
				if d.waits > 0 {
					t.Errorf("%d reads of the neighbour's blocks and the stream's last ones have waited", d.waits)
				}
				readStream(t, stream, 0, blocks-2*trailed, 1)
				if absent := blocks - 2*trailed; d.fetched < absent*9/10 {
					t.Errorf("only %d of the stream's first %d blocks had left the memory", d.fetched, absent)
				}
			})
		})
	}
}

func TestCleaner_AStreamOfOverwritesGetsItsFilesAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const blocks, passes = 64 << 20 / scstore.BlockSize, 16
		s, d := openCold(t, Options{})
		tab := mustCreate(t, s, CreateOptions{ID: testID(1), SizeBytes: blocks * scstore.BlockSize})
		for pass := range uint64(passes) {
			writeRun(t, tab, 0, blocks, pass+1)
		}
		readStream(t, tab, 0, blocks, passes)
		if made := int64(d.created) * s.segmentBytes(); made > 768<<20 {
			t.Errorf("files of %d MiB were made for 1 GiB of writes to a volume of 64 MiB", made>>20)
		}
	})
}
