package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// MachinePIDs returns the processes of the virtual machines whose hosts have their stores below a
// folder.
func MachinePIDs(dir string) (pids []int, err error) {
	folders, err := filepath.Glob("/proc/[0-9]*/cwd")
	if err != nil {
		return nil, err
	}
	for _, path := range folders {
		cwd, err := os.Readlink(path)
		if err != nil || !strings.HasPrefix(cwd, dir+"/") { // an error: the process has ended
			continue
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err != nil {
			return nil, err
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

// KillMachines kills the virtual machines of MachinePIDs. They outlive their hosts.
func KillMachines(dir string) error {
	pids, err := MachinePIDs(dir)
	for _, pid := range pids {
		if failed := syscall.Kill(pid, syscall.SIGKILL); failed != nil && !errors.Is(failed, syscall.ESRCH) {
			err = errors.Join(err, fmt.Errorf("kill VM %d: %w", pid, failed))
		}
	}
	return err
}
