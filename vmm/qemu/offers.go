package qemu

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"scstore/internal/base/confine"
	"scstore/vmm"
)

// askTimeout limits a QEMU that is only asked what it has.
const askTimeout = time.Minute

// unfit matches the models that differ between hosts, and those of 32 bits.
var unfit = regexp.MustCompile(`^(base|max|host|486|pentium\d?|athlon|coreduo|n270|qemu32|kvm32)(-v\d+)?$`)

// processor is what QEMU says about the processors that it can give guests here.
type processor struct {
	Model struct {
		Props map[string]any // true for each feature
	}
	models []namedModel
}

type namedModel struct {
	Name    string
	Lacking []string `json:"unavailable-features"`
}

func (p *processor) has(feature string) bool { return p.Model.Props[feature] == true }

// parts returns the levels, options and models of vmm.Hardware that it allows.
func (p *processor) parts() []string {
	list := []string{vmm.HostCPU}
	for _, l := range vmm.Levels {
		if slices.ContainsFunc(l.Features, func(f string) bool { return !p.has(f) }) {
			break
		}
		list = append(list, l.Name)
	}
	list = append(list, slices.DeleteFunc(slices.Clone(vmm.CPUOptions), func(f string) bool { return !p.has(f) })...)
	for _, m := range p.models {
		if len(m.Lacking) == 0 && !unfit.MatchString(m.Name) {
			list = append(list, m.Name)
		}
	}
	return list
}

// digest is the same for hosts between which a guest with vmm.HostCPU can move.
func (p *processor) digest() string {
	features := slices.DeleteFunc(slices.Sorted(maps.Keys(p.Model.Props)), func(f string) bool { return !p.has(f) })
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, p.Model.Props["vendor"], p.Model.Props["family"], p.Model.Props["model"], features)))
}

// describe adds what guests can have on this host.
func (a *abilities) describe(ctx context.Context) error {
	var cpu processor
	var machines []struct{ Name string }
	if err := a.ask(ctx, func(s session) error {
		return errors.Join(s.call("query-machines", nil, &machines), s.call("query-cpu-definitions", nil, &cpu.models),
			s.call("query-cpu-model-expansion", options{"type": "full", "model": options{"name": "max"}}, &cpu))
	}); err != nil {
		return err
	}
	has := func(h vmm.Hardware) bool { return slices.Contains(machines, struct{ Name string }{machineOf(h)}) }
	a.Models = slices.DeleteFunc(slices.Clone(fixedModels), func(name string) bool { return !has(vmm.HardwareOf(name)) })
	a.Parts, a.Processor = append(cpu.parts(), vmm.Windows, vmm.Family25), cpu.digest()
	for _, machine := range vmm.Machines {
		if has(vmm.Hardware{Revision: vmm.Modular, Machine: machine}) {
			a.Parts = append(a.Parts, machine)
		}
	}
	nets, err := a.help(ctx, "-netdev", "help")
	a.Cards, a.Vendor, a.Unconfined = nets["dgram"], vendor(), a.missing
	return err
}

// installed adds what may be installed or allowed at any time.
func (h *Hypervisor) installed(a abilities) *abilities {
	a.PostCopy, a.Parts = a.canFault(), slices.Clip(a.Parts)
	if _, err := exec.LookPath(tpmProgram); err == nil && h.o.OpenDisk != nil {
		a.Parts, a.TPMRemedy = append(a.Parts, vmm.TPM), apparmorRemedy(h.system, h.o.Dir)
	}
	if _, err := findOVMF(0, true); err == nil {
		a.Parts = append(a.Parts, vmm.SecureBoot)
	}
	return &a
}

// ask calls f with the monitor of a QEMU without a guest.
func (a *abilities) ask(ctx context.Context, f func(session) error) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ours, theirs, err := socketPair()
	if err != nil {
		return err
	}
	defer ours.Close()
	var complaint bytes.Buffer
	cmd := exec.CommandContext(ctx, program, "-accel", a.Name, "-M", "none", "-nodefaults", "-no-user-config", "-display", "none",
		"-chardev", "socket,id=monitor,fd=3", "-mon", "chardev=monitor,mode=control")
	cmd.ExtraFiles, cmd.Stderr, cmd.WaitDelay = []*os.File{theirs}, &complaint, time.Second
	if err := errors.Join(a.startProbe(cmd, a.trial()), theirs.Close()); err != nil {
		return fmt.Errorf("start %s: %w", program, err)
	}
	s := newSession(ours)
	if err = s.call("qmp_capabilities", nil, nil); err == nil {
		err = f(s)
	}
	_ = s.send("quit", nil) // else it is killed
	cancel()
	if _ = cmd.Wait(); err != nil {
		return fmt.Errorf("ask %s what it has: %s: %w", program, lastLine(complaint.Bytes(), "no answer"), err)
	}
	return nil
}

// trial is the policy of a QEMU without a folder.
func (c confinement) trial() confine.Policy {
	p := c.policy("")
	p.User = trialUser
	return p
}

// output runs QEMU to its end.
func (c confinement) output(cmd *exec.Cmd, p confine.Policy) ([]byte, error) {
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &out, time.Second
	err := c.startProbe(cmd, p)
	if err == nil {
		err = cmd.Wait()
	}
	return out.Bytes(), err
}

// help returns the first word of each line that QEMU prints.
func (c confinement) help(ctx context.Context, args ...string) (map[string]bool, error) {
	text, err := c.output(exec.CommandContext(ctx, program, args...), c.trial())
	if err != nil {
		return nil, fmt.Errorf("run %s %s: %w", program, strings.Join(args, " "), err)
	}
	list := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		name, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		list[name] = true
	}
	return list, nil
}

// vendor returns who made this host's processor; empty if that is unknown.
var vendor = sync.OnceValue(func() string {
	text, _ := os.ReadFile("/proc/cpuinfo") // as documented
	for line := range strings.Lines(string(text)) {
		if key, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(key) == "vendor_id" {
			return strings.TrimSpace(value)
		}
	}
	return ""
})
