package meta_test

import (
	"net/netip"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/consensus/meta/schedules"
)

var (
	annToken   = accounts.AddToken{Name: "ann", ID: accounts.ID{1}, Token: accounts.Token{Digest: accounts.Digest{1}, Kind: accounts.KindToken, ExpiresAtMs: 9}}
	originsOps = map[string]meta.Op{
		"discard":    meta.Discard{ID: volumeID(1), Holder: diskA, Fence: 1, CreatedAtMs: 7},
		"set_layout": meta.SetVMLayout{ID: vmID(1), Layout: meta.VMLayout{SeedCD: true, UUIDSerials: []scstore.VolumeID{volumeID(1)}}},
		"snapshot_vm": meta.SnapshotVM{ID: vmID(1), Gone: []string{"old"}, Snapshot: meta.VMSnapshot{
			Name: "pre", Hardware: meta.VMHardware{CPUModel: "model", Bus: "scsi"}, Disks: []meta.VMSnapshotDisk{{Volume: volumeID(1), Position: pos(1, 1)}},
		}},
		"set_rule_by": meta.SetRuleBy{SetRule: meta.SetRule{Network: "blue", Rule: meta.Rule{Group: "g", Deny: true, Peer: netip.MustParsePrefix("0.0.0.0/0"), By: scstore.RankAdmin}}},
		"set_policy_by": schedules.SetPolicyBy{SetPolicy: schedules.SetPolicy{Policy: schedules.Policy{
			Name: "p/", Sites: []meta.SiteID{siteA}, By: schedules.Ranks{Sites: scstore.RankClusterAdmin},
		}}},
		"derive_token": accounts.DeriveToken{AddToken: accounts.AddToken{Name: "ann", ID: accounts.ID{1}, Token: accounts.Token{
			Digest: accounts.Digest{2}, Kind: accounts.KindToken, ExpiresAtMs: 9, Parent: annToken.Token.Digest,
		}}},
	}
)

func TestOrigins_NeedTheirLevelAndAreStored(t *testing.T) {
	stored := func(s *meta.State, names ...string) *meta.State {
		for _, name := range names {
			apply(t, s, originsOps[name], meta.CodeWrongGroup)
		}
		for _, name := range names {
			made(t, s, meta.SetLevel{Level: meta.LevelOrigins}, originsOps[name])
		}
		read, err := meta.ParseState(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		return read
	}
	if vm, _ := stored(leasedVM(t, meta.RestartNo), "set_layout", "snapshot_vm").VM(vmID(1)); !vm.Layout.SeedCD || len(vm.Snapshots) != 1 || vm.Snapshots[0].Bus != "scsi" {
		t.Errorf("read %+v", vm)
	}
	s := made(t, networksState(t), meta.SetLevel{Level: meta.LevelOrigins - 1}, accounts.AddUser{ID: accounts.ID{1}, Name: "ann"}, annToken)
	s = stored(s, "set_rule_by", "set_policy_by", "derive_token")
	n, _ := s.Network("blue")
	_, child, _ := s.Accounts().TokenUser(accounts.Digest{2})
	if p := s.Schedules().Policy("p/"); n.Rules[0].By != scstore.RankAdmin || p.By.Sites != scstore.RankClusterAdmin || child.Parent != annToken.Token.Digest {
		t.Errorf("read %+v, %+v, %+v", n.Rules, p, child)
	}
}

func TestDiscard_RemovesOnlyTheRecordThatWasSeen(t *testing.T) {
	s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelOrigins})
	r, _ := s.Get(volumeID(1))
	seen := meta.Discard{ID: r.ID, Holder: r.Holder, Fence: r.Fence, CreatedAtMs: r.CreatedAtMs}
	moved, back, replaced := seen, seen, seen
	moved.Holder, back.Fence, replaced.CreatedAtMs = diskB, r.Fence+2, r.CreatedAtMs+1
	for _, op := range []meta.Discard{moved, back, replaced} {
		apply(t, s, op, meta.CodeStale)
	}
	if r, _ := made(t, s, seen).Get(r.ID); r.Life != meta.Tombstone {
		t.Errorf("it is %+v", r)
	}
}

func childOfAnn(n, parent int) accounts.DeriveToken {
	op := accounts.DeriveToken{AddToken: tokenOfAnn(n, accounts.KindToken, 9)}
	op.Token.Parent, op.Token.CreatedAtMs = tokenOfAnn(parent, accounts.KindToken, 9).Token.Digest, 0
	return op
}
