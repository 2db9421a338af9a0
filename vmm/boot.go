package vmm

import "bytes"

// bootCodeBytes is the part of a disk's first sector that has the boot loader's first code.
const bootCodeBytes = 440

// Bootable reports whether a BIOS starts a disk that begins with these 512 bytes: they end with a
// signature. Disks that only UEFI can boot have the signature, and no code.
func Bootable(sector []byte) bool {
	return sector[510] == 0x55 && sector[511] == 0xaa && !bytes.Equal(sector[:bootCodeBytes], make([]byte, bootCodeBytes))
}
