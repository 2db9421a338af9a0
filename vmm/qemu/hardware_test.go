package qemu

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"scstore/vmm"
)

// Running guests depend on the rows without family-25.
func TestCPU_OnlyNewHardwareLeavesFamily15OfAMD(t *testing.T) {
	const v2, intel = "qemu64,+cx16,+lahf-lm,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3,", "GenuineIntel"
	const milan = "family=25,model=1,stepping=1,"
	for _, c := range []struct{ model, accel, vendor, want string }{
		{vmm.EquippedModel, vmm.KVM, vmm.AMD, v2},
		{"x86-64-v2-pc7.2-r3+amd-ssbd", vmm.KVM, vmm.AMD, v2 + "+amd-ssbd,"},
		{"x86-64-v2-pc7.2-r3+amd-ssbd+family-25", vmm.KVM, vmm.AMD, v2 + "+amd-ssbd," + milan},
		{"x86-64-v2-pc7.2-r3+family-25+ssbd", vmm.KVM, intel, v2 + "+ssbd,"},
		{"x86-64-v2-pc7.2-r3+family-25", emulation, intel, v2 + milan},
	} {
		if got := cpuAt(vmm.HardwareOf(c.model), c.accel, c.vendor); got != c.want+"enforce" {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestCPU_TheVendorsOfEmulatedModelsAreThoseOfQEMU(t *testing.T) {
	a := abilities{Name: emulation}
	if err := a.ask(t.Context(), func(s session) error {
		var models []namedModel
		if err := s.call("query-cpu-definitions", nil, &models); err != nil || len(models) < 20 {
			t.Errorf("%d models: %v", len(models), err)
		}
		for _, m := range models {
			name := m.Name
			if name == "max" {
				name = vmm.HostCPU
			} else if unfit.MatchString(name) || strings.Contains(name, "-v") {
				continue
			}
			var cpu processor
			if err := s.call("query-cpu-model-expansion", options{"type": "full", "model": options{"name": m.Name}}, &cpu); err != nil {
				return err
			}
			if got := vmm.VendorOf(name+"-pc7.2-r3", emulation, "the host's"); got != cpu.Model.Props["vendor"] {
				t.Errorf("%s: got %q, and QEMU says %q", name, got, cpu.Model.Props["vendor"])
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// QEMU refuses to start with an option that it lacks, and the emulator has no controls against Spectre.
func TestStart_AnEmulatorBootsAVMThatWasMadeForKVM(t *testing.T) {
	h, s := open(t, t.TempDir()), spec(1)
	host := &abilities{Name: emulation}
	if err := host.describe(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.probes.found, h.probes.running = host, make(chan struct{}) // so that it tries no KVM
	s.CPUModel = "x86-64-v2-pc7.2-r3+amd-ssbd+family-25+md-clear"
	if err := h.Start(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	var family int
	if err := h.machine(id).command(t.Context(), "qom-get", options{"path": "/machine/unattached/device[0]", "property": "family"}, &family); err != nil || family != 25 {
		t.Errorf("its processor is of family %d: %v", family, err)
	}
	if now, err := h.Spec(t.Context(), id); err != nil || now.CPUModel != "x86-64-v2-pc7.2-r3+family-25" || now.Recorded != s.CPUModel {
		t.Errorf("it runs as %+v, %v", now, err)
	}
}

func TestStart_QEMUMayOpenAsManyFilesAsTheSystemAllows(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	h := open(t, t.TempDir())
	if err := errors.Join(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: min(1024, limit.Max/2), Max: limit.Max}), h.Start(t.Context(), spec(1))); err != nil {
		t.Fatal(err)
	}
	pid, err := peer(h.machine(id).console.conn)
	limits, unread := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid))
	if want := fmt.Sprintf(`open files +%d +%[1]d `, limit.Max); !regexp.MustCompile(want).Match(limits) {
		t.Errorf("want %s in %s: %v", want, limits, errors.Join(err, unread))
	}
}
