// Package workdir leaves a working folder that the user may not enter, as after sudo -u in root's home. dragonboat
// looks for files there while it is initialized, and panics at that error (its internal/settings/overwrite.go).
//
// Go initializes packages in the order of their paths, each after its imports. This one imports only syscall, and
// its path is before "time", so it runs before os and all that uses os.
package workdir

import "syscall"

func init() {
	if syscall.Stat("./.", new(syscall.Stat_t)) == syscall.EACCES {
		_ = syscall.Chdir("/") // else the library reports it
	}
}
