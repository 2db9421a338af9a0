package testkit

import (
	"os"
	"syscall"
)

// WriteProgram writes a file that a test will execute. No process is started meanwhile: a child of a parallel test would
// have the file open for writing until its own exec, and the kernel would refuse to run it with "text file busy".
func WriteProgram(path string, content []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, content, 0o755)
}
