package connection

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// within calls f in the mount namespace of a file such as /proc/1/ns/mnt; without one, in that of the process.
// Goroutines that f starts are not in it. Errors: those of f and of the kernel.
func within(namespace string, f func() error) error {
	if namespace == "" {
		return f()
	}
	file, err := os.Open(namespace)
	if err != nil {
		return fmt.Errorf("open the mount namespace: %w", err)
	}
	defer file.Close()
	result := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		err := unix.Unshare(unix.CLONE_FS)
		if err == nil {
			err = unix.Setns(int(file.Fd()), unix.CLONE_NEWNS)
		}
		if err != nil {
			result <- fmt.Errorf("enter the mount namespace %s: %w", namespace, err)
			return
		}
		result <- f()
	}()
	return <-result
}
