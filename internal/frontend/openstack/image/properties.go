package image

import (
	"maps"
	"slices"
	"strings"

	"scstore/internal/api"
	"scstore/internal/frontend/openstack/cloud"
)

// HardwareNames has scstore's word for the values of the properties that choose hardware.
var HardwareNames = map[string]map[string]string{
	"hw_firmware_type": {"bios": "bios", "uefi": "uefi"}, "hw_disk_bus": {"virtio": "virtio", "scsi": "scsi", "sata": "sata"},
	"hw_vif_model": {"virtio": "virtio", "e1000e": "e1000e"}, "hw_scsi_model": {"virtio-scsi": "so"}, "hw_qemu_guest_agent": {"yes": "so", "true": "so", "no": "so", "false": "so"},
	"hw_rng_model": {"virtio": "so"}, "hw_machine_type": {"q35": "q35", "pc": "pc"}, "hw_architecture": {"x86_64": "so"},
}

func (i Image) hardware() api.VMSettings {
	of := func(key string) string { return HardwareNames[key][strings.ToLower(i.Metadata[key])] }
	return api.VMSettings{Firmware: of("hw_firmware_type"), DiskBus: of("hw_disk_bus"), NIC: of("hw_vif_model"), Machine: of("hw_machine_type")}
}

// HardwareOf returns the settings that the properties of an image ask for.
func HardwareOf(c *cloud.Call, id string) api.VMSettings {
	i, _ := Table.Lookup(c, id)
	return i.hardware()
}

// SeedProperty marks an image whose cloud-init reads no config drive. Its value is nocloud.
const SeedProperty = "scstore_seed"

// demands has the other properties that ask for something, by the beginning of their names, with the values that hold here.
//
// Source: https://docs.openstack.org/glance/latest/admin/useful-image-properties.html
var demands = map[string][]string{
	"os_secure_boot": {"disabled", "optional"}, "os_require_quiesce": {"no", "false"}, "trait:": {},
	"img_signature": {}, "cinder_encryption_key_": {}, "os_encrypt_": {}, "kernel_id": {}, "ramdisk_id": {}, "os_command_line": {},
	"architecture": {"x86_64", "amd64", "x64", "i686", "i386"}, "hypervisor_type": {"qemu", "kvm"}, "img_hv_type": {"qemu", "kvm"}, "vm_mode": {"hvm"},
	SeedProperty: {"nocloud"},
}

// unmet returns an error for a property that a server would not get (I2).
func unmet(key, value string) error {
	word := strings.ToLower(strings.TrimSpace(value))
	met := !strings.HasPrefix(key, "hw_") || HardwareNames[key][strings.ToLower(value)] != ""
	for prefix, values := range demands {
		met = met && (!strings.HasPrefix(key, prefix) || word == "" || slices.Contains(values, word))
	}
	if !met {
		return cloud.Bad("scstore has no hardware for %.60s=%.60s, and will not ignore it.", key, value)
	}
	return nil
}

// CheckBootable returns an error if an image has such a property, which an earlier release has accepted.
func CheckBootable(c *cloud.Call, image string) error {
	i, _ := Table.Lookup(c, image)
	for _, key := range slices.Sorted(maps.Keys(i.Metadata)) {
		if err := unmet(key, i.Metadata[key]); err != nil {
			return err
		}
	}
	return nil
}
