package imagefile

import (
	"os"

	"golang.org/x/sys/unix"
)

// umask returns the process's umask. Precondition: no other goroutine makes files.
func umask() os.FileMode {
	m := unix.Umask(0)
	unix.Umask(m)
	return os.FileMode(m)
}
