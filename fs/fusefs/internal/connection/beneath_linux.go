package connection

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A mount that has failed stays on its folder, so that programs get errors and do not write to the disk beneath it.

// moveMountBeneath is MOVE_MOUNT_BENEATH, which Linux has from 6.5 on.
const moveMountBeneath = 0x200

// maxHidden limits the names that are read from the folder beneath a mount.
const maxHidden = 4

// mountAttributes are the flags of fsmount(2) for those of mount(2).
var mountAttributes = map[uintptr]int{
	unix.MS_RDONLY: unix.MOUNT_ATTR_RDONLY, unix.MS_NOSUID: unix.MOUNT_ATTR_NOSUID, unix.MS_NODEV: unix.MOUNT_ATTR_NODEV,
	unix.MS_NOEXEC: unix.MOUNT_ATTR_NOEXEC, unix.MS_NOATIME: unix.MOUNT_ATTR_NOATIME, unix.MS_NOSYMFOLLOW: unix.MOUNT_ATTR_NOSYMFOLLOW,
}

// replaceDead mounts a new connection beneath a dead mount, and then removes that one. So the folder is never bare. It returns nil and
// changes nothing if the kernel or the user cannot do that.
func (s Setup) replaceDead() *Device {
	fd, err := unix.Open(devicePath, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	device := NewDevice(fd)
	if err := s.attachBeneath(fd); err != nil {
		device.Close()
		return nil
	}
	if err := unmount(s.Dir, true); err != nil {
		device.Close()
		return nil
	}
	return device
}

// attachBeneath is attach with the calls that can put a mount beneath another one.
func (s Setup) attachBeneath(device int) error {
	config, err := unix.Fsopen("fuse", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(config)
	for key, value := range map[string]string{
		"source": source, "subtype": source, "fd": fmt.Sprint(device), "rootmode": fmt.Sprintf("%o", unix.S_IFDIR),
		"user_id": "0", "group_id": fmt.Sprint(os.Getegid()), "max_read": fmt.Sprint(MaxTransfer),
	} {
		err = errors.Join(err, unix.FsconfigSetString(config, key, value))
	}
	err = errors.Join(err, unix.FsconfigSetFlag(config, "default_permissions"), unix.FsconfigSetFlag(config, "allow_other"))
	if s.Flags&unix.MS_RDONLY != 0 {
		err = errors.Join(err, unix.FsconfigSetFlag(config, "ro"))
	}
	if err = errors.Join(err, unix.FsconfigCreate(config)); err != nil {
		return err
	}
	attributes := 0
	for flag, attribute := range mountAttributes {
		if s.Flags&flag != 0 {
			attributes |= attribute
		}
	}
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, attributes)
	if err != nil {
		return err
	}
	defer unix.Close(mount)
	return unix.MoveMount(mount, "", unix.AT_FDCWD, s.Dir, unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_SYMLINKS|moveMountBeneath)
}

// Hidden returns some of the names in the folder beneath the mount. Only root can look there. For other users they are those from the
// time before the mount.
func (s Setup) Hidden() (names []string) {
	err := within(s.Namespace, func() error {
		const withoutItsMounts = unix.OPEN_TREE_CLONE | unix.OPEN_TREE_CLOEXEC
		parent, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(s.Listed), withoutItsMounts)
		if err != nil {
			return err
		}
		defer unix.Close(parent)
		names, err = someNames(parent, filepath.Base(s.Listed))
		return err
	})
	if err != nil {
		return s.Covers
	}
	return names
}

// someNames returns the first names in a folder.
func someNames(parent int, dir string) ([]string, error) {
	fd, err := unix.Openat(parent, dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	folder := os.NewFile(uintptr(fd), dir)
	defer folder.Close()
	names, _ := folder.Readdirnames(maxHidden) // the error for an empty folder is io.EOF
	return names, nil
}
