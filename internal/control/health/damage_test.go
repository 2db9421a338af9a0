package health

import (
	"testing"
	"testing/synctest"

	"scstore"
	"scstore/fs/block"
)

// rottenStore has met damage in the volumes that are its keys, and can still not read those with the value true.
type rottenStore map[scstore.VolumeID]bool

func (s rottenStore) Damage() (list []block.Damage) {
	for id := range s {
		list = append(list, block.Damage{Volume: id, Block: 1}, block.Damage{Volume: id, Block: 2})
	}
	return list
}

func (s rottenStore) Unreadable(id scstore.VolumeID) map[scstore.Tag][]uint64 {
	if s[id] {
		return map[scstore.Tag][]uint64{{}: {1, 2}}
	}
	return nil
}

func TestDamageWatch_ReportsAVolumeUntilItCanBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		damaged, overwritten := scstore.VolumeID{1}, scstore.VolumeID{2}
		store, nameOf := rottenStore{damaged: true, overwritten: false}, func(id string) string { return id }
		var w damageWatch
		w.refresh(store, "a1", nameOf)
		if got := w.problems(); len(got) != 1 || got[0].Subject != damaged.String() {
			t.Errorf("got %+v, want one problem of %s", got, damaged)
		}
		store[damaged] = false
		w.refresh(store, "a1", nameOf)
		if got := w.problems(); len(got) > 0 {
			t.Errorf("after the repair: %+v", got)
		}
	})
}
