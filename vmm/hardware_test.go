package vmm

import (
	"errors"
	"slices"
	"testing"

	"scstore"
)

func TestHardware_ANewVMGetsWhatAllHostsShare(t *testing.T) {
	const v2, aes, v3, v4 = "x86-64-v2", "x86-64-v2-aes", "x86-64-v3", "x86-64-v4"
	intel, amd := []string{v2, aes, v3, v4, "pcid", "spec-ctrl", "ssbd"}, []string{v2, aes, v3, "pcid", "ibpb"}
	for _, c := range []struct {
		asked, want string
		others      [][]string
	}{
		{"", "x86-64-v4-pc7.2-r3+pcid+spec-ctrl+ssbd+tpm", nil},
		{"", "x86-64-v3-pc7.2-r3+pcid+tpm", [][]string{amd}},
		{"", "x86-64-v2-pc7.2-r3+tpm", [][]string{amd, {v2}}},
		{aes, "x86-64-v2-aes-pc7.2-r3+pcid+tpm", [][]string{amd}},
		{"Skylake-Server-v4", "Skylake-Server-v4-pc7.2-r3+tpm", nil},
	} {
		if got := (Hardware{Machine: PC, Options: []string{"md-clear", TPM}}).WithCPU(c.asked, Shared(intel, c.others...)).String(); got != c.want {
			t.Errorf("%q with %v: got %s, want %s", c.asked, c.others, got, c.want)
		}
	}
}

func TestGuest_FitsOnlyAHostWithAllParts(t *testing.T) {
	host := Accel{Models: []string{EquippedModel}, Parts: []string{"x86-64-v2", HostCPU, PC, "pcid"}, Processor: "one"}
	for g, fits := range map[Guest]bool{
		{Model: EquippedModel}: true, {Model: "x86-64-v2-pc7.2-r3+pcid"}: true, {Model: "host-pc7.2-r3", Processor: "one"}: true,
		{Model: "x86-64-v3-pc7.2-r3"}: false, {Model: "x86-64-v2-q35-7.2-r3"}: false, {Model: "x86-64-v2-pc7.2-r3+tpm"}: false,
		{Model: "host-pc7.2-r3", Processor: "two"}: false, {Model: "x86-64-v2-pc7.2-r4"}: false, {Model: PlainModel}: false,
	} {
		if err := g.Fits(host); (err == nil) != fits || !fits && !errors.Is(err, scstore.ErrVersion) {
			t.Errorf("%+v: %v", g, err)
		}
	}
}

func FuzzHardwareOf(f *testing.F) {
	for _, name := range []string{CPUModel, PlainModel, EquippedModel, "x86-64-v3-q35-7.2-r3+pcid+tpm", "EPYC-v2-pc10.0-r3"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		h := HardwareOf(name)
		if h.String() != name || len(h.Lacks(h.Needs())) > 0 || h.Revision == Modular && slices.Contains([]byte(h.CPU), ',') {
			t.Errorf("%q is %+v", name, h)
		}
	})
}
