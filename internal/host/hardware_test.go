package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/testkit"
	"scstore/vmm"
)

// olderCPU is a hypervisor on a processor without x86-64-v3.
type olderCPU struct{ vmm.Hypervisor }

func (o olderCPU) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return vmm.LevelOf(part) > vmm.LevelOf("x86-64-v2-aes") })
	return a, err
}

//test:slow
func TestHardware_AVMGetsWhatItsHostsShareAndGoesToNoneWithLess(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) {
		if o.Name == "b1" {
			o.hypervisor = olderCPU{o.hypervisor}
		}
	}}).open([]string{"a1", "b1", "c1"})
	ctx, a1 := t.Context(), f.hosts["a1"]
	sure(a1.SetPolicy(ctx, api.SetPolicy{Name: "new/", Sites: &[]string{"a", "c"}}))(t)
	f.vm("a1", api.CreateVM{Name: "any"})
	f.vm("a1", api.CreateVM{Name: "new/confined"})
	f.vm("a1", api.CreateVM{Name: "chosen", CPU: "x86_64-V3"})
	for name, atLeastV3 := range map[string]bool{"any": false, "new/confined": true, "chosen": true} {
		if cpu := sure(a1.StartVM(ctx, name))(t).CPU; (vmm.LevelOf(cpu) >= vmm.LevelOf("x86-64-v3")) != atLeastV3 || cpu == "x86-64-v2" {
			t.Errorf("%s has %s", name, cpu)
		}
	}

	for _, req := range []api.Migrate{{To: "b", DryRun: true}, {To: "b"}, {To: "b", Cold: true}} {
		if done, err := a1.MigrateVM(ctx, "chosen", req, nil); !errors.Is(err, scstore.ErrVersion) || !strings.Contains(err.Error(), "x86-64-v3") || len(done.Steps) > 0 {
			t.Errorf("%+v: got %+v, %v", req, done, err)
		}
	}
	for _, l := range sure(a1.Evacuation(ctx, "a", ""))(t).VMs {
		if slices.Contains(l.To, "b/b1") != (l.VM == "any") {
			t.Errorf("%s may go to %v", l.VM, l.To)
		}
	}
	sure(a1.MigrateVM(ctx, "any", api.Migrate{To: "b"}, nil))(t)

	if vm := sure(a1.ChangeVM(ctx, "chosen", api.ChangeVM{CPU: "auto"}))(t); !slices.Equal(vm.Pending, []string{"hardware"}) {
		t.Errorf("pending: %v", vm.Pending)
	}
	if _, err := a1.MigrateVM(ctx, "chosen", api.Migrate{To: "b"}, nil); !errors.Is(err, scstore.ErrVersion) {
		t.Errorf("a guest that still has the old processor: %v", err)
	}
	sure(a1.MigrateVM(ctx, "chosen", api.Migrate{To: "b", Cold: true}, nil))(t)
}

// accelerated is a hypervisor on an Intel processor, with KVM and what that adds, or without.
type accelerated struct {
	vmm.Hypervisor
	name string
}

func (o accelerated) Accel(meta.VMID) vmm.Accel { return vmm.Accel{Name: o.name} }

func (o accelerated) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	a.Name, a.Vendor = o.name, "GenuineIntel"
	if a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return slices.Contains(vmm.CPUOptions, part) }); o.name == vmm.KVM {
		a.Parts = append(a.Parts, "pcid", "ssbd")
	}
	return a, err
}

