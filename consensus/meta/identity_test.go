package meta_test

import (
	"testing"

	"scstore/consensus/meta"
)

var setIdentity = meta.SetVMIdentity{ID: vmID(1), Identity: meta.VMIdentity{Generation: 5, Serials: []meta.VMSerial{{Disk: volumeID(1), Of: volumeID(9)}}}}

func TestIdentity_NeedsItsLevelIsStoredAndFollowsAPromote(t *testing.T) {
	s := leasedVM(t, meta.RestartNo)
	apply(t, s, setIdentity, meta.CodeWrongGroup)
	older := setIdentity
	older.Identity.Generation = 2
	tenure, _ := s.Holder(volumeID(1))
	made(t, s, meta.SetLevel{Level: meta.LevelIdentity}, setIdentity, older, meta.Revoke{ID: volumeID(1), Fence: tenure.Fence})
	read, err := meta.ParseState(s.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	if vm, _ := read.VM(vmID(1)); vm.Identity.Generation != 6 || vm.Identity.SerialOf(volumeID(1)) != volumeID(9) || vm.Identity.SerialOf(volumeID(2)) != volumeID(2) {
		t.Errorf("read %+v", vm.Identity)
	}
}
