package qemu

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"unicode/utf16"
)

// loaders are those of systems that leave nothing at the place where UEFI looks by itself. Their installers write a
// variable instead, which a disk from elsewhere does not bring along. The firmware tries these after the disks.
var loaders = []string{
	`\EFI\debian\shimx64.efi`, `\EFI\debian\grubx64.efi`, `\EFI\ubuntu\shimx64.efi`, `\EFI\ubuntu\grubx64.efi`, `\EFI\proxmox\grubx64.efi`,
	`\EFI\opensuse\grubx64.efi`, `\EFI\GRUB\grubx64.efi`, `\EFI\systemd\systemd-bootx64.efi`, `\EFI\Microsoft\Boot\bootmgfw.efi`,
}

// Sources: UEFI 2.10, 3.1.2, 3.1.3 and 10.3.5.4; VariableFormat.h of EDK II for the store.
var (
	authenticatedStore = []byte{0x78, 0x2c, 0xf3, 0xaa, 0x7b, 0x94, 0x9a, 0x43, 0xa1, 0x80, 0x2e, 0x14, 0x4e, 0xc3, 0x77, 0x92}
	globalVariable     = []byte{0x61, 0xdf, 0xe4, 0x8b, 0xca, 0x93, 0xd2, 0x11, 0xaa, 0x0d, 0x00, 0xe0, 0x98, 0x03, 0x2b, 0x8c}
)

const (
	volumeHeader, storeHeader, variableHeader = 0x48, 28, 60 // bytes
	variableStart, variableAdded              = 0x55aa, 0x3f
	firstLoader                               = 0x100 // above the numbers that the firmware gives
)

var little = binary.LittleEndian

// addLoaders adds a boot option for each loader to new variables. It leaves a store alone that it does not know.
func addLoaders(store []byte) {
	if len(store) < volumeHeader+storeHeader || !bytes.HasPrefix(store[volumeHeader:], authenticatedStore) {
		return
	}
	store = store[:min(len(store), volumeHeader+int(little.Uint32(store[volumeHeader+16:])))]
	var added, order []byte
	for i, path := range loaders {
		name := wide(path)
		place := slices.Concat(little.AppendUint16([]byte{4, 4}, uint16(4+len(name))), name, []byte{0x7f, 0xff, 4, 0})
		const active = 1
		option := slices.Concat(little.AppendUint16(little.AppendUint32(nil, active), uint16(len(place))), name, place)
		added, order = append(added, variable(fmt.Sprintf("Boot%04X", firstLoader+i), option)...), little.AppendUint16(order, uint16(firstLoader+i))
	}
	added = append(added, variable("BootOrder", order)...)
	at, replaced := volumeHeader+storeHeader, []int(nil)
	for at+variableHeader <= len(store) && little.Uint16(store[at:]) == variableStart {
		if bytes.HasPrefix(store[at+variableHeader:], wide("BootOrder")) {
			replaced = append(replaced, at)
		}
		at = (at + variableHeader + int(little.Uint32(store[at+36:])) + int(little.Uint32(store[at+40:])) + 3) &^ 3
	}
	if at+len(added) > len(store) {
		return
	}
	for _, old := range replaced {
		store[old+2] &^= 0b11 // deleted
	}
	copy(store[at:], added)
}

// variable returns a global variable that outlasts a reboot.
func variable(name string, value []byte) []byte {
	const attributes = 7 // non-volatile, for the firmware and the system
	b := make([]byte, variableHeader)
	little.PutUint16(b, variableStart)
	b[2], b[4] = variableAdded, attributes
	little.PutUint32(b[36:], uint32(len(wide(name))))
	little.PutUint32(b[40:], uint32(len(value)))
	copy(b[44:], globalVariable)
	b = slices.Concat(b, wide(name), value)
	return append(b, bytes.Repeat([]byte{0xff}, -len(b)&3)...)
}

// wide returns a text as UEFI stores it.
func wide(text string) (b []byte) {
	for _, unit := range utf16.Encode([]rune(text + "\x00")) {
		b = little.AppendUint16(b, unit)
	}
	return b
}
