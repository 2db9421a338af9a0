package meta_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files anew")

// goldenCommands holds one command of each kind.
func goldenCommands() map[string]meta.Command {
	protected := func(seq uint64, op meta.Op) meta.Command {
		return meta.Command{ID: meta.CommandID{Client: clientID(7), Seq: seq}, Op: op}
	}
	base := image(1)
	digest := scstore.Digest(bytes.Repeat([]byte{0xd1, 0x6e}, 16))
	return map[string]meta.Command{
		"open_session":         protected(0, meta.OpenSession{}),
		"create_volume":        protected(1, volume(2)),
		"create_volume_cloned": protected(2, clone(3, base)),
		"create_image":         protected(3, base),
		"remove_id":            {Op: meta.Remove{ID: volumeID(2)}},
		"forget":               protected(5, meta.Forget{ID: volumeID(2)}),
		"open_fence":           protected(7, meta.OpenFence{ID: volumeID(3), Holder: "disk-5f3c"}),
		"commit_epoch":         protected(1<<40, meta.CommitEpoch{ID: volumeID(3), Fence: 2, Parent: pos(1, 20), Epoch: 21, Digest: digest}),
		"resize":               protected(9, meta.Resize{ID: volumeID(3), SizeBytes: 1 << 40}),
	}
}

