package encryption

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"scstore/internal/cluster/listing"
)

// Of returns what encrypts a directory. It says listing.NotEncrypted unless it has proof, so also for the encryption of ZFS, of a
// drive, or of a provider.
func Of(dir string) listing.Encryption {
	if d, err := Find(dir); err == nil && d != nil {
		return listing.Fscrypt
	}
	if system.encrypts(mountOf(dir)) {
		return listing.Device
	}
	return listing.NotEncrypted
}

// mount is a mounted file system.
type mount struct {
	fileSystem, source string
	device             string // MAJOR:MINOR
}

// mountOf returns the mount that has a path.
func mountOf(path string) mount {
	found := mount{fileSystem: "unknown"}
	var stat unix.Statx_t
	if unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_MNT_ID, &stat) != nil {
		return found
	}
	found.device = fmt.Sprintf("%d:%d", stat.Dev_major, stat.Dev_minor)
	mounts, _ := procfs.GetMounts() // Without them the type stays unknown.
	for _, m := range mounts {
		if uint64(m.MountID) == stat.Mnt_id {
			found.fileSystem, found.source = m.FSType, m.Source
		}
	}
	return found
}

// FileSystemOf returns the type of the file system that has a path, as mount shows it.
func FileSystemOf(path string) string { return mountOf(path).fileSystem }

// sysfs is where the kernel describes the block devices.
type sysfs string

const system sysfs = "/sys"

// maxLayers bounds the stack of devices, such as LVM on RAID on LUKS on partitions.
const maxLayers = 16

func (s sysfs) device(m mount) string { return filepath.Join(string(s), "dev/block", m.device) }

// encrypts reports whether dm-crypt lies between a file system and each of its drives.
func (s sysfs) encrypts(m mount) bool {
	if m.fileSystem != "btrfs" {
		return isEncrypted(s.device(m), maxLayers)
	}
	source, err := filepath.EvalSymlinks(m.source) // Btrfs has a made-up device number, and may have several devices.
	if err != nil {
		return false
	}
	own, _ := filepath.Glob(filepath.Join(string(s), "fs/btrfs/*/devices", filepath.Base(source)))
	return len(own) == 1 && allEncrypted(linksIn(filepath.Dir(own[0])), maxLayers)
}

// isEncrypted takes the directory of a device in sysfs.
func isEncrypted(device string, layers int) bool {
	device, err := filepath.EvalSymlinks(device)
	if err != nil || layers == 0 {
		return false
	}
	uuid, _ := os.ReadFile(filepath.Join(device, "dm/uuid")) // Other devices have none.
	// cryptsetup also names devices that only check integrity, as CRYPT-VERITY and CRYPT-INTEGRITY.
	encrypting := []string{"CRYPT-LUKS1-", "CRYPT-LUKS2-", "CRYPT-PLAIN-"}
	if slices.ContainsFunc(encrypting, func(prefix string) bool { return strings.HasPrefix(string(uuid), prefix) }) {
		return true
	}
	return allEncrypted(lowerDevices(device), layers-1)
}

func allEncrypted(devices []string, layers int) bool {
	return len(devices) > 0 && !slices.ContainsFunc(devices, func(device string) bool { return !isEncrypted(device, layers) })
}

// lowerDevices returns the devices on which one stores its blocks.
func lowerDevices(device string) []string {
	if _, err := os.Stat(filepath.Join(device, "partition")); err == nil {
		return []string{filepath.Dir(device)}
	}
	return linksIn(filepath.Join(device, "slaves"))
}

func linksIn(dir string) (paths []string) {
	entries, _ := os.ReadDir(dir) // A device without lower ones may lack the directory.
	for _, e := range entries {
		paths = append(paths, filepath.Join(dir, e.Name()))
	}
	return paths
}

// SameDrive reports whether two paths are known to share a file system or a drive.
func SameDrive(a, b string) bool {
	first, second := mountOf(a), mountOf(b)
	if first.device != "" && (first.device == second.device || first.fileSystem == "btrfs" && first.source == second.source) {
		return true
	}
	others := drivesOf(system.device(second), maxLayers)
	return slices.ContainsFunc(drivesOf(system.device(first), maxLayers), func(drive string) bool { return slices.Contains(others, drive) })
}

// drivesOf returns the devices at the bottom of a stack. It takes and returns directories in sysfs.
func drivesOf(device string, layers int) (drives []string) {
	device, err := filepath.EvalSymlinks(device)
	if err != nil || layers == 0 {
		return nil
	}
	below := lowerDevices(device)
	if len(below) == 0 {
		return []string{device}
	}
	for _, lower := range below {
		drives = append(drives, drivesOf(lower, layers-1)...)
	}
	return drives
}

// PlainSwap returns the swap areas to which the memory of the host and its guests can be written in the clear.
func PlainSwap() (names []string) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil
	}
	areas, _ := proc.Swaps() // A kernel without swap lacks the file.
	for _, area := range areas {
		m := mountOf(area.Filename)
		var stat unix.Stat_t
		if unix.Stat(area.Filename, &stat) == nil && stat.Mode&unix.S_IFMT == unix.S_IFBLK {
			m = mount{device: fmt.Sprintf("%d:%d", unix.Major(stat.Rdev), unix.Minor(stat.Rdev))}
		}
		if !strings.HasPrefix(area.Filename, "/dev/zram") && !system.encrypts(m) {
			names = append(names, area.Filename)
		}
	}
	return names
}
