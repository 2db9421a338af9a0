package block

import (
	"testing"

	"scstore"
	"scstore/fs/block/disk/crashdisk"
)

func TestVerify_GoesOnWhenAVolumeIsDeleted(t *testing.T) {
	s := openTest(t, crashdisk.New(crashdisk.Options{Seed: 1}), &memoryIndex{})
	t.Cleanup(s.abandon)
	for _, id := range []scstore.VolumeID{testID(1), testID(2)} {
		writeVersion(t, mustCreate(t, s, CreateOptions{ID: id, SizeBytes: 64 * scstore.BlockSize}), 7, 1)
	}
	first, deleted := s.Tables()[0].ID, false
	rep, err := s.Verify(t.Context(), func(int64, int64) { // first after the hole before the block
		if !deleted {
			if err := s.Delete(first); err != nil {
				t.Error(err)
			}
		}
		deleted = true
	})
	if want := (Report{Blocks: 1}); err != nil || rep != want {
		t.Errorf("got %+v, %v; want %+v, of the other volume", rep, err, want)
	}
}