// clusterCommands holds one command of each kind that came with groups.
func clusterCommands() map[string]meta.Command {
	digest := scstore.Digest(bytes.Repeat([]byte{0xd1, 0x6e}, 16))
	print := meta.Fingerprint(bytes.Repeat([]byte{0xf1, 0x6e}, 16))
	id, other := volumeID(3), volumeID(4)
	pin := meta.Pin{ID: meta.PinID{15: 5}, Kind: meta.PinJump, Position: pos(2, 21), Disk: diskB, LeaseMs: 60_000}
	commitOp := meta.CommitEpoch{ID: id, Fence: 2, Parent: pos(1, 20), Epoch: 21, Digest: digest}
	report := meta.Ack{Disk: diskB, Seq: 3<<32 | 7, Items: []meta.AckItem{{ID: id, Position: pos(2, 21), Complete: true}, {ID: other, Position: pos(1, 2)}}}
	list := map[string]meta.Op{
		"batch": meta.Batch{Ops: []meta.Op{commitOp, report}},
		"expire": meta.Expire{Lapses: []meta.Lapse{
			{Kind: meta.LeaseToken, Token: meta.TokenHash(digest), Renewal: 3, LeftMs: 1_200_000},
			{Kind: meta.LeaseMove, Move: moveID(1), Renewal: 4},
			{Kind: meta.LeasePin, Volume: id, Pin: meta.PinID{15: 5}, Renewal: 5},
		}},
		"set_level":        meta.SetLevel{Level: meta.LevelXattrs},
		"set_cluster":      meta.SetCluster{Cluster: meta.Cluster{ID: meta.ClusterID{15: 9}, Incarnation: 2}},
		"set_site":         meta.SetSite{Site: meta.Site{Name: siteA, Voters: []meta.DiskID{diskA, diskB}}},
		"remove_site":      meta.RemoveSite{Name: siteA},
		"add_host":         meta.AddHost{Disk: diskA, Name: "alpha", Site: siteA, Witness: true, Fingerprint: print, Addresses: []string{"10.0.0.1:7400", "alpha.example:7400"}},
		"update_host":      meta.UpdateHost{Disk: diskA, Active: true, Fingerprint: print, Addresses: []string{"10.0.0.2:7400"}},
		"boot":             meta.Boot{Disk: diskA, N: 3, Nonce: [16]byte{1, 2, 3}},
		"add_token":        meta.AddToken{Hash: meta.TokenHash(digest), Site: siteA, LeaseMs: 600_000},
		"use_token":        meta.UseToken{Hash: meta.TokenHash(digest), Disk: diskB},
		"alloc_replica":    meta.AllocReplica{Group: 2, Disk: diskA},
		"free_replica":     meta.FreeReplica{Group: 2, Disk: diskA},
		"remove_disk":      meta.RemoveDisk{Disk: diskA},
		"admit_disk":       meta.AdmitDisk{Disk: diskA, Site: siteA},
		"ack":              report,
		"complete":         meta.Complete{Disk: diskB, Seq: 8, ID: id, Position: pos(2, 21)},
		"release":          meta.Release{Disk: diskB, Seq: 9, ID: id, Position: pos(1, 20), Lost: true},
		"set_placement":    meta.SetPlacement{ID: id, Placement: meta.Placement{Sites: []meta.SiteID{siteA, siteB}, Mode: meta.ModeSync, Failover: meta.FailoverAuto, MaxLagMs: 1_000}},
		"leave_in_sync":    meta.LeaveInSync{ID: id, Fence: 2, Site: siteB},
		"join_in_sync":     meta.JoinInSync{ID: id, Fence: 2, Site: siteB},
		"put_pin":          meta.PutPin{ID: id, Pin: pin},
		"drop_pin":         meta.DropPin{ID: id, Pin: pin.ID},
		"intent":           intent(1, diskA, diskB, 3, 4),
		"drop_intent":      meta.DropIntent{ID: moveID(1)},
		"hand_off":         meta.HandOff{ID: moveID(1), To: diskB, Volumes: []meta.Handed{handed(3, 1, pos(1, 20), 21), handed(4, 1, pos(1, 1), 2)}},
		"cancel":           meta.Cancel{ID: moveID(1)},
		"revoke":           meta.Revoke{ID: id, Fence: 2},
		"promote":          meta.Promote{ID: id, Fence: 3, Position: pos(1, 20), Holder: diskB, Loss: meta.Loss{Epochs: 1, Bytes: 4096, Extents: 1, Seconds: 2}},
		"register_branch":  branch(8, pos(0, 1), pos(1, 6)),
		"report_no_branch": meta.ReportNoBranch{ID: id, Fence: 2, Disk: diskA},
		"snapshot":         meta.Snapshot{ID: id, Name: "before-upgrade", Position: pos(2, 21), CreatedAtMs: 1_800_000_000_000},
		"delete_snapshot":  meta.DeleteSnapshot{ID: id, Name: "before-upgrade"},
		"add_ref":          meta.AddRef{Base: id, Ref: meta.Ref{Clone: other, Position: pos(2, 21), Group: 3, AddedAtMs: 1_800_000_000_000}},
		"drop_ref":         meta.DropRef{Base: id, Clone: other},
		"rollback":         meta.Rollback{ID: id, Snapshot: "before-upgrade", Fence: 2, Parent: pos(2, 21), Epoch: 22, Digest: digest},
		"renew":            meta.Renew{Disk: diskA, N: 7},
		"take_over":        meta.TakeOver{ID: id, Fence: 2, N: 7},
		"freeze":           meta.Freeze{ID: id, To: 3, N: 1},
		"unfreeze":         meta.Unfreeze{ID: id, N: 1},
		"import":           meta.Import{From: 2, N: 1, Record: "opaque here"},
		"drop_import":      meta.DropImport{ID: id, N: 1},
		"forward":          meta.Forward{ID: id, N: 1},
		"activate":         meta.Activate{ID: id, N: 1},
		"drop_forward":     meta.DropForward{ID: id},
		"relink":           meta.Relink{ID: id, From: 2, To: 3},
	}
	maps.Copy(list, treeCommands())
	maps.Copy(list, netCommands())
	maps.Copy(list, vmCommands())
	maps.Copy(list, accountOps)
	maps.Copy(list, scheduleOps)
	maps.Copy(list, protectionOps)
	maps.Copy(list, originsOps)
	list["set_origin"] = meta.SetOrigin{ID: id, Snapshot: "before-upgrade"}
	maps.Copy(list, routingOps)
	maps.Copy(list, promiseOps)
	maps.Copy(list, pastOps)
	list["keep_first_bytes"] = firstBytes(1, 40)
	list["join_member"] = meta.JoinMember{ID: id, Fence: 3, Disk: diskB, Head: pos(3, 9), OwnerBoot: 4, DiskBoot: 5}
	list["adopt"] = meta.Adopt{Succeed: succeed(1), From: diskC, Members: []meta.DiskID{diskB, diskC}, ByCluster: true}
	list["place_on_hosts"] = meta.PlaceOnHosts{Place: withExtra(inRoom(1, 3, siteB).Place, siteB)}
	list["replace_authority"] = meta.ReplaceAuthority{After: 2, Certificate: "certificate"}
	list["settle_authority"] = meta.SettleAuthority{Generation: 3}
	list["tie"] = tie(diskA, 1, 2)
	list["expire_maintenance"] = meta.Expire{Lapses: []meta.Lapse{{Kind: meta.LeaseMaintenance, Renewal: 6, LeftMs: 9}}}
	list["set_identity"] = setIdentity
	list["renew_replica"] = meta.RenewReplica{Group: 2, Disk: diskA, Old: 3}
	list["put"] = put("flavor/1", 3, "{}")
	commands := map[string]meta.Command{}
	for name, op := range list {
		commands[name] = meta.Command{Op: op}
	}
	return commands
}

