package meta_test

import (
	"slices"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func protect(n byte, leaseMs int64) meta.Protect {
	p := meta.Placement{Sites: []meta.SiteID{siteA, siteB}, Mode: meta.ModeSync, Failover: meta.FailoverAuto}
	return meta.Protect{ID: volumeID(n), Placement: p, Timing: meta.Timing{DegradeMs: 5000, LeaseMs: leaseMs}}
}

func accept(s *meta.State, n byte) meta.AcceptLease {
	return meta.AcceptLease{ID: volumeID(n), Fence: 1, Revision: s.ProtectionOf(volumeID(n)).Revision}
}

func takeOver(s *meta.State, n byte) meta.TakeOver {
	return meta.TakeOver{ID: volumeID(n), Fence: 1, N: s.Session(diskA)}
}

func succeed(n byte) meta.Succeed {
	return meta.Succeed{ID: volumeID(n), Fence: 2, Position: pos(1, 1), Holder: diskB, Lossless: true, RenewedAtMs: 1, LapsedAtMs: 2,
		TakenAtMs: 3}
}

// protectionOps has one operation of each kind.
var protectionOps = map[string]meta.Op{
	"protect": protect(1, 20_000), "accept_lease": meta.AcceptLease{ID: volumeID(1), Fence: 1, Revision: 2},
	"pin_head":     meta.PinHead{PutPin: meta.PutPin{ID: volumeID(1), Pin: meta.Pin{ID: meta.PinID{1}, Kind: meta.PinJump, Position: pos(1, 1), Disk: diskB, LeaseMs: 9}}},
	"claim_fork":   meta.ClaimFork{ID: volumeID(1), Fence: 2, Disk: diskB},
	"date_in_sync": meta.DateInSync{ID: volumeID(1), AtMs: 9}, "succeed": succeed(1),
}

// leasedVM is vmState with a restart policy, and a lease on each of the VM's volumes.
func leasedVM(t testing.TB, restart meta.VMRestart) *meta.State {
	s, vm := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelFailover}), withSeed(machine(1, 2, 1), 3)
	addVolume(t, s, 2)
	addVolume(t, s, 3)
	vm.Restart = restart
	made(t, s, vm, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, vmReport(1, meta.VMRunning, diskA))
	for _, n := range []byte{1, 2, 3} {
		made(t, made(t, s, protect(n, 5000)), accept(s, n))
	}
	return s
}

func takenOver(t testing.TB) *meta.State {
	s := leasedVM(t, meta.RestartAnywhere)
	return made(t, s, takeOver(s, 1), succeed(1), meta.ReportNoBranch{ID: volumeID(1), Fence: 1, Disk: diskA})
}

func TestProtection_NeedsItsLevel(t *testing.T) {
	for _, op := range protectionOps {
		apply(t, made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelFailover - 1}), op, meta.CodeWrongGroup)
	}
}

func TestTakeOver_WaitsForTheOwnersWord(t *testing.T) {
	s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelFailover}, meta.Renew{Disk: diskA, N: 1}, protect(1, 5000))
	apply(t, s, takeOver(s, 1), meta.CodeNotAuto) // the owner may not know of its lease
	late := accept(s, 1)
	made(t, s, protect(1, 20_000))
	apply(t, s, late, meta.CodeStale)
	measured := takeOver(s, 1)
	made(t, s, accept(s, 1))
	apply(t, s, measured, meta.CodeRenewed) // under another lease
	made(t, s, meta.SetPlacement{ID: volumeID(1), Placement: meta.Placement{Mode: meta.ModeAsync, Failover: meta.FailoverManual}}, protect(1, 20_000))
	apply(t, s, takeOver(s, 1), meta.CodeNotAuto) // it has stopped to renew
	made(t, s, accept(s, 1))
	apply(t, reopen(t, s), takeOver(s, 1), meta.CodeOK)
}

func TestTakeOver_TakesAllDisksOfAMachineOrNone(t *testing.T) {
	s := leasedVM(t, meta.RestartAnywhere)
	made(t, made(t, s, protect(2, 9000)), accept(s, 2))
	apply(t, s, takeOver(s, 1), meta.CodeNotAuto) // another disk has a longer lease
	wantVM(t, s, diskA, meta.VMRunning, 1)
	made(t, s, takeOver(s, 2))
	for _, n := range []byte{1, 2, 3} {
		wantTenure(t, s, n, "", 2, meta.PhaseRevoked)
	}
	made(t, s, succeed(1), succeed(2), succeed(3), succeed(3))
	wantVM(t, reopen(t, s), diskB, meta.VMRunning, 2)
}

func TestTakeOver_StopsAMachineThatRestartsOnlyAtItsHost(t *testing.T) {
	s := leasedVM(t, meta.RestartOnFailure)
	wantVM(t, made(t, s, takeOver(s, 1), succeed(1), succeed(2), succeed(3)), diskB, meta.VMStopped, 1)
}

func TestSucceed_LeavesTheLostSiteOutUnlessNever(t *testing.T) {
	for degradeMs, want := range map[int64][]meta.SiteID{5000: {siteB}, 0: {siteA, siteB}} {
		p := protect(1, 5000)
		p.Timing.DegradeMs = degradeMs
		s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelFailover}, p)
		made(t, s, accept(s, 1), ack(diskB, 1, pos(1, 1), true), meta.JoinInSync{ID: volumeID(1), Fence: 1, Site: siteA}, meta.JoinInSync{ID: volumeID(1), Fence: 1, Site: siteB})
		made(t, s, takeOver(s, 1), succeed(1))
		if _, got := s.PlacementOf(volumeID(1)); !slices.Equal(got, want) || slices.Equal(s.Degraded(), []scstore.VolumeID{volumeID(1)}) != (degradeMs > 0) {
			t.Errorf("degrade after %d ms: in sync are %v, want %v; degraded: %v", degradeMs, got, want, s.Degraded())
		}
	}
}

func TestSucceed_TheReportOutlivesTheFork(t *testing.T) {
	want := meta.Takeover{Fence: 1, From: diskA, To: diskB, Position: pos(1, 1), Lossless: true, Reported: true, RenewedAtMs: 1, LapsedAtMs: 2, TakenAtMs: 3}
	if s := reopen(t, takenOver(t)); s.ProtectionOf(volumeID(1)).Last != want || len(s.Forks(volumeID(1))) > 0 {
		t.Errorf("got %+v, want %+v", s.ProtectionOf(volumeID(1)).Last, want)
	}
}

func TestPinHead_KeepsTheHeadOfItsMoment(t *testing.T) {
	s := made(t, volumeGroup(t), meta.SetLevel{Level: meta.LevelFailover}, commit(1, 1, pos(1, 1), 2), protectionOps["pin_head"])
	made(t, s, commit(1, 1, pos(1, 2), 3), protectionOps["pin_head"])
	if pins := reopen(t, s).Pins(volumeID(1)); len(pins) != 1 || pins[0].Position != pos(1, 2) {
		t.Errorf("pins: %+v", pins)
	}
}
