package mount

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"scstore"
	"scstore/internal/base/shell"
)

// maxUsers limits the processes in an error.
const maxUsers = 8

// loopsOf names the loop devices on a file.
func loopsOf(path string) (devices []string) {
	list, _ := filepath.Glob("/sys/block/loop*/loop/backing_file") // the pattern is valid
	for _, link := range list {
		if file, _ := os.ReadFile(link); strings.TrimSuffix(string(file), "\n") == path { // fails if the device was detached
			devices = append(devices, "/dev/"+strings.Split(link, "/")[3])
		}
	}
	return devices
}

// mountUsers names the processes that have a file or a folder below dir open, or run there, such as
// "bash (pid 17)". It does not see mappings and loop devices.
func mountUsers(dir string) (users []string) {
	var links []string
	for _, kind := range []string{"cwd", "root", "exe", "fd/*"} {
		list, _ := filepath.Glob("/proc/[0-9]*/" + kind) // the pattern is valid
		links = append(links, list...)
	}
	for _, link := range links {
		target, err := os.Readlink(link) // fails if the process has ended
		if err != nil || target != dir && !strings.HasPrefix(target, dir+"/") {
			continue
		}
		pid, _ := strconv.Atoi(strings.Split(link, "/")[2]) // the pattern has only numbers
		if user := shell.Process(pid); !slices.Contains(users, user) {
			users = append(users, user)
		}
		if len(users) == maxUsers {
			break
		}
	}
	return users
}

// Writers names the programs that can write a file through the mount.
func (m *Point) Writers(id scstore.VolumeID, pathOf func(scstore.VolumeID) string) []string {
	mounted, dir := m.mounted()
	if mounted == nil || !mounted.Writes(id) {
		return nil
	}
	path := filepath.Join(dir, pathOf(id))
	if users := append(mountUsers(path), loopsOf(path)...); len(users) > 0 {
		return users
	}
	return []string{"a program that uses " + path}
}
