package imagefile

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strings"

	"scstore"
)

// proxmoxDisk matches the paths at which Proxmox keeps the disks of a VM, and finds its number.
var proxmoxDisk = regexp.MustCompile(`^(?:/dev/.*|.*/images/\d+)/vm-(\d+)-disk-\d+(?:\.\w+)?$`)

// CheckProxmoxVM returns an error if this machine runs the VM of Proxmox with a number, which may be empty. Its QEMU takes no
// locks on images (pve-qemu, debian/patches/pve/0001), so lockImage does not notice it. Errors: ErrBusy.
func CheckProxmoxVM(ctx context.Context, number string) error {
	if number == "" {
		return nil
	}
	said, _ := exec.CommandContext(ctx, "qm", "status", number).Output() // only hosts of Proxmox have it
	if state, known := strings.CutPrefix(strings.TrimSpace(string(said)), "status: "); !known || state == "stopped" {
		return nil
	}
	return scstore.Hint(fmt.Errorf("VM %s of Proxmox is running, so its disks may change: %w", number, scstore.ErrBusy),
		"run qm shutdown %s, then import it again", number)
}

// checkProxmoxDisk is CheckProxmoxVM for the VM to which an absolute path belongs, if any.
func checkProxmoxDisk(ctx context.Context, path string) error {
	if m := proxmoxDisk.FindStringSubmatch(path); m != nil {
		return CheckProxmoxVM(ctx, m[1])
	}
	return nil
}
