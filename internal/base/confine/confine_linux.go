// Package confine starts programs that handle what strangers send, such as QEMU, with as few rights as this
// process can arrange:
//
//	always         no new privileges
//	as root        a user of its own, no capabilities, and a network namespace without devices
//	with Landlock  only the system's programs and libraries, and what its Policy names; no TCP, no signals to others
//
// Concurrency: all functions are safe for concurrent use.
package confine

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// The users of confined programs. Neither accounts nor containers get these: https://systemd.io/UIDS-GIDS.
const (
	FirstUser = 0x7000_0000
	Users     = 1 << 27
)

// Policy says what a program may use.
type Policy struct {
	User    uint32   // and group; ignored unless Support.Users. 0: that of this process
	Groups  []uint32 // further ones
	Sockets string   // a folder whose files it reads, and in which it makes and uses sockets
	Write   []string // files, devices and folders that it reads and changes
	// Faults lets it handle the page faults of the kernel, if only CAP_SYS_PTRACE allows that (userfaultfd(2)). It
	// then sees no other process that it could trace.
	Faults bool
	// NoSockets refuses system calls that a program for files does not need. QEMU has a filter of its own.
	NoSockets bool
}

// Support says which protections this process can give.
type Support struct {
	Users   bool // other users
	Network bool // network namespaces
	Faults  bool // Policy.Faults, for another user
	Files   bool // Landlock
	Sockets bool // Landlock also covers unix sockets
}

// Supported tries each protection, once.
var Supported = sync.OnceValue(func() Support {
	user := &syscall.Credential{Uid: FirstUser, Gid: FirstUser}
	return Support{
		Users:   allowed(&syscall.SysProcAttr{Credential: user}) && hasCapability(unix.CAP_KILL) && hasCapability(unix.CAP_CHOWN),
		Network: allowed(&syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}),
		Faults:  allowed(&syscall.SysProcAttr{Credential: user, Cloneflags: unix.CLONE_NEWPID, AmbientCaps: []uintptr{unix.CAP_SYS_PTRACE}}),
		Files:   handled().files != 0,
		Sockets: handled().files&unix.LANDLOCK_ACCESS_FS_RESOLVE_UNIX != 0,
	}
})

// allowed reports whether a child with these attributes gets as far as looking for its program.
func allowed(attr *syscall.SysProcAttr) bool {
	_, err := syscall.ForkExec("/proc/self/nothing", nil, &syscall.ProcAttr{Sys: attr})
	return errors.Is(err, unix.ENOENT)
}

func hasCapability(c uint) bool {
	var sets [2]unix.CapUserData
	return unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]) == nil && sets[0].Effective&(1<<c) != 0
}

// Start is cmd.Start within a policy. The program gets none of this process's environment but its search paths.
func Start(cmd *exec.Cmd, p Policy) error {
	return inOwnThread(func() error { return p.start(cmd) })
}

// StartHelper starts a program that is killed when this process ends, however it ends. A nil policy restricts nothing.
func StartHelper(cmd *exec.Cmd, p *Policy) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	start := cmd.Start
	if p != nil {
		start = func() error { return p.start(cmd) }
	}
	started := make(chan error, 1)
	go func() {
		_ = inOwnThread(func() error { // the result is in started
			if err := start(); err != nil {
				started <- err
				return nil
			}
			pid := cmd.Process.Pid
			started <- nil
			awaitExit(pid) // Linux sends the signal when the thread ends that has started the program
			return nil
		})
	}()
	return <-started
}

// awaitExit returns when a child has ended, and leaves its exit status to exec.Cmd.Wait.
func awaitExit(pid int) {
	for {
		if err := unix.Waitid(unix.P_PID, pid, new(unix.Siginfo), unix.WEXITED|unix.WNOWAIT, nil); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// start restricts the calling thread, and starts the program from it.
func (p *Policy) start(cmd *exec.Cmd) error {
	if cmd.Err != nil {
		return cmd.Err
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	p.setAttributes(cmd.SysProcAttr)
	cmd.Env = []string{"LC_ALL=C", "PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH"), "TZ=" + zone()}
	if cmd.Dir != "" { // the child enters it as its new user, who cannot pass the folders above
		dir, err := os.Open(cmd.Dir)
		if err != nil {
			return err
		}
		defer dir.Close()
		cmd.Dir = pathOf(dir)
	}
	if err := p.restrictThread(cmd.Path); err != nil {
		return fmt.Errorf("confine it: %w", err)
	}
	return cmd.Start()
}

func zone() string {
	if tz, set := os.LookupEnv("TZ"); set {
		return tz
	}
	return ":/etc/localtime"
}

func (p *Policy) setAttributes(attr *syscall.SysProcAttr) {
	can := Supported()
	if can.Network {
		attr.Cloneflags |= unix.CLONE_NEWNET
	}
	if can.Users && p.User != 0 {
		attr.Credential = &syscall.Credential{Uid: p.User, Gid: p.User, Groups: p.Groups}
	}
	if p.Faults && can.Faults {
		attr.Cloneflags |= unix.CLONE_NEWPID
		attr.AmbientCaps = []uintptr{unix.CAP_SYS_PTRACE}
	}
}

// AsUser calls f in a thread whose real user is that of the policy. So f can set the limits of its program without
// CAP_SYS_RESOURCE, which containers lack (prlimit(2)).
func (p *Policy) AsUser(f func() error) error {
	if !Supported().Users || p.User == 0 {
		return f()
	}
	return inOwnThread(func() error {
		const keep = ^uintptr(0)
		for _, call := range []uintptr{unix.SYS_SETRESGID, unix.SYS_SETRESUID} { // Go's own calls change all threads
			if _, _, failed := unix.RawSyscall(call, uintptr(p.User), keep, keep); failed != 0 {
				return fmt.Errorf("become user %d: %w", p.User, failed)
			}
		}
		return f()
	})
}

// inOwnThread calls f in a thread that ends afterwards. Restrictions of a thread cannot be undone, and pass to
// the processes that it starts.
func inOwnThread(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			done <- f()
			return
		}
		defer runtime.UnlockOSThread() // the first thread never ends
		done <- inOwnThread(f)
	}()
	return <-done
}

func (p *Policy) restrictThread(program string) error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	_ = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0) // kernels without it have none
	for c := range uintptr(64) {
		if c != unix.CAP_SYS_PTRACE || !p.Faults {
			_ = unix.Prctl(unix.PR_CAPBSET_DROP, c, 0, 0, 0) // needs root; without it there is nothing to keep
		}
	}
	if err := p.landlock(program); err != nil || !p.NoSockets {
		return err
	}
	return refuseSockets()
}

func pathOf(f *os.File) string { return fmt.Sprint("/proc/self/fd/", f.Fd()) }
