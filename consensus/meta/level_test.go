package meta_test

import (
	"errors"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

// Both levels have limits on extended attributes. A group at the first one computes what release
// 0.1 does.
func TestLevel_ExtendedAttributes(t *testing.T) {
	value := func(name string, bytes int) meta.SetXattr {
		return meta.SetXattr{ID: volumeID(3), Name: name, Value: strings.Repeat("x", bytes)}
	}
	s := made(t, meta.NewGroup(meta.GroupNamespace), makeFile(3, "f"), value("a", meta.MaxXattrBytes-1))
	apply(t, s, value("a", meta.MaxXattrBytes), meta.CodeLimit)
	apply(t, s, value("b", 0), meta.CodeLimit)
	reopen(t, s)

	made(t, s, meta.SetLevel{Level: meta.LevelXattrs}, meta.SetLevel{Level: meta.LevelFirst})
	if s.Level() != meta.LevelXattrs {
		t.Errorf("level %d after it was raised to %d", s.Level(), meta.LevelXattrs)
	}
	made(t, s, value("a", meta.MaxXattrBytes), value("b", meta.MaxXattrBytes), value("c", meta.MaxXattrBytes), value("d", meta.MaxXattrBytes-4))
	apply(t, s, value("e", 0), meta.CodeLimit)
	reopen(t, s)

	made(t, s, value("a", 0), value("b", 0), value("c", 0), value("d", 0))
	listed := 4 * 2 // bytes of a list of the names
	for name := strings.Repeat("n", meta.MaxXattrName-3); listed+meta.MaxXattrName+1 <= meta.MaxXattrBytes; listed += meta.MaxXattrName + 1 {
		made(t, s, value(name+string(rune('a'+listed/256%16))+string(rune('a'+listed/4096%16))+"x", 0))
	}
	apply(t, s, value(strings.Repeat("m", meta.MaxXattrBytes-listed), 0), meta.CodeLimit)
	made(t, s, value(strings.Repeat("m", meta.MaxXattrBytes-listed-1), 0))
	reopen(t, s)
}

// A host that does not know a level stops instead of computing something else.
func TestLevel_OfALaterRelease(t *testing.T) {
	command := meta.Command{Op: meta.SetLevel{Level: meta.MaxLevel}}.AppendTo(nil)
	command[len(command)-1]++
	if _, _, err := meta.ParseCommand(command); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a command: got %v, want ErrVersion", err)
	}
	empty, raised := meta.NewGroup(meta.FirstVolumes), made(t, meta.NewGroup(meta.FirstVolumes), meta.SetLevel{Level: meta.MaxLevel})
	state := raised.AppendTo(nil)
	state[len(empty.AppendTo(nil))+7]++
	if _, err := meta.ParseState(state); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a state: got %v, want ErrVersion", err)
	}
}
