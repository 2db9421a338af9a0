package host

import (
	"errors"
	"slices"
	"testing"

	"scstore"
	"scstore/internal/api"
	"scstore/internal/testkit"
)

func TestRemoveVM_LeavesThePortsThatItHasNotCreated(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	ctx, h := t.Context(), f.any()
	f.volume("a1", "web1", api.Placement{})
	for name, subnet := range map[string]string{"before": "10.1.0.0/24", "namesake": "10.2.0.0/24", "own": "10.3.0.0/24", "later": "10.4.0.0/24"} {
		sure(h.CreateNetwork(ctx, api.CreateNetwork{Name: name, Subnet: subnet}))(t)
	}
	want := map[string]api.Port{}
	attach := func(network, port string) {
		want[network] = sure(h.AttachPort(ctx, network, port, api.AttachPort{Disk: "web1"}))(t)
	}
	attach("before", "web1")
	attach("namesake", "try")
	f.vm("a1", api.CreateVM{Name: "try", Volumes: []string{"web1"}, Networks: []string{"own"}})
	attach("later", "try")
	if r := sure(h.RemoveVM(ctx, "try", api.RemoveOptions{}))(t); !slices.Equal(r.RemovedPorts, []string{"own/try"}) {
		t.Errorf("it reports the removal of %v", r.RemovedPorts)
	}
	for network, port := range want {
		if got := sure(h.Network(ctx, network))(t).Ports; len(got) != 1 || got[0].MAC != port.MAC {
			t.Errorf("network %s has %+v, want %+v", network, got, port)
		}
	}
	if got := sure(h.Network(ctx, "own"))(t).Ports; len(got) > 0 {
		t.Errorf("the VM's own port is left: %+v", got)
	}
}

func TestUsers_AnIdleGuestCountsAfterARestartOfItsHost(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1", "b1")
	ctx, a1 := t.Context(), f.hosts["a1"]
	f.try(errors.Join(f.imageOf("kept", pastValue), f.imageOf("replaced", pastValue)))
	sure(f.hosts["b1"].Get(ctx, api.KindImage, "replaced"))(t)
	keeps, loses := qemuUser(t, f.hosts["b1"], api.UserQEMU, "kept", false), qemuUser(t, f.hosts["b1"], api.UserQEMU, "replaced", false)
	back := f.offAndBack("b1")
	if r := sure(a1.Remove(ctx, api.KindImage, "replaced", api.RemoveOptions{}))(t); !slices.Equal(r.Volume.UsersUnknownAt, []string{"b1"}) {
		t.Errorf("the removal does not name the host that is down: %+v", r)
	}
	f.try(f.imageOf("replaced", foreignValue))
	back()
	testkit.Eventually(t, "the guest prevents a removal", func() bool {
		return errors.Is(errOf(a1.Remove(ctx, api.KindImage, "kept", api.RemoveOptions{DryRun: true})), scstore.ErrBusy)
	})
	sure(f.hosts["b1"].Get(ctx, api.KindImage, "replaced"))(t)
	testkit.Eventually(t, "it reads again", func() bool { return keeps.expect(watchedBlock, pastValue) == nil })
	if err := loses.expect(watchedBlock, pastValue); errors.Is(err, errOtherBytes) {
		t.Error(err)
	}
}

func TestUsers_OthersOnlyReadTheDiskOfADomain(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "a1")
	f.volume("a1", "disk", api.Placement{})
	m, domain := mountAt(t, f.any()), qemuUser(t, f.any(), api.UserDomain, "disk", true)
	f.try(domain.write(watchedBlock, presentValue))
	other := nbdUser(t, f.any(), "disk")
	f.try(other.expect(watchedBlock, presentValue))
	if overNBD, inMount := other.write(watchedBlock, foreignValue), errOf(m.Open(t.Context(), inodeIn(t, m, "disk"), true)); overNBD == nil || inMount == nil {
		t.Errorf("got %v and %v, want two refusals", overNBD, inMount)
	}
	f.try(domain.expect(watchedBlock, presentValue))
}
