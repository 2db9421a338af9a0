//go:build linux

package confine

import (
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Source: https://docs.kernel.org/userspace-api/landlock.html. The libraries for it restrict all threads of a process.
const (
	read    = unix.LANDLOCK_ACCESS_FS_READ_FILE | unix.LANDLOCK_ACCESS_FS_READ_DIR
	run     = read | unix.LANDLOCK_ACCESS_FS_EXECUTE
	sockets = read | unix.LANDLOCK_ACCESS_FS_MAKE_SOCK | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE | unix.LANDLOCK_ACCESS_FS_RESOLVE_UNIX
	change  = unix.LANDLOCK_ACCESS_FS_WRITE_FILE | unix.LANDLOCK_ACCESS_FS_TRUNCATE | unix.LANDLOCK_ACCESS_FS_IOCTL_DEV
	write   = read | change | unix.LANDLOCK_ACCESS_FS_MAKE_REG | unix.LANDLOCK_ACCESS_FS_REMOVE_FILE
	ofFiles = change | unix.LANDLOCK_ACCESS_FS_READ_FILE | unix.LANDLOCK_ACCESS_FS_EXECUTE // the others are for folders
)

// system is what programs need to run. /etc may have keys, so only some of it is here.
var system = []string{
	"/usr", "/bin", "/sbin", "/lib", "/lib64", "/nix/store", "/proc", "/sys", "/dev/urandom", "/dev/random",
	"/etc/ld.so.cache", "/etc/localtime", "/etc/gnutls", "/etc/gcrypt", "/etc/crypto-policies", "/etc/ssl/openssl.cnf",
}

// ruleset is struct landlock_ruleset_attr.
type ruleset struct{ files, net, scoped uint64 }

func (r ruleset) create() (fd int, err error) {
	n, _, failed := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&r)), unsafe.Sizeof(r), 0)
	if failed != 0 {
		return 0, failed
	}
	return int(n), nil
}

// handled returns all rights that this kernel can withhold.
var handled = sync.OnceValue(func() (all ruleset) {
	add := func(to *uint64, last uint64) {
		for bit := uint64(1); bit <= last; bit <<= 1 {
			*to |= bit
			if fd, err := all.create(); err != nil {
				*to &^= bit
			} else {
				_ = unix.Close(fd) // it was only a trial
			}
		}
	}
	add(&all.files, unix.LANDLOCK_ACCESS_FS_RESOLVE_UNIX)
	add(&all.net, unix.LANDLOCK_ACCESS_NET_CONNECT_SEND_UDP)
	add(&all.scoped, unix.LANDLOCK_SCOPE_SIGNAL)
	return all
})

// landlock restricts the calling thread, if the kernel can.
func (p *Policy) landlock(program string) error {
	if handled().files == 0 {
		return nil
	}
	fd, err := handled().create()
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // the thread keeps the rules
	for rights, paths := range map[uint64][]string{run: append(installation(program), system...), sockets: {p.Sockets}, write: append([]string{"/dev/null"}, p.Write...)} {
		for _, path := range paths {
			if err := allow(fd, path, rights); err != nil {
				return fmt.Errorf("allow %s: %w", path, err)
			}
		}
	}
	if _, _, failed := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, uintptr(fd), 0, 0); failed != 0 {
		return failed
	}
	return nil
}

// installation returns a program and its libraries and firmware, wherever it was installed.
func installation(program string) []string {
	program, _ = filepath.EvalSymlinks(program) // else it cannot be started either
	list := []string{program}
	if bin := filepath.Dir(program); filepath.Base(bin) == "bin" {
		for _, part := range []string{"bin", "lib", "lib64", "libexec", "share/qemu", "share/seabios"} {
			list = append(list, filepath.Join(filepath.Dir(bin), part))
		}
	}
	return list
}

// allow adds a rule, unless this process cannot reach the path either.
func allow(ruleset int, path string, rights uint64) error {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.ENOTDIR) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }() // it was never read
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFDIR {
		rights &= ofFiles
	}
	rule := unix.LandlockPathBeneathAttr{Allowed_access: rights & handled().files, Parent_fd: int32(fd)}
	if _, _, failed := unix.Syscall6(unix.SYS_LANDLOCK_ADD_RULE, uintptr(ruleset), unix.LANDLOCK_RULE_PATH_BENEATH, uintptr(unsafe.Pointer(&rule)), 0, 0, 0); failed != 0 {
		return failed
	}
	return nil
}
