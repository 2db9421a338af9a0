package meta_test

import (
	"testing"

	"scstore/consensus/meta"
)

func TestFlatten_FreesTheBaseOfACommittedClone(t *testing.T) {
	s := promisesGroup(t)
	base, clone := record(s, 1), volumeID(9)
	flatten := meta.Flatten{ID: clone, Fence: 1}
	made(t, s,
		meta.Snapshot{ID: base.ID, Name: "s", Position: base.Head},
		meta.CreateVolume{ID: clone, SizeBytes: base.SizeBytes, Base: base.ID, BasePosition: base.Head},
		meta.SetOrigin{ID: clone, Snapshot: "s"},
		meta.OpenFence{ID: clone, Holder: diskA})
	apply(t, s, meta.Flatten{ID: base.ID, Fence: base.Fence}, meta.CodeBadBase)
	apply(t, s, flatten, meta.CodeIncomplete)
	made(t, s, meta.CommitEpoch{ID: clone, Fence: 1, Epoch: 1})
	apply(t, s, meta.Flatten{ID: clone, Fence: 2}, meta.CodeFenced)
	apply(t, s, meta.DeleteSnapshot{ID: base.ID, Name: "s"}, meta.CodeInUse)

	s = reopen(t, made(t, s, flatten, flatten))
	if r := record(s, 9); !r.Flattened() || !r.Base.IsZero() || s.Clones(base.ID) != 0 {
		t.Errorf("the clone is %+v, and its base has %d clones", r, s.Clones(base.ID))
	}
	made(t, s, meta.DeleteSnapshot{ID: base.ID, Name: "s"}, meta.Remove{ID: base.ID})
	reopen(t, s)
}