// TestGolden_EveryKindHasAFile: a kind without one could change unseen.
func TestGolden_EveryKindHasAFile(t *testing.T) {
	seen := map[byte]bool{}
	for _, c := range goldenCommands() {
		seen[c.AppendTo(nil)[5]] = true
	}
	for _, c := range clusterCommands() {
		seen[c.AppendTo(nil)[5]] = true
	}
	kinds := 0
	for k := range byte(255) {
		if meta.NewOp(k) != nil {
			kinds++
			if !seen[k] {
				t.Errorf("kind %d, %T, has no golden file", k, meta.NewOp(k))
			}
		}
	}
	if kinds != len(seen) {
		t.Errorf("%d kinds, %d with a file", kinds, len(seen))
	}
}

// made applies operations that must not be refused.
func made(t testing.TB, s *meta.State, list ...meta.Op) *meta.State {
	t.Helper()
	for _, op := range list {
		if r := s.Apply(meta.Command{Op: op}); r.Code != meta.CodeOK {
			t.Fatalf("%T%+v: %v", op, op, r.Err())
		}
	}
	return s
}

// namesState is a namespace that has something of everything.
func namesState(t testing.TB) *meta.State {
	s := made(t, meta.NewGroup(meta.GroupNamespace),
		meta.SetCluster{ID: meta.ClusterID{15: 9}, Incarnation: 2},
		meta.SetSite{Name: siteA},
		meta.SetSite{Name: siteB},
		addHost(diskA, "alpha", siteA), addHost(diskB, "beta", siteB), addHost(diskC, "gamma", siteB),
		meta.SetSite{Name: siteA, Voters: []meta.DiskID{diskA}},
		meta.Boot{Disk: diskA, N: 3, Nonce: [16]byte{1}},
		meta.AddToken{Hash: meta.TokenHash{1}, Site: siteA, LeaseMs: 600_000},
		meta.UseToken{Hash: meta.TokenHash{1}, Disk: diskB},
		meta.AllocReplica{Group: 2, Disk: diskA}, meta.AllocReplica{Group: 2, Disk: diskB},
		meta.RemoveDisk{Disk: "disk-d"},
		makeFolder(2, "prod"), makeFile(3, "web1"), makeFile(4, "gone"),
		meta.Link{Folder: volumeID(2), Name: "web1", ID: volumeID(3), AtNs: 7},
		meta.SetXattr{ID: volumeID(3), Name: "user.a", Value: "b", AtNs: 8},
		meta.Make{Folder: volumeID(2), Name: "current", Inode: scstore.Inode{ID: volumeID(5), Type: scstore.FileSymlink, Mode: 0o777, Target: "web1"}, AtNs: 9},
		meta.Unlink{Folder: scstore.RootFolder, Name: "gone", Open: true, AtNs: 10},
	)
	open(s, clientID(7))
	s.Apply(meta.Command{ID: meta.CommandID{Client: clientID(7), Seq: 1}, Op: meta.Unlink{Folder: volumeID(2), Name: "nothing"}})
	return s
}

