package guests

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Process is a QEMU that somebody else has started on this machine, or the command scstore nbd attach. Both have
// the state of a disk in memory, and connect again when their host is back.
type Process struct {
	PID      int
	Birth    string // distinguishes it from other processes that have had or will have this id
	Domain   string // its name in libvirt; empty if libvirt has not started it
	UUID     string // of that domain
	Device   string // that scstore nbd attach serves; empty for QEMU
	Incoming bool   // it was started to receive a running guest
}

// String names the process for people.
func (p Process) String() string {
	if p.Device != "" {
		return fmt.Sprintf("device %s (pid %d)", p.Device, p.PID)
	}
	if p.Domain != "" {
		return fmt.Sprintf("libvirt domain %q (pid %d)", p.Domain, p.PID)
	}
	return fmt.Sprintf("QEMU (pid %d)", p.PID)
}

// Identify describes a process, if it is one of these.
func Identify(pid int) (p Process, ok bool) {
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // empty if there is no such process
	if p, ok = parseCommand(strings.Split(string(line), "\x00")); ok {
		p.PID, p.Birth = pid, birthOf(pid)
	}
	return p, p.Birth != ""
}

// uuid keeps a process from putting commands for virsh into its own command line.
var uuid = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

func parseCommand(argv []string) (p Process, ok bool) {
	device := slices.IndexFunc(argv, func(arg string) bool { return strings.HasPrefix(arg, "/dev/nbd") })
	if device >= 0 && slices.Contains(argv, "nbd") && slices.Contains(argv, "attach") {
		return Process{Device: argv[device]}, true
	}
	if program := filepath.Base(argv[0]); !strings.HasPrefix(program, "qemu-system-") && program != "qemu-kvm" && program != "kvm" {
		return p, false
	}
	option := func(name string) string {
		if i := slices.Index(argv, name); i >= 0 && i+1 < len(argv) {
			return argv[i+1]
		}
		return ""
	}
	if name, byLibvirt := strings.CutPrefix(option("-name"), "guest="); byLibvirt && uuid.MatchString(option("-uuid")) {
		p.Domain, p.UUID = strings.ReplaceAll(strings.TrimSuffix(name, ",debug-threads=on"), ",,", ","), option("-uuid")
	}
	p.Incoming = option("-incoming") != ""
	return p, true
}

// Alive reports whether the process still runs.
func (p Process) Alive() bool { return birthOf(p.PID) == p.Birth }

var bootID = sync.OnceValue(func() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, the start time has to do
	return strings.TrimSpace(string(id))
})

// birthOf returns the boot and the start time of a process, or "" if it has ended. See proc_pid_stat(5).
func birthOf(pid int) string {
	const state, startTime = 0, 19 // among the fields after the name, which may contain anything
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	if len(fields) <= startTime || fields[state] == "Z" {
		return ""
	}
	return bootID() + "-" + fields[startTime]
}
