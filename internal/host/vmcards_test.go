package host

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"

	"scstore/internal/api"
	"scstore/internal/compute/seed"
)

// A guest with cloud-init takes an address on its first card only, or none, unless it is told. So each
// VM with a card has a seed, also without user data.
func TestSeed_ConfiguresEveryCard(t *testing.T) {
	h := serveHost(t, Options{hypervisor: pretend(t)})
	ctx := t.Context()
	if _, err := h.CreateVolume(ctx, api.CreateVolume{Name: "disk", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	for name, subnet := range map[string]string{"blue": "10.1.0.0/24", "green": "10.2.0.0/24"} {
		if _, err := h.CreateNetwork(ctx, api.CreateNetwork{Name: name, Subnet: subnet}); err != nil {
			t.Fatal(err)
		}
	}
	vm, err := h.CreateVM(ctx, api.CreateVM{Name: "web1", Volumes: []string{"disk"}, CPUs: 1, MemoryBytes: 1 << 20, Networks: []string{"blue", "green"}})
	if err != nil {
		t.Fatal(err)
	}
	if len(vm.Nets) != 2 || len(vm.Disks) != 2 || !vm.Disks[1].Seed {
		t.Errorf("the VM has %+v and %+v", vm.Nets, vm.Disks)
	}
	x, err := h.Exports.Open(ctx, "web1.seed")
	if err != nil {
		t.Fatal(err)
	}
	content := make([]byte, x.Device.Size())
	_, err = x.Device.ReadAt(content, 0, nil)
	r, opened := seed.Open(bytes.NewReader(content))
	if err := errors.Join(err, opened, x.Close()); err != nil {
		t.Fatal(err)
	}
	var config struct {
		Version   int
		Ethernets map[string]struct {
			Match map[string]string
			DHCP4 bool
		}
	}
	if r.File("user-data") == nil || r.File("meta-data") == nil { // without them cloud-init ignores the rest
		t.Error("the seed lacks files")
	}
	if err := json.NewDecoder(r.File("network-config")).Decode(&config); err != nil {
		t.Fatal(err)
	}
	cards, err := h.Cards(vm.Disks[0].ID)
	if err != nil || config.Version != 2 || len(config.Ethernets) != 2 {
		t.Fatalf("the configuration is %+v, %v", config, err)
	}
	for i, name := range []string{"eth0", "eth1"} {
		if e := config.Ethernets[name]; e.Match["macaddress"] != cards[i].MAC() || !e.DHCP4 {
			t.Errorf("%s is %+v; its card has the address %s", name, e, cards[i].MAC())
		}
	}
	if removed, err := h.RemoveVM(ctx, "web1", api.RemoveOptions{}); err != nil || len(removed.Removed) != 1 {
		t.Errorf("removed %+v, %v", removed, err)
	}
}
