package qemu

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"scstore"
	"scstore/vmm"
)

// hardware is all that a guest sees and that its record names with one word: processor, machine type
// and layout of the memory. Both ends of a move need the same. So an entry never changes; a new
// release adds one, and machines keep theirs.
type hardware struct {
	model   string // as in records (vmm.Spec.CPUModel)
	machine string // QEMU's machine type. QEMU drops each after some years
	cpu     string // with enforce, QEMU refuses to start if anything of it is missing here
	// oddBytes is added to the memory. It makes QEMU before 9.0 look for changed pages one by one,
	// which is right when it emulates, and slow: see once.go.
	oddBytes int64
}

// x8664v2 has the level x86-64-v2, which all x86 processors since 2009 have.
const x8664v2 = "qemu64,+cx16,+lahf-lm,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3,enforce"

// models are all hardware, the newest first.
var models = []hardware{
	{model: "x86-64-v2-pc7.2-r2", machine: "pc-i440fx-7.2", cpu: x8664v2},
	{model: vmm.PlainModel, machine: "pc-i440fx-7.2", cpu: x8664v2},
	{model: vmm.CPUModel, machine: "pc-i440fx-6.2", cpu: x8664v2, oddBytes: 8 << 10},
}

// hardwareOf returns the hardware that a record names. Errors: ErrVersion.
func hardwareOf(model string) (*hardware, error) {
	i := slices.IndexFunc(models, func(h hardware) bool { return h.model == model })
	if i < 0 {
		return nil, fmt.Errorf("CPU model %q: %w", model, scstore.ErrVersion)
	}
	return &models[i], nil
}

// offer describes what guests can have on this host.
func offer(ctx context.Context, accel *vmm.Accel) error {
	types, err := help(ctx, "-M")
	if err != nil {
		return err
	}
	for _, h := range models {
		if types[h.machine] {
			accel.Models = append(accel.Models, h.model)
		}
	}
	nets, err := help(ctx, "-netdev")
	accel.Cards, accel.PostCopy, accel.Vendor = nets["dgram"], canFault(), vendor()
	return err
}

// help returns the values that QEMU lists for an option: the first word of each line.
func help(ctx context.Context, option string) (map[string]bool, error) {
	text, err := exec.CommandContext(ctx, program, option, "help").Output()
	if err != nil {
		return nil, fmt.Errorf("ask %s for the values of %s: %w", program, option, err)
	}
	list := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		list[name] = true
	}
	return list, nil
}

// vendor returns who made this host's processor; empty if that is unknown.
func vendor() string {
	text, _ := os.ReadFile("/proc/cpuinfo") // as documented
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "vendor_id" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