// volumesState is the state of a group of volumes that has something of everything.
func volumesState(t testing.TB) *meta.State {
	s := made(t, meta.NewGroup(meta.FirstVolumes),
		meta.AdmitDisk{Disk: diskA, Site: siteA}, meta.AdmitDisk{Disk: diskB, Site: siteB}, meta.AdmitDisk{Disk: diskC, Site: siteB},
		image(9), clone(10, image(9)),
		volume(1),
		meta.OpenFence{ID: volumeID(1), Holder: diskA},
		commit(1, 1, pos(0, 0), 1),
		meta.Snapshot{ID: volumeID(1), Name: "s", Position: pos(1, 1), CreatedAtMs: 3},
		meta.CreateVolume{ID: volumeID(2), SizeBytes: 8 * scstore.BlockSize, Base: volumeID(1), BasePosition: pos(1, 1)},
		commit(1, 1, pos(1, 1), 2),
		ack(diskB, 1, pos(1, 2), true),
		commit(1, 1, pos(1, 2), 3),
		meta.Revoke{ID: volumeID(1), Fence: 1},
		meta.Promote{ID: volumeID(1), Fence: 2, Position: pos(1, 2), Holder: diskB, Loss: meta.Loss{Epochs: 1}},
		branch(8, pos(1, 2), pos(1, 5)),
		meta.SetPlacement{ID: volumeID(1), Placement: meta.Placement{Sites: []meta.SiteID{siteA, siteB}, Mode: meta.ModeSync, Failover: meta.FailoverAuto, MaxLagMs: 9}},
		meta.JoinInSync{ID: volumeID(1), Fence: 2, Site: siteB},
		commit(1, 2, pos(1, 2), 1),
		meta.Rollback{ID: volumeID(1), Snapshot: "s", Fence: 2, Parent: pos(2, 1), Epoch: 2, Digest: scstore.Digest{5}},
		meta.PutPin{ID: volumeID(1), Pin: meta.Pin{ID: meta.PinID{1}, Kind: meta.PinRead, Position: pos(1, 1), Disk: diskC, LeaseMs: 90_000}},
		intent(1, diskB, diskA, 1),
		meta.HandOff{ID: moveID(1), To: diskA, Volumes: []meta.Handed{handed(1, 2, pos(2, 2), 3)}},
		volume(3),
		meta.OpenFence{ID: volumeID(3), Holder: diskC},
		commit(3, 1, pos(0, 0), 1),
		ack(diskA, 1, pos(2, 3), false),
		intent(2, diskC, diskA, 3),
		meta.Renew{Disk: diskC, N: 4},
		volume(4), meta.Remove{ID: volumeID(4)},
		meta.RemoveDisk{Disk: "disk-d"},
	)
	open(s, clientID(7))
	s.Apply(meta.Command{ID: meta.CommandID{Client: clientID(7), Seq: 1}, Op: meta.Cancel{ID: moveID(1)}})
	return s
}

// golden compares b with a file of hexadecimal digits, 32 bytes a line.
// name has its version.
func golden(t *testing.T, name string, b []byte) {
	t.Helper()
	goldenIn(t, ".", name, b)
}

// folderOf returns the folder of the package that declares an operation.
func folderOf(op meta.Op) string {
	return "." + strings.TrimPrefix(reflect.TypeOf(op).PkgPath(), "scstore/consensus/meta")
}

