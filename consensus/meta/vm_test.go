package meta_test

import (
	"errors"
	"testing"

	"scstore"
	"scstore/consensus/meta"
)

func vmID(n byte) meta.VMID { return meta.VMID{0: 0xb0, 15: n} }

// machine is a VM with these volumes, which restarts when it fails.
func machine(n byte, volumes ...byte) meta.CreateVM {
	vm := meta.VM{
		ID: vmID(n), Name: "prod/web1", CPUs: 2, CPUModel: "x86-64-v2", MemoryBytes: 1 << 30, Restart: meta.RestartOnFailure, CreatedAtMs: 1_800_000_000_000,
		Wanted: meta.VMStopped,
	}
	for _, v := range volumes {
		vm.Disks = append(vm.Disks, meta.VMDisk{Volume: volumeID(v), Made: true})
	}
	return meta.CreateVM{VM: vm}
}

// withSeed is a VM that boots the kernel on a seed.
func withSeed(o meta.CreateVM, volume byte) meta.CreateVM {
	o.Seed, o.Kernel, o.Arguments = volumeID(volume), true, "console=ttyS0"
	return o
}

func vmReport(run uint64, state meta.RunState, disk meta.DiskID) meta.ReportVM {
	return meta.ReportVM{ID: vmID(1), Report: meta.VMReport{Run: run, State: state, Disk: disk, Detail: "killed"}}
}

// changed returns the change of VM 1 to these disks, with every setting.
func changed(revision uint64, volumes ...byte) meta.ChangeVM {
	vm := machine(1, volumes...).VM
	vm.Wanted, vm.Revision, vm.Settings = 0, revision, meta.VMSettings{
		Bus: meta.VMSCSI, NIC: meta.VME1000E, Boot: meta.VMCDROM, CD: volumeID(9), Cards: []string{"", "blue"}, Keys: "ssh-ed25519 AAAA",
		Description: "the shop", Tags: []string{"a", "b"}, Autostart: 3,
	}
	return meta.ChangeVM{VM: vm}
}

func vmCommands() map[string]meta.Op {
	return map[string]meta.Op{
		"change_vm": changed(7, 1, 2),
		"name_vm":   meta.NameVM{VMName: meta.VMName{Name: "prod/web1", ID: vmID(1), Group: 2}},
		"unname_vm": meta.UnnameVM{Name: "prod/web1", ID: vmID(1)},
		"create_vm": withSeed(machine(1, 3), 4),
		"remove_vm": meta.RemoveVM{ID: vmID(1)},
		"set_vm":    meta.SetVM{ID: vmID(1), Wanted: meta.VMMoving},
		"report_vm": vmReport(1, meta.VMFailed, diskA),
	}
}

// vmState has a VM of two disks and a seed that runs at disk a.
func vmState(t testing.TB) *meta.State {
	s := volumeGroup(t)
	addVolume(t, s, 2)
	addVolume(t, s, 3)
	return made(t, s, withSeed(machine(1, 2, 1), 3), meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, vmReport(1, meta.VMRunning, diskA))
}

// vmNames is a namespace with the name of a VM.
func vmNames(t testing.TB) *meta.State {
	return made(t, meta.NewGroup(meta.GroupNamespace), meta.NameVM{Name: "prod/web1", ID: vmID(1), Group: 2})
}

// wantVM checks where a VM is and what it should do.
func wantVM(t *testing.T, s *meta.State, disk meta.DiskID, wanted meta.RunState, run uint64) {
	t.Helper()
	vm, ok := s.VM(vmID(1))
	if !ok || vm.Disk != disk || vm.Wanted != wanted || vm.Run != run {
		t.Fatalf("the VM is at %q, state %d, run %d; want %q, %d, %d", vm.Disk, vm.Wanted, vm.Run, disk, wanted, run)
	}
}

