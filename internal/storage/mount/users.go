package mount

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/api"
	"scstore/internal/base/shell"
	"scstore/internal/storage/files"
	"scstore/internal/storage/guests"
	"scstore/internal/storage/users"
)

// maxUsers limits the processes that are named for a mount or for one file.
const maxUsers = 8

// openBelow names the processes and loop devices that have a file or a folder below dir open, or run there, such as
// "bash (pid 17)", by its path. It does not see mappings.
func openBelow(dir string) map[string][]string {
	byPath := map[string][]string{}
	add := func(path string, name func() string) {
		path = strings.TrimSuffix(path, " (deleted)")
		if path != dir && !strings.HasPrefix(path, dir+"/") || len(byPath[path]) == maxUsers {
			return
		}
		if name := name(); !slices.Contains(byPath[path], name) {
			byPath[path] = append(byPath[path], name)
		}
	}
	for _, kind := range []string{"cwd", "root", "exe", "fd/*"} {
		links, _ := filepath.Glob("/proc/[0-9]*/" + kind) // the pattern is valid
		for _, link := range links {
			target, _ := os.Readlink(link)                      // empty if the process has ended
			pid, _ := strconv.Atoi(strings.Split(link, "/")[2]) // the pattern has only numbers
			add(target, func() string { return processName(pid) })
		}
	}
	loops, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
	for _, link := range loops {
		file, _ := os.ReadFile(link) // empty if the device was detached
		add(strings.TrimSuffix(string(file), "\n"), func() string { return "/dev/" + strings.Split(link, "/")[3] })
	}
	return byPath
}

func processName(pid int) string {
	if guest, _ := guests.Identify(pid); guest.Domain != "" {
		return guest.String()
	}
	return shell.Process(pid)
}

// mountUsers names some of those who keep the mount at dir busy.
func mountUsers(dir string) []string {
	names := slices.Concat(slices.Collect(maps.Values(openBelow(dir)))...)
	slices.Sort(names)
	names = slices.Compact(names)
	return names[:min(len(names), maxUsers)]
}

// Programs names the programs that have a file open, or any file if id is zero. uses are the volumes and snapshots that
// the mount has opened for them. A new file has no volume yet.
func (m *Point) Programs(id scstore.VolumeID, uses []api.VolumeUser) (list []api.VolumeUser) {
	mounted, dir := m.cached.Load(), ""
	if mounted != nil {
		dir = *m.cachedDir.Load()
		for _, each := range mounted.Opened() {
			if id.IsZero() || each == id {
				uses = append(uses, api.VolumeUser{Kind: api.UserMount, Volume: each, Writes: mounted.Writes(each)})
			}
		}
	}
	var open map[string][]string
	if len(uses) > 0 && dir != "" {
		open = openBelow(dir)
	}
	for _, u := range uses {
		if mounted != nil && u.Snapshot == "" && mounted.IsClosing(u.Volume) {
			u.State = users.Exiting
		}
		paths := m.pathsOf(u)
		var names []string
		for _, path := range paths {
			names = append(names, open[filepath.Join(dir, path)]...)
		}
		if len(names) == 0 { // it is in another mount namespace, has only mapped the file, or has just closed it
			names = []string{"a program that uses " + filepath.Join(dir, paths[0])}
		}
		for _, name := range names {
			u.Name = name
			list = append(list, u)
		}
	}
	return list
}

// pathsOf returns where the mount may show what a user has open.
func (m *Point) pathsOf(u api.VolumeUser) []string {
	name := u.Volume.String()
	_ = m.o.Tree.View(func(s *meta.State) { // the log only fails when the host ends
		if path, ok := s.Path(u.Volume); ok {
			name = path
		}
	})
	if u.Snapshot == "" {
		return []string{name}
	}
	return files.PastPaths(name, u.Snapshot)
}