// goldenIn is golden for the files of a subject.
func goldenIn(t *testing.T, folder, name string, b []byte) {
	t.Helper()
	path := filepath.Join(folder, "testdata", "golden", name+".hex")
	var text strings.Builder
	for line := range slices.Chunk(b, 32) {
		text.WriteString(hex.EncodeToString(line) + "\n")
	}
	if *rewrite {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text.String() != string(want) {
		t.Errorf("%s:\ngot\n%swant\n%s", path, text.String(), want)
	}
}

func TestGolden_Commands(t *testing.T) {
	for name, c := range goldenCommands() {
		if err := c.Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		b := c.AppendTo(nil)
		goldenIn(t, folderOf(c.Op), "v1/"+name, b)
		got, rest, err := meta.ParseCommand(append(b, "rest"...))
		if err != nil || !reflect.DeepEqual(got, c) || string(rest) != "rest" {
			t.Errorf("%s: parse: %+v, rest %q, %v", name, got, rest, err)
		}
	}
}

func TestGolden_ClusterCommands(t *testing.T) {
	for name, c := range clusterCommands() {
		if err := c.Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		b := c.AppendTo(nil)
		goldenIn(t, folderOf(c.Op), "v1/"+name, b)
		got, rest, err := meta.ParseCommand(append(b, "rest"...))
		if err != nil || !reflect.DeepEqual(got, c) || string(rest) != "rest" {
			t.Errorf("%s: parse: %+v, rest %q, %v", name, got, rest, err)
		}
		for cut := range b {
			if _, _, err := meta.ParseCommand(b[:cut]); !errors.Is(err, scstore.ErrCorrupt) {
				t.Errorf("%s cut at %d: got %v, want ErrCorrupt", name, cut, err)
			}
		}
	}
}

// goldenResult has parts in its parts, as the result of a batch of reports has.
func goldenResult() meta.Result {
	return meta.Result{Code: meta.CodeOK, Each: []meta.Result{
		{Code: meta.CodeFenced, ID: volumeID(1), Fence: 3, Position: pos(3, 4)},
		{Code: meta.CodeOK, Each: []meta.Result{{Code: meta.CodeUnknownPosition, ID: volumeID(2)}, {Code: meta.CodeOK, Number: 7}}},
		{Code: meta.CodeHandedOff, Outcome: meta.OutcomeHandedOff},
	}}
}

func TestGolden_Result(t *testing.T) {
	want := goldenResult()
	b := want.AppendTo(nil)
	golden(t, "v1/result", b)
	got, rest, err := meta.ParseResult(append(b, "rest"...))
	if err != nil || !got.Equal(want) || string(rest) != "rest" {
		t.Errorf("parse: %+v, rest %q, %v", got, rest, err)
	}
	for cut := range b {
		if _, _, err := meta.ParseResult(b[:cut]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("cut at %d: got %v, want ErrCorrupt", cut, err)
		}
	}
	newer := meta.Result{Code: 250}.AppendTo(nil)
	if _, _, err := meta.ParseResult(newer); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a code of a newer release: got %v, want ErrVersion", err)
	}
}

func TestParseCommand_PortsOfALaterReleaseAreRefused(t *testing.T) {
	b := clusterCommands()["hand_off"].AppendTo(nil)
	b[len(b)-1] = 1
	if _, _, err := meta.ParseCommand(b); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("got %v, want ErrVersion", err)
	}
}

func TestGolden_State(t *testing.T) {
	for name, s := range map[string]*meta.State{
		"names": namesState(t), "volumes": volumesState(t), "names_empty": meta.NewGroup(meta.GroupNamespace), "volumes_empty": meta.NewGroup(meta.FirstVolumes),
		"annex": annexState(t), "taken_over": takenOver(t), "schedules": schedulesState(t), "transient": made(t, volumesState(t), meta.SetLevel{Level: meta.LevelSchedule}, scheduleOps["mark_disk"]),
		"accounts": accountsState(t), "vms": vmState(t), "vm_names": vmNames(t), "promises": promisesState(t), "past": pastState(t), "ties": tiedState(t), "settings": settingsState(t), "level": made(t, vmState(t), meta.SetLevel{Level: meta.LevelXattrs}),
	} {
		golden(t, "v1/state_"+name, s.AppendTo(nil))
		reopen(t, s)
	}
}

func TestParseCommand_Damage(t *testing.T) {
	good := goldenCommands()["create_volume"].AppendTo(nil)
	for cut := range good {
		if _, _, err := meta.ParseCommand(good[:cut]); !errors.Is(err, scstore.ErrCorrupt) {
			t.Errorf("cut at %d: got %v, want ErrCorrupt", cut, err)
		}
	}
	for at, want := range map[int]error{0: scstore.ErrCorrupt, 4: scstore.ErrVersion, 5: scstore.ErrVersion, 6: scstore.ErrCorrupt, 32: scstore.ErrCorrupt} {
		bad := slices.Clone(good)
		bad[at] += 0xf0
		if _, _, err := meta.ParseCommand(bad); !errors.Is(err, want) {
			t.Errorf("byte %d changed: got %v, want %v", at, err, want)
		}
	}
}

