package logtext

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/annex"
)

func logOf(op meta.Op, result meta.Result) []consensus.GroupLog {
	entry := consensus.LogEntry{Decided: true, Commands: []meta.Command{{Op: op}}, Results: []meta.Result{result}}
	return []consensus.GroupLog{{Group: 2, State: meta.NewGroup(2), Entries: []consensus.LogEntry{entry}}}
}

func TestDescribe_HidesSecrets(t *testing.T) {
	const secret = "opensesame"
	var exposed meta.ExposeWith
	exposed.Key = secret
	var token meta.AddToken
	copy(token.Hash[:], secret)
	for _, op := range []meta.Op{
		accounts.AddUser{Name: "ann", Password: secret}, annex.Put{Key: secret, Value: secret}, exposed, token,
		meta.CreateVM{Arguments: secret}, meta.SetXattr{Value: secret}, meta.SetMemo{Text: secret},
	} {
		groups, err := Describe(logOf(op, meta.Result{}), nil, "")
		if text := fmt.Sprint(groups); err != nil || strings.Contains(text, secret) || !strings.Contains(text, hidden) {
			t.Errorf("%T is described as %s: %v", op, text, err)
		}
	}
}

func TestDescribe_SelectsThePartsOfABatchThatConcernAVolume(t *testing.T) {
	db, other, at := scstore.VolumeID{1}, scstore.VolumeID{2}, scstore.Position{Fence: 1, Epoch: 7}
	ok := meta.Result{Code: meta.CodeOK}
	logs := logOf(meta.Batch{Ops: []meta.Op{
		meta.CommitEpoch{ID: other, Fence: 1, Epoch: 3},
		meta.CommitEpoch{ID: db, Fence: 1, Epoch: 8},
		meta.Ack{Disk: "b1", Items: []meta.AckItem{{ID: other}, {ID: db, Position: at, Complete: true}}},
		meta.SetPlacement{ID: db, Placement: meta.Placement{Sites: []meta.SiteID{"b"}, Mode: meta.ModeSync, MaxLagMs: 1500}},
	}}, meta.Result{Code: meta.CodeOK, Each: []meta.Result{ok, {Code: meta.CodeFenced}, ok, ok}})
	saved := map[scstore.VolumeID]string{db: "my\tdb"}
	for _, volume := range []string{"my\tdb", db.String(), "01000000"} {
		groups, err := Describe(logs, saved, volume)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, l := range groups[0].Lines {
			got = append(got, fmt.Sprintf("%s; refused: %v", l.Text, l.Refused != ""))
		}
		if want := []string{
			`the owner of "my\tdb" (01000000) commits position 1.8; refused: true`,
			`host b1 has all data of "my\tdb" (01000000) at position 1.7; refused: false`,
			`set placement: "my\tdb" (01000000), placement {sites [b], mode sync, max lag 1.5s}; refused: false`,
		}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if _, err := Describe(logs, saved, "bd"); !errors.Is(err, scstore.ErrNotFound) {
		t.Errorf("an unknown volume: %v", err)
	}
}
