// Package workdir leaves a working folder that the user may not enter, as after sudo -u in root's home, or whose
// mount has ended. dragonboat looks for files there while it is initialized, and panics at such an error
// (its internal/settings/overwrite.go).
//
// Go initializes packages in the order of their paths, each after its imports. This one imports only syscall, and
// its path is before "time", so it runs before os and all that uses os.
package workdir

import "syscall"

func init() {
	switch syscall.Access("./no such file", syscall.F_OK) {
	case syscall.EACCES:
		_ = syscall.Chdir("/") // else the library reports it
	case syscall.ENOTCONN, syscall.ECONNABORTED, syscall.ESTALE, syscall.EIO:
		_ = syscall.Chdir("/proc/self/fdinfo") // relative paths still fail there, instead of meaning other files
	}
}