//test:slow
func TestHardware_AHostWithoutKVMWeakensNoVMAndGetsOneOnlyOnRequest(t *testing.T) {
	t.Parallel()
	f := (&fleet{t: t, tune: func(o *Options) {
		o.hypervisor = accelerated{o.hypervisor, map[bool]string{true: "tcg", false: vmm.KVM}[o.Name == "b1"]}
	}}).open([]string{"a1", "b1", "c1"})
	ctx, a1, b1, c1 := t.Context(), f.hosts["a1"], f.hosts["b1"], f.hosts["c1"]
	for to, want := range map[string][]string{"": {"a/a1", "c/c1"}, "b": {"b/b1"}} {
		if got := sure(b1.PlaceVM(ctx, api.PlaceVM{Name: "new", To: to, Prefer: "b/b1", CPUs: 1, MemoryBytes: 1 << 20}))(t).Hosts; !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			t.Errorf("a new server at %q may go to %v, want %v", to, got, want)
		}
	}
	f.vm("a1", api.CreateVM{Name: "fast"})
	if model := sure(a1.StartVM(ctx, "fast"))(t).CPUModel; !strings.HasSuffix(model, "+family-25+pcid+ssbd") {
		t.Errorf("a VM on KVM has %s", model)
	}
	if to := sure(a1.Evacuation(ctx, "a", ""))(t).VMs[0].To; !slices.Equal(to, []string{"c/c1"}) {
		t.Errorf("an evacuation may take it to %v", to)
	}
	vm, group, _ := a1.placer.VM("fast")
	if to := a1.placer.Successors(ctx, vm.Disks[0].Volume, group, []meta.HostID{b1.disk(), c1.disk()}); len(to) != 2 || to[0].Disk != c1.disk() {
		t.Errorf("a takeover goes to %v, not first to c1", to)
	}
	testkit.Eventually(t, "a scheduler that has placed no VM yet knows that b1 emulates", func() bool {
		plan, err := c1.Schedule(ctx, "fast")
		return err == nil && slices.ContainsFunc(plan.Options, func(o api.ScheduleOption) bool { return strings.Contains(o.Why, "b1 has no KVM") })
	})
	if _, err := a1.MigrateVM(ctx, "fast", api.Migrate{To: "b"}, nil); !errors.Is(err, scstore.ErrVersion) || !strings.Contains(err.Error(), "emulates") {
		t.Errorf("a live move from KVM to emulation: %v", err)
	}
	sure(a1.MigrateVM(ctx, "fast", api.Migrate{To: "b", Cold: true}, nil))(t)

	f.vm("b1", api.CreateVM{Name: "slow"})
	sure(b1.StartVM(ctx, "slow"))(t)
	if _, err := b1.MigrateVM(ctx, "slow", api.Migrate{To: "c"}, nil); !errors.Is(err, scstore.ErrVersion) || !strings.Contains(err.Error(), "AuthenticAMD") {
		t.Errorf("a live move from emulation to KVM of another vendor: %v", err)
	}
	sure(b1.MigrateVM(ctx, "slow", api.Migrate{To: "c", Cold: true}, nil))(t)
}

// upgraded is a hypervisor whose release learns vmm.Family25.
type upgraded struct {
	vmm.Hypervisor
	done *atomic.Bool
}

func (o upgraded) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return part == vmm.Family25 && !o.done.Load() })
	return a, err
}

func TestHardware_AVMLeavesFamily15OnlyOnRequest(t *testing.T) {
	t.Parallel()
	var done atomic.Bool
	f := (&fleet{t: t, tune: func(o *Options) { o.hypervisor = upgraded{o.hypervisor, &done} }}).open([]string{"a1"})
	ctx, a1 := t.Context(), f.hosts["a1"]
	f.vm("a1", api.CreateVM{Name: "old", CPU: "x86-64-v2"})
	done.Store(true)
	if h := vmm.HardwareOf(sure(a1.ChangeVM(ctx, "old", api.ChangeVM{CPUs: 2}))(t).CPUModel); h.Has(vmm.Family25) {
		t.Errorf("another change has given it %s", h)
	}
	if h := vmm.HardwareOf(sure(a1.ChangeVM(ctx, "old", api.ChangeVM{NewHardware: true}))(t).CPUModel); !h.Has(vmm.Family25) || h.CPU != "x86-64-v2" {
		t.Errorf("its new hardware is %s", h)
	}
}

// withQEMU10 is a hypervisor that has the machine types of QEMU 10.0 once it has been installed.
type withQEMU10 struct {
	vmm.Hypervisor
	installed *atomic.Bool
}

func (o withQEMU10) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return part == vmm.PC10 || part == vmm.Q35v10 })
	if o.installed.Load() {
		a.Parts = append(a.Parts, vmm.PC10, vmm.Q35v10)
	}
	return a, err
}

func TestHardware_TheNewestMachineTypeOfAllHostsIsForNewVMsAndOnRequest(t *testing.T) {
	t.Parallel()
	installed := map[string]*atomic.Bool{"a1": {}, "b1": {}}
	installed["a1"].Store(true)
	f := (&fleet{t: t, tune: func(o *Options) { o.hypervisor = withQEMU10{o.hypervisor, installed[o.Name]} }}).open([]string{"a1", "b1"})
	ctx, a1 := t.Context(), f.hosts["a1"]
	want := func(name string, change api.ChangeVM, machine string) {
		t.Helper()
		if h := vmm.HardwareOf(sure(a1.ChangeVM(ctx, name, change))(t).CPUModel); h.Machine != machine {
			t.Errorf("after %+v, %s has %s, want the machine type %s", change, name, h, machine)
		}
	}
	f.vm("a1", api.CreateVM{Name: "old"})
	want("old", api.ChangeVM{NewHardware: true}, vmm.PC)
	installed["b1"].Store(true)
	want("old", api.ChangeVM{CPUs: 2}, vmm.PC)
	want("old", api.ChangeVM{CPU: "auto"}, vmm.PC)
	want("old", api.ChangeVM{NewHardware: true}, vmm.PC10)
	f.vm("a1", api.CreateVM{Name: "new", Machine: "q35"})
	want("new", api.ChangeVM{CPUs: 2}, vmm.Q35v10)
	want("new", api.ChangeVM{Machine: "pc"}, vmm.PC10)
}