func TestVM_AVolumeHasOneVMAndStays(t *testing.T) {
	s := vmState(t)
	addVolume(t, s, 4)
	apply(t, s, withSeed(machine(1, 2, 1), 3), meta.CodeOK) // again
	apply(t, s, machine(1, 4), meta.CodeIDTaken)
	apply(t, s, machine(2, 4, 1), meta.CodeVMDisk)
	apply(t, s, machine(2, 9), meta.CodeNoVolume)
	apply(t, s, meta.Remove{ID: volumeID(3)}, meta.CodeVMDisk)
	apply(t, s, meta.Freeze{ID: volumeID(1), To: 3, N: 1}, meta.CodeVMDisk)
	if vm, ok := s.VMOf(volumeID(3)); !ok || vm.ID != vmID(1) || len(s.VMs()) != 1 {
		t.Errorf("volume 3 is of %v", vm.ID)
	}
	apply(t, s, meta.RemoveVM{ID: vmID(1)}, meta.CodeVMRuns)
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMStopped})
	apply(t, s, meta.RemoveVM{ID: vmID(1)}, meta.CodeVMRuns) // its host has not stopped it yet
	made(t, s, vmReport(1, meta.VMStopped, diskA), meta.RemoveVM{ID: vmID(1)}, meta.Remove{ID: volumeID(3)})
	apply(t, s, meta.RemoveVM{ID: vmID(1)}, meta.CodeNoVM)
}

func TestVM_DisksOfSeveralOwnersAreRefused(t *testing.T) {
	s := volumeGroup(t)
	made(t, s, volume(2), meta.OpenFence{ID: volumeID(2), Holder: diskB})
	apply(t, s, machine(1, 1, 2), meta.CodeVMApart)
}

// The entry that hands the disks over moves the VM and starts it there.
func TestVM_MovesWithItsDisks(t *testing.T) {
	s := vmState(t)
	apply(t, s, intent(1, diskA, diskB, 1, 2, 3), meta.CodeVMRuns)
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMMoving})
	apply(t, s, intent(1, diskA, diskB, 1, 2, 3), meta.CodeVMRuns) // not stopped yet
	made(t, s, vmReport(1, meta.VMStopped, diskA))
	wantVM(t, s, diskA, meta.VMMoving, 1)
	apply(t, s, intent(1, diskA, diskB, 1, 2), meta.CodeVMTogether)
	made(t, s, intent(1, diskA, diskB, 1, 2, 3))
	apply(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMStopped}, meta.CodeMoving)
	made(t, s, meta.HandOff{ID: moveID(1), To: diskB, Volumes: []meta.Handed{handed(1, 1, pos(1, 1), 2), handed(2, 1, pos(1, 1), 2), handed(3, 1, pos(1, 1), 2)}})
	wantVM(t, s, diskB, meta.VMRunning, 2)
	apply(t, s, vmReport(2, meta.VMRunning, diskA), meta.CodeStale)
	made(t, s, vmReport(2, meta.VMRunning, diskB))
}

func TestVM_RunsAgainWhereItWasAfterACancelledMove(t *testing.T) {
	for name, end := range map[string]meta.Op{"cancelled": meta.Cancel{ID: moveID(1)}, "dropped": meta.DropIntent{ID: moveID(1)}, "the target's host is gone": meta.RemoveDisk{Disk: diskB}} {
		t.Run(name, func(t *testing.T) {
			s := made(t, vmState(t), meta.SetVM{ID: vmID(1), Wanted: meta.VMMoving}, vmReport(1, meta.VMStopped, diskA), intent(1, diskA, diskB, 1, 2, 3), end)
			wantVM(t, s, diskA, meta.VMRunning, 2)
		})
	}
	s := made(t, vmState(t), meta.SetVM{ID: vmID(1), Wanted: meta.VMMoving}, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning})
	wantVM(t, s, diskA, meta.VMRunning, 1) // it had not stopped yet
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMMoving}, vmReport(1, meta.VMStopped, diskA), meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning})
	wantVM(t, s, diskA, meta.VMRunning, 2)
}