func TestParseState_Damage(t *testing.T) {
	for _, good := range [][]byte{namesState(t).AppendTo(nil), volumesState(t).AppendTo(nil), vmState(t).AppendTo(nil)} {
		for cut := range good {
			if _, err := meta.ParseState(good[:cut]); !errors.Is(err, scstore.ErrCorrupt) {
				t.Errorf("cut at %d: got %v, want ErrCorrupt", cut, err)
			}
		}
	}
	good := namesState(t).AppendTo(nil)
	if _, err := meta.ParseState(append(slices.Clone(good), 0)); !errors.Is(err, scstore.ErrCorrupt) {
		t.Errorf("a byte too many: got %v, want ErrCorrupt", err)
	}
	newer := slices.Clone(good)
	newer[4] = 99
	if _, err := meta.ParseState(newer); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("newer version: got %v, want ErrVersion", err)
	}
}

func FuzzParseCommand(f *testing.F) {
	f.Add(meta.Command{Op: exported(f)}.AppendTo(nil))
	for _, c := range goldenCommands() {
		f.Add(c.AppendTo(nil))
	}
	for _, c := range clusterCommands() {
		f.Add(c.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, rest, err := meta.ParseCommand(b)
		if err != nil {
			return
		}
		if !bytes.Equal(append(c.AppendTo(nil), rest...), b) {
			t.Fatalf("%+v: another encoding", c)
		}
		based := meta.NewGroup(2)
		based.Apply(meta.Command{Op: meta.CreateVolume{ID: volumeID(7), SizeBytes: scstore.BlockSize, Base: volumeID(1), BasePosition: pos(0, 1)}})
		third := meta.NewGroup(3)
		third.Apply(meta.Command{Op: meta.RemoveDisk{Disk: diskB}})
		for _, s := range []*meta.State{third, based, namesState(t), volumesState(t), networksState(t), vmState(t), promisesState(t), settingsState(t), pastState(t), tiedState(t)} {
			s.Apply(c)
			reopen(t, s)
		}
	})
}

func FuzzParseState(f *testing.F) {
	f.Add(meta.NewGroup(meta.GroupNamespace).AppendTo(nil))
	f.Add(namesState(f).AppendTo(nil))
	f.Add(volumesState(f).AppendTo(nil))
	f.Add(networksState(f).AppendTo(nil))
	f.Add(vmState(f).AppendTo(nil))
	f.Add(accountsState(f).AppendTo(nil))
	f.Add(schedulesState(f).AppendTo(nil))
	f.Add(takenOver(f).AppendTo(nil))
	f.Add(vmNames(f).AppendTo(nil))
	f.Add(promisesState(f).AppendTo(nil))
	f.Add(pastState(f).AppendTo(nil))
	f.Add(tiedState(f).AppendTo(nil))
	f.Add(settingsState(f).AppendTo(nil))
	f.Add(gatewayState(f).AppendTo(nil))
	f.Add(made(f, networksState(f), meta.SetLevel{Level: meta.MaxLevel}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := meta.ParseState(b)
		if err != nil {
			return
		}
		if !bytes.Equal(s.AppendTo(nil), b) {
			t.Fatal("another encoding")
		}
		reopen(t, s)
		for _, c := range goldenCommands() { // what was accepted can be used
			s.Apply(c)
		}
		for _, c := range clusterCommands() {
			s.Apply(c)
		}
		reopen(t, s)
	})
}

func FuzzParseResult(f *testing.F) {
	f.Add(goldenResult().AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, rest, err := meta.ParseResult(b)
		if err != nil {
			return
		}
		if !bytes.Equal(append(r.AppendTo(nil), rest...), b) {
			t.Fatalf("%+v: another encoding", r)
		}
		_ = r.Err()
	})
}
