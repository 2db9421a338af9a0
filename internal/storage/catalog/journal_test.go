package catalog

import (
	"bytes"
	"reflect"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func someRecords() []meta.Op {
	id := scstore.VolumeID{1}
	return []meta.Op{
		meta.Make{Folder: scstore.RootFolder, Name: "f", Inode: scstore.Inode{ID: id, Type: scstore.FileRegular, Mode: 0o644}, AtNs: 1},
		meta.SetAttr{ID: id, Set: meta.AttrUID, UID: 7, AtNs: 2},
		meta.Unlink{Folder: scstore.RootFolder, Name: "f", ID: id, AtNs: 3},
	}
}

// TestJournal_EndsBeforeWhatIsNotWhole: whatever a power loss leaves of the last record, the ones before it count.
func TestJournal_EndsBeforeWhatIsNotWhole(t *testing.T) {
	want := someRecords()
	var b []byte
	var ends []int
	for _, op := range want {
		b = appendRecord(b, op)
		ends = append(ends, len(b))
	}
	if got := parseJournal(b); !reflect.DeepEqual(got, want) {
		t.Fatalf("read %+v, want %+v", got, want)
	}
	for n := range b {
		whole := 0
		for whole < len(ends) && ends[whole] <= n {
			whole++
		}
		flipped := bytes.Clone(b)
		flipped[n] ^= 1
		if cut, damaged := parseJournal(b[:n]), parseJournal(flipped); len(cut) != whole || len(damaged) != whole {
			t.Errorf("%d and %d records before byte %d, want %d", len(cut), len(damaged), n, whole)
		}
	}
}

func FuzzJournal(f *testing.F) {
	var b []byte
	for _, op := range someRecords() {
		b = appendRecord(b, op)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var again []byte
		ops := parseJournal(b)
		for _, op := range ops {
			again = appendRecord(again, op)
		}
		if got := parseJournal(again); !reflect.DeepEqual(got, ops) {
			t.Errorf("%+v is written and read as %+v", ops, got)
		}
	})
}
