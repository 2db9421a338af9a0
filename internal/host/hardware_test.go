package host

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/vmm"
)

// olderCPU is a hypervisor on a processor without x86-64-v3.
type olderCPU struct{ vmm.Hypervisor }

func (o olderCPU) Check(ctx context.Context) (vmm.Accel, error) {
	a, err := o.Hypervisor.Check(ctx)
	a.Parts = slices.DeleteFunc(slices.Clone(a.Parts), func(part string) bool { return vmm.LevelOf(part) > vmm.LevelOf("x86-64-v2-aes") })
	return a, err
}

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
	f.vm("a1", api.CreateVM{Name: "chosen", VMSettings: api.VMSettings{CPU: "x86_64-V3"}})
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
