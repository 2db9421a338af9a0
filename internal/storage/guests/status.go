package guests

import (
	"encoding/xml"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// Root returns the root folder as the process sees it. libvirt may run in another container than this host.
func (p Process) Root() string { return fmt.Sprintf("/proc/%d/root", p.PID) }

// StatusPath returns the file in which libvirt keeps the state of a running domain, and which it replaces at each change.
func (p Process) StatusPath() string {
	return p.Root() + "/run/libvirt/qemu/" + filepath.Base(p.Domain) + ".xml"
}

// maxStatusBytes limits how much of the file at StatusPath is read.
const maxStatusBytes = 8 << 20

// Arrival reports whether a domain is the destination of a migration whose guest has not arrived yet, and whether that
// has --copy-storage-all or --copy-storage-inc. Neither the hook nor virsh tells that.
func (p Process) Arrival() (awaited, withDisks bool) {
	const copiesStorage = 0x40 | 0x80 // VIR_MIGRATE_NON_SHARED_DISK and VIR_MIGRATE_NON_SHARED_INC
	if p.Domain == "" || !p.Incoming {
		return false, false
	}
	f, err := os.OpenFile(p.StatusPath(), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false, false
	}
	defer f.Close()
	var status struct {
		Job struct {
			Kind  string `xml:"async,attr"`
			Phase string `xml:"phase,attr"`
			Flags string `xml:"flags,attr"`
		} `xml:"job"`
	}
	_ = xml.NewDecoder(io.LimitReader(f, maxStatusBytes)).Decode(&status) // a file in another form has no such job
	flags, _ := strconv.ParseUint(status.Job.Flags, 0, 64)
	awaited = status.Job.Kind == "migration in" && status.Job.Phase == "prepare"
	return awaited, awaited && flags&copiesStorage != 0
}
