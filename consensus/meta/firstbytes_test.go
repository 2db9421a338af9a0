package meta_test

import (
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func firstBytes(volume, branch byte) meta.KeepFirstBytes {
	return meta.KeepFirstBytes{
		ID: volumeID(volume), Branch: volumeID(branch), Digest: scstore.Digest{7}, Bytes: 4096, Disk: diskB, CreatedAtMs: 5,
	}
}

func TestKeepFirstBytes_MakesABranchWithoutAFork(t *testing.T) {
	s := sealedVM(t)
	if s.Apply(meta.Command{Op: firstBytes(1, 40)}).Code == meta.CodeOK {
		t.Fatal("a group that earlier releases follow has taken the operation")
	}
	s = reopen(t, made(t, s, meta.SetLevel{Level: meta.LevelFirstBytes}, firstBytes(1, 40), firstBytes(1, 40)))
	branches := s.Branches(volumeID(1))
	if len(branches) != 1 || meta.BranchSuffix(branches[0].Fence) != "@diverged-0" || branches[0].BasePosition != (scstore.Position{}) {
		t.Errorf("the branches are %+v", branches)
	}
	apply(t, s, firstBytes(2, 40), meta.CodeIDTaken)
	apply(t, s, firstBytes(40, 41), meta.CodeImage)
	if s = reopen(t, made(t, s, meta.Remove{ID: volumeID(40)})); len(s.Branches(volumeID(1))) > 0 && record(s, 40).Life == meta.Live {
		t.Error("the branch cannot be removed")
	}
}