// A run that migrates continues where the disks are, whatever is decided.
func TestVM_MigratesWhileItRuns(t *testing.T) {
	handOff := meta.HandOff{ID: moveID(1), To: diskB, Volumes: []meta.Handed{handed(1, 1, pos(1, 1), 2), handed(2, 1, pos(1, 1), 2), handed(3, 1, pos(1, 1), 2)}}
	for name, c := range map[string]struct {
		end  meta.Op
		disk meta.DiskID
	}{"handed off": {handOff, diskB}, "cancelled": {meta.Cancel{ID: moveID(1)}, diskA}, "dropped": {meta.DropIntent{ID: moveID(1)}, diskA}} {
		t.Run(name, func(t *testing.T) {
			s := made(t, vmState(t), meta.SetVM{ID: vmID(1), Wanted: meta.VMMigrating}, intent(1, diskA, diskB, 1, 2, 3))
			apply(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, meta.CodeMoving)
			made(t, s, c.end)
			wantVM(t, s, c.disk, meta.VMRunning, 1)
			made(t, s, vmReport(1, meta.VMRunning, c.disk))
		})
	}
	s := made(t, vmState(t), meta.SetVM{ID: vmID(1), Wanted: meta.VMMigrating}, vmReport(1, meta.VMStopped, diskA))
	wantVM(t, s, diskA, meta.VMStopped, 1) // the guest has shut down meanwhile
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMMigrating})
	wantVM(t, s, diskA, meta.VMStopped, 1)
}

func TestVM_PolicyDecidesWhatFollowsAFailure(t *testing.T) {
	s := vmState(t)
	made(t, s, vmReport(1, meta.VMFailed, diskA))
	wantVM(t, s, diskA, meta.VMRunning, 2)
	apply(t, s, vmReport(1, meta.VMFailed, diskA), meta.CodeStale)
	made(t, s, vmReport(2, meta.VMStopped, diskA))
	wantVM(t, s, diskA, meta.VMStopped, 2)
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning})
	wantVM(t, s, diskA, meta.VMRunning, 3)

	once := machine(2, 4)
	once.Restart = meta.RestartNo
	addVolume(t, s, 4)
	made(t, s, once, meta.SetVM{ID: vmID(2), Wanted: meta.VMRunning}, meta.ReportVM{ID: vmID(2), Report: meta.VMReport{Run: 1, State: meta.VMFailed, Disk: diskA}})
	if vm, _ := s.VM(vmID(2)); vm.Wanted != meta.VMStopped || vm.Run != 1 {
		t.Errorf("after a failure without a restart: state %d, run %d", vm.Wanted, vm.Run)
	}
}

// After a promote of one disk the VM is nowhere, until the others have followed.
func TestVM_IsWhereAllItsDisksAre(t *testing.T) {
	s := volumeGroup(t)
	addVolume(t, s, 2)
	acked(t, s, diskB, 1, pos(1, 1), true, meta.CodeOK)
	made(t, s, machine(1, 1, 2), meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, meta.Revoke{ID: volumeID(1), Fence: 1})
	wantVM(t, s, "", meta.VMRunning, 2)
	made(t, s, meta.Promote{ID: volumeID(1), Fence: 2, Position: pos(1, 1), Holder: diskB}, meta.Revoke{ID: volumeID(2), Fence: 1})
	wantVM(t, s, "", meta.VMRunning, 2)
	apply(t, s, vmReport(2, meta.VMRunning, diskB), meta.CodeStale)
}

