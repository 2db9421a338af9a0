// Package diskfile reads the files and streams in which users have their disks. It detects
// the format of a file from its content (Detect), checks that an image is complete (Check), and
// extracts a disk from compressed files and archives (Unpack, FindMember). It opens no
// files and starts no processes.
//
// All input is untrusted. Invariants:
//
//	I1 No input causes a panic, and memory stays below MaxDictBytes and a few buffers.
//	I2 A Stream ends with io.EOF only if all layers are complete: all checksums match and
//	   no second disk follows.
//	I3 An image that passes Check has every byte that a reader of it needs.
//
// Concurrency: the only goroutines are those of the decompressors, which Close ends.
//
// Sources: qcow2: docs/interop/qcow2.txt of QEMU; VMDK: VMware's Virtual Disk Format 5.0;
// VDI: VirtualBox's header as in QEMU's block/vdi.c; VHD and VHDX: Microsoft's
// specifications (Virtual Hard Disk Image Format, MS-VHDX).
package diskfile
