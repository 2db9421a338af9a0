package meta_test

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"scstore/consensus/meta"
)

// A note reaches every host and changes nothing, whatever the group's level. Its encoding and its result
// are those of release 0.1.
func TestNote_ChangesNothing(t *testing.T) {
	text := strings.Repeat("x", meta.MaxNoteBytes)
	for _, level := range []meta.Level{meta.LevelFirst, meta.MaxLevel} {
		s, same := made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: level}), made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: level})
		apply(t, s, meta.Note(text), meta.CodeNoInode)
		apply(t, same, meta.SetAttr{ID: volumeID(9)}, meta.CodeNoInode)
		if !bytes.Equal(s.AppendTo(nil), same.AppendTo(nil)) {
			t.Errorf("level %d: a note changes the state", level)
		}
	}
	const want = "53434d43013b00000000000000000000000000000000000000000000000000000000002773637374" +
		"6f72653a2061206e6f74652e00046e6f74650000000474657874000000000000000000"
	if got := hex.EncodeToString(meta.Command{Op: meta.Note("text")}.AppendTo(nil)); got != want {
		t.Errorf("encoded as %s, want %s", got, want)
	}
	if got, ok := meta.NoteOf(meta.Note("text")); got != "text" || !ok {
		t.Errorf("read back: %q, %v", got, ok)
	}
	if _, ok := meta.NoteOf(meta.SetXattr{ID: volumeID(3), Name: "note", Value: "text"}); ok {
		t.Error("the attribute of a file is taken for a note")
	}
}