// A guest that waits at the target of a migration knows of writes that a promoted disk may lack. It
// must not continue there.
func TestVM_APromoteEndsItsRun(t *testing.T) {
	for restart, wanted := range map[meta.VMRestart]meta.RunState{meta.RestartOnFailure: meta.VMRunning, meta.RestartNo: meta.VMStopped} {
		s := volumeGroup(t)
		acked(t, s, diskB, 1, pos(1, 1), true, meta.CodeOK)
		vm := machine(1, 1)
		vm.Restart = restart
		made(t, s, vm, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, vmReport(1, meta.VMRunning, diskA), meta.SetVM{ID: vmID(1), Wanted: meta.VMMigrating},
			intent(1, diskA, diskB, 1), meta.Revoke{ID: volumeID(1), Fence: 1}, meta.Promote{ID: volumeID(1), Fence: 2, Position: pos(1, 1), Holder: diskB})
		run := uint64(1)
		if wanted == meta.VMRunning {
			run = 2
		}
		wantVM(t, s, diskB, wanted, run)
		if vm, _ := s.VM(vmID(1)); vm.Report.Run != 1 || vm.Report.State != meta.VMFailed {
			t.Errorf("the log says of its run: %+v", vm.Report)
		}
	}
}

func TestVM_NamesAreUnique(t *testing.T) {
	s := meta.NewGroup(meta.GroupNamespace)
	first := meta.VMName{Name: "prod/web1", ID: vmID(1), Group: 2}
	made(t, s, meta.NameVM{VMName: first}, meta.NameVM{VMName: first}, makeFolder(2, "prod"))
	if r := apply(t, s, meta.NameVM{Name: "prod/web1", ID: vmID(2), Group: 3}, meta.CodeNameTaken); !errors.Is(r.Err(), scstore.ErrExists) {
		t.Errorf("a name in use: %v", r.Err())
	}
	made(t, s, meta.UnnameVM{Name: "prod/web1", ID: vmID(2)})
	if got, ok := s.VMName("prod/web1"); !ok || got != first {
		t.Errorf("got %+v, want %+v", got, first)
	}
	made(t, s, meta.UnnameVM{Name: "prod/web1", ID: vmID(1)})
	if _, ok := s.VMName("prod/web1"); ok {
		t.Error("a removed name is there")
	}
}

func TestGolden_AVMChangesFromItsLevelOn(t *testing.T) {
	s := volumeGroup(t)
	addVolume(t, s, 2)
	addVolume(t, s, 3)
	other := machine(2, 3)
	made(t, s, machine(1, 1), other, meta.SetVM{ID: vmID(1), Wanted: meta.VMRunning}, vmReport(1, meta.VMRunning, diskA))
	apply(t, s, changed(0, 1, 2), meta.CodeWrongGroup)
	made(t, s, meta.SetLevel{Level: meta.LevelDevices})
	apply(t, s, changed(0, 1, 3), meta.CodeVMDisk)
	apply(t, s, changed(0, 1, 8), meta.CodeNoVolume)
	smaller := changed(0, 1, 2)
	smaller.CPUs = 1
	apply(t, s, smaller, meta.CodeOK)
	apply(t, s, smaller, meta.CodeStale)
	golden(t, "v1/state_changed_vm", s.AppendTo(nil))
	s = reopen(t, s)
	wantVM(t, s, diskA, meta.VMRunning, 1)
	apply(t, s, meta.Remove{ID: volumeID(2)}, meta.CodeVMDisk)
	uses := func(want uint32) {
		t.Helper()
		vm, _ := s.VM(vmID(1))
		if cpus, _ := vm.Uses(); cpus != want || vm.Description != "the shop" {
			t.Errorf("it uses %d processors, want %d: %+v", cpus, want, vm)
		}
	}
	uses(2) // its process still has them
	made(t, s, meta.SetVM{ID: vmID(1), Wanted: meta.VMMigrating})
	apply(t, s, changed(1, 1), meta.CodeMoving)
	made(t, s, vmReport(1, meta.VMStopped, diskA))
	uses(1)
	made(t, s, changed(1, 1), meta.Remove{ID: volumeID(2)})
}
