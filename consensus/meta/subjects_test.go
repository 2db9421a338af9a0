package meta_test

import (
	"reflect"
	"testing"

	"scstore/consensus/meta"
)

func TestSubjects_OneOfALevelIsAbsentBelowIt(t *testing.T) {
	name := meta.NameVM{Name: "web1", ID: vmID(1), Group: meta.FirstVolumes}
	below := made(t, meta.NewGroup(meta.GroupNamespace), meta.SetLevel{Level: meta.MaxLevel})
	with := len(below.AppendTo(nil))

	t.Cleanup(meta.RequireLevel(name, meta.MaxLevel+1))
	if got := below.Apply(meta.Command{Op: name}).Code; got != meta.CodeWrongGroup {
		t.Errorf("below its level: got %v, want %v", got, meta.CodeWrongGroup)
	}
	if got := len(reopen(t, below).AppendTo(nil)); got >= with {
		t.Errorf("snapshot of %d bytes below its level, want fewer than %d", got, with)
	}

	t.Cleanup(meta.RequireLevel(name, meta.MaxLevel))
	if _, ok := reopen(t, made(t, below, name)).VMName("web1"); !ok {
		t.Error("at its level, a snapshot lacks its record")
	}
}

// TestSubjects_AreOnlyReachedByQueries: Go drops a method that two embedded types have, without an error.
func TestSubjects_AreOnlyReachedByQueries(t *testing.T) {
	state := reflect.TypeFor[*meta.State]()
	for field := range state.Elem().Fields() {
		if field.IsExported() {
			t.Errorf("State exports the field %s", field.Name)
		}
		if !field.Anonymous {
			continue
		}
		for query := range reflect.PointerTo(field.Type).Methods() {
			if _, ok := state.MethodByName(query.Name); !ok {
				t.Errorf("State lacks %s of %v: another subject has this name too", query.Name, field.Type)
			}
		}
	}
}
