package vswitch_test

import (
	"fmt"
	"testing"

	"scstore/net/filter"
	"scstore/net/vswitch"
)

func TestWith_AddsAPortAndLeavesTheOldTable(t *testing.T) {
	guarded := db
	guarded.Policy = &filter.Policy{}
	before := table(web)
	after := before.With(blue, guarded).With(blue, far)
	inspect := func(in *vswitch.Table, from, to vswitch.Port) vswitch.Action {
		return vswitch.NewInspector().Inspect(in, blue, from.MAC, data(t, from, to, 100)).Action
	}
	if inspect(before, web, db) != vswitch.Drop || inspect(after, web, db) != vswitch.Deliver || inspect(after, db, far) != vswitch.Send {
		t.Error("frames do not follow the table that they are inspected with")
	}
	if after.Guard(blue, db.MAC).Policy != guarded.Policy || before.Guard(blue, db.MAC).Policy != nil {
		t.Error("the policy of the new port is missing, or in the old table")
	}
	if after.With(blue, port("web1", 9, here)) != nil || after.With(blue, port("other", 4, here)) != nil || after.With(99, db) != nil {
		t.Error("a port was added with a name or an address that is taken, or without a network")
	}
	for n := range byte(vswitch.MaxAdded + 1) {
		if before = before.With(blue, port(fmt.Sprint("p", n), 10+n, here)); (before == nil) != (n == vswitch.MaxAdded) {
			t.Fatalf("after %d ports: %v", n, before)
		}
	}
}
