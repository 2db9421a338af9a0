package qemu

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"scstore/internal/base/confine"
)

const (
	// sandbox is QEMU's filter of system calls: it can neither start programs nor change its user or its priority.
	sandbox = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"
	// trialUser runs the probes. It is also the group of /dev/kvm on hosts that have none for it.
	trialUser    = confine.FirstUser
	faultsDevice = "/dev/userfaultfd"
	faultsSysctl = "/proc/sys/vm/unprivileged_userfaultfd"
)

// confinement is how the processes of this host are confined. The zero value confines nothing.
type confinement struct {
	on      bool // Options.ServeDisks is set, so a process needs nothing outside of its folder
	users   bool
	sandbox bool
	missing []string // as in vmm.Accel.Unconfined
}

// findConfinement tries what this host and its QEMU allow.
func (h *Hypervisor) findConfinement(ctx context.Context) confinement {
	can := confine.Supported()
	c := confinement{on: h.o.ServeDisks != nil}
	c.users = c.on && can.Users
	options, err := c.help(ctx, "-help")
	switch {
	case err != nil && c.users:
		c.users = false
		c.missing = append(c.missing, "QEMU runs as root, because other users cannot start it")
		options, _ = c.help(ctx, "-help") // the probe reports it
	case !c.users && can.Sockets:
		c.missing = append(c.missing, "QEMU runs as the user of scstore")
	case !c.users:
		c.missing = append(c.missing, "QEMU runs as the user of scstore, and can use its API")
	}
	if c.sandbox = options["-sandbox"]; !c.sandbox {
		c.missing = append(c.missing, "this QEMU was built without seccomp")
	}
	if c.users && !can.Network { // without users, the finding above names the greater gap
		c.missing = append(c.missing, "this host allows no network namespaces, so QEMU sees its network devices")
	}
	if !can.Files {
		c.missing = append(c.missing, "this kernel has no Landlock, so QEMU can open all files that its user can")
	}
	return c
}

// start starts QEMU, or a helper of it.
func (c confinement) start(cmd *exec.Cmd, p confine.Policy) error {
	if !c.on {
		return cmd.Start()
	}
	if !c.users {
		p.User = 0
	}
	return confine.Start(cmd, p)
}

// startProbe starts a QEMU that only answers a question. Unlike a guest, it ends with this process.
func (c confinement) startProbe(cmd *exec.Cmd, p confine.Policy) error {
	if !c.on {
		return confine.StartHelper(cmd, nil)
	}
	if !c.users {
		p.User = 0
	}
	return confine.StartHelper(cmd, &p)
}

// policy returns what a process of QEMU may use: its folder, and KVM.
func (c confinement) policy(dir confine.Folder) confine.Policy {
	p := confine.Policy{User: dir.User(), Sockets: string(dir), Write: []string{kvmDevice, faultsDevice}}
	if c.users {
		p.Groups = kvmGroup()
	}
	return p
}

// kvmGroup returns the group that may use KVM. Without udev the device is for root alone, and gets a group here.
func kvmGroup() []uint32 {
	var stat unix.Stat_t
	switch {
	case unix.Stat(kvmDevice, &stat) != nil, stat.Mode&0o006 == 0o006:
		return nil
	case stat.Gid != 0:
		return []uint32{stat.Gid}
	}
	_ = errors.Join(os.Chown(kvmDevice, -1, trialUser), os.Chmod(kvmDevice, 0o660)) // else the probe says that it is refused
	return []uint32{trialUser}
}

// share gives a folder a user that no other folder of this host has.
func (h *Hypervisor) share(dir confine.Folder) error {
	h.sharing.Lock()
	defer h.sharing.Unlock()
	entries, err := os.ReadDir(h.o.Dir)
	if err != nil {
		return err
	}
	taken := map[uint32]bool{trialUser: true}
	for _, e := range entries {
		if other := confine.Folder(filepath.Join(h.o.Dir, e.Name())); other != dir {
			taken[other.User()] = true
		}
	}
	sum := fnv.New32a() // several hosts may run on one machine
	fmt.Fprint(sum, dir)
	for n := sum.Sum32(); ; n++ {
		if user := confine.FirstUser + n%confine.Users; !taken[user] {
			return dir.Share(user)
		}
	}
}

// anybodyFaults reports whether a process without capabilities may handle the kernel's faults in its memory.
func anybodyFaults() bool {
	text, _ := os.ReadFile(faultsSysctl) // missing: no
	return strings.TrimSpace(string(text)) == "1"
}

// canFault reports whether a process can get its memory while it runs (post-copy).
func (c confinement) canFault() bool {
	if c.on && os.Geteuid() == 0 {
		return anybodyFaults() || confine.Supported().Faults
	}
	if fd, _, failed := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC, 0, 0); failed == 0 {
		return unix.Close(int(fd)) == nil
	}
	f, err := os.OpenFile(faultsDevice, os.O_RDWR, 0) // newer versions of QEMU use it
	return err == nil && f.Close() == nil
}
