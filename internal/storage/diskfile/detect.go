package diskfile

import (
	"bytes"
	"encoding/binary"
	"strings"
)

// HeadBytes is how much of the beginning of a file Detect needs.
const HeadBytes = 4096

// SectorSize is the unit of disk sizes and of many tables, in bytes.
const SectorSize = 512

// Class says how a kind of file is handled.
type Class int

// The classes.
const (
	Raw     Class = iota // plain bytes of a disk, or an unknown file
	Format               // a supported format of disk images
	Packed               // one compressed file
	Tar                  // a tar archive
	Foreign              // recognized, but not a supported disk
)

// Kind is a kind of file.
type Kind struct {
	Class Class
	Name  string // with its article, for example "a zip archive"
	ID    string // of a Format: QEMU's name for it; of a Packed: the codec
	Hint  string // of a Foreign: what the user can do
}

// The supported formats, by QEMU's names.
const (
	FormatRaw   = "raw"
	FormatQcow2 = "qcow2"
	FormatVMDK  = "vmdk"
	FormatVDI   = "vdi"
	FormatVHDX  = "vhdx"
	FormatVHD   = "vpc"
)

// Hints for refused files.
const (
	hintUnpack  = "unpack it and import the disk that is in it"
	hintConvert = "convert it first: qemu-img convert -O qcow2 FILE NEW"
	hintNoDisk  = "give the path of a disk image"
	hintRestore = "restore the backup with the program that made it, then import the disk"
)

// signature is the bytes at an offset that identify a kind.
type signature struct {
	offset int
	magic  string
	kind   Kind
}

func format(id, name string) Kind    { return Kind{Class: Format, ID: id, Name: name} }
func packed(id, name string) Kind    { return Kind{Class: Packed, ID: id, Name: name} }
func foreign(name, hint string) Kind { return Kind{Class: Foreign, Name: name, Hint: hint} }

// signatures lists the known kinds. The first match counts.
var signatures = []signature{
	{0, "QFI\xfb\x00\x00\x00\x01", foreign("a qcow image of version 1", hintConvert)},
	{0, "QFI\xfb", format(FormatQcow2, "a qcow2 image")},
	{0, "KDMV", format(FormatVMDK, "a VMDK image")},
	{0, "# Disk DescriptorFile", format(FormatVMDK, "a VMDK descriptor")},
	{0, "COWD", foreign("a VMware COWD extent", hintConvert)},
	{0, "\xbe\xba\xfe\xca\x00\x00\x00\x00", foreign("a VMware SE sparse extent", hintConvert)},
	{64, "\x7f\x10\xda\xbe", format(FormatVDI, "a VDI image")},
	{0, "vhdxfile", format(FormatVHDX, "a VHDX image")},
	{0, "conectix", format(FormatVHD, "a VHD image")},

	{0, "\x1f\x8b\x08", packed(codecGzip, "a gzip file")},
	{0, "\xfd7zXZ\x00", packed(codecXz, "an xz file")},
	{0, "\x28\xb5\x2f\xfd", packed(codecZstd, "a zstd file")},
	{0, "BZh", packed(codecBzip2, "a bzip2 file")},
	{0, "\x04\x22\x4d\x18", packed(codecLz4, "an lz4 file")},
	{257, "ustar", Kind{Class: Tar, Name: "a tar archive"}},

	{0, "PK\x03\x04", foreign("a zip archive", hintUnpack)},
	{0, "PK\x05\x06", foreign("an empty zip archive", hintNoDisk)},
	{0, "PK\x07\x08", foreign("a zip archive", hintUnpack)},
	{0, "PK00PK\x03\x04", foreign("a zip archive", hintUnpack)},
	{0, "7z\xbc\xaf\x27\x1c", foreign("a 7z archive", hintUnpack)},
	{0, "Rar!\x1a\x07", foreign("a rar archive", hintUnpack)},
	{0, "MSCF\x00\x00\x00\x00", foreign("a cabinet archive", hintUnpack)},
	{0, "MSWIM\x00\x00\x00", foreign("a Windows image (WIM)", hintNoDisk)},
	{0, "070701", foreign("a cpio archive", hintUnpack)},
	{0, "070702", foreign("a cpio archive", hintUnpack)},
	{0, "070707", foreign("a cpio archive", hintUnpack)},
	{0, "\xc7\x71", foreign("a cpio archive", hintUnpack)},
	{0, "!<arch>\n", foreign("an ar archive or a Debian package", hintUnpack)},
	{0, "\xed\xab\xee\xdb", foreign("an RPM package", hintNoDisk)},
	{0, "xar!", foreign("a xar archive", hintUnpack)},
	{0, "\x60\xea", foreign("an ARJ archive", hintUnpack)},
	{2, "-lh5-", foreign("an LHA archive", hintUnpack)},
	{0, "\x89LZO\x00\r\n\x1a\n", foreign("an lzop file", "unpack it first: lzop -dc FILE > DISK")},
	{0, "LZIP", foreign("an lzip file", "unpack it first: lzip -dc FILE > DISK")},
	{0, "LRZI", foreign("an lrzip file", "unpack it first: lrunzip FILE")},
	{0, "\x5d\x00\x00", foreign("an lzma file", "unpack it first: xz -dc --format=lzma FILE > DISK")},
	{0, "\x1f\x9d", foreign("a compress file", "unpack it first: zcat FILE > DISK")},
	{0, "\x02\x21\x4c\x18", foreign("an lz4 file of the old format", "unpack it first: lz4cat FILE > DISK")},
	{0, "\xff\x06\x00\x00sNaPpY", foreign("a snappy file", hintUnpack)},

	{0, "\x3a\xff\x26\xed", foreign("an Android sparse image", "convert it first: simg2img FILE DISK")},
	{0, "ANDROID!", foreign("an Android boot image", hintNoDisk)},
	{0, "CrAU", foreign("an Android OTA payload", hintNoDisk)},
	{0, "VMA\x00", foreign("a Proxmox backup (VMA)", "unpack it first: vma extract FILE DIR, then import DIR/disk-*.raw")},
	{0, "\x2f\x7f\x41\xed\x91\xfd\x0f\xcd", foreign("an index of a Proxmox backup (fidx)", hintRestore)},
	{0, "\x1c\x91\x4e\xa5\x19\xba\xb3\xcd", foreign("an index of a Proxmox backup (didx)", hintRestore)},
	{0, "QEVM", foreign("a saved state of a VM (QEMU)", "import the VM's disk, not its saved memory")},
	{0, "LibvirtQemudSave", foreign("a saved state of a VM (libvirt)", "import the VM's disk, not its saved memory")},
	{0, "LibvirtQemudPart", foreign("a saved state of a VM (libvirt)", "import the VM's disk, not its saved memory")},
	{0, "LinuxGuestRecord", foreign("a saved state of a VM (Xen)", "import the VM's disk, not its saved memory")},
	{0, "\x7fVirtualBox SavedState", foreign("a saved state of a VM (VirtualBox)", "import the VM's disk, not its saved memory")},
	{0, "\xd2\xbe\xd2\xbe", foreign("a saved state of a VM (VMware)", "import the VM's disk, not its saved memory")},
	{0, "KDUMP   ", foreign("a memory dump", "import the VM's disk, not its saved memory")},
	{0, "partclone-image", foreign("a partclone image", "restore it to a raw file first: partclone.restore -C -s FILE -o DISK")},
	{0, "rbd diff v1\n", foreign("an rbd diff", "export the whole image instead: rbd export IMAGE DISK")},
	{0, "rbd diff v2\n", foreign("an rbd diff", "export the whole image instead: rbd export IMAGE DISK")},
	{0, "rbd image v1\n", foreign("an rbd export of format 2", "export it in format 1: rbd export --export-format 1 IMAGE DISK")},
	{0, "rbd image v2\n", foreign("an rbd export of format 2", "export it in format 1: rbd export --export-format 1 IMAGE DISK")},
	{8, "\xac\xcb\xba\xf5\x02\x00\x00\x00", foreign("a ZFS send stream", hintRestore)},
	{8, "\x00\x00\x00\x02\xf5\xba\xcb\xac", foreign("a ZFS send stream", hintRestore)},
	{0, "btrfs-stream\x00", foreign("a btrfs send stream", hintRestore)},
	{0, "xFSdump0", foreign("an xfsdump", hintRestore)},
	{0, "EVF\x09\x0d\x0a\xff\x00", foreign("an EnCase image", "convert it first: ewfexport FILE")},
	{0, "EVF2\x0d\x0a\x81", foreign("an EnCase image", "convert it first: ewfexport FILE")},

	{0, "QED\x00", foreign("a QED image", hintConvert)},
	{0, "WithoutFreeSpace", foreign("a Parallels image", hintConvert)},
	{0, "WithouFreSpacExt", foreign("a Parallels image", hintConvert)},
	{0, "Bochs Virtual HD Image", foreign("a Bochs image", hintConvert)},
	{0, "#!/bin/sh\n#V2.0 Format\n", foreign("a cloop image", hintConvert)},
	{0, "LUKS\xba\xbe", foreign("a LUKS container", "decrypt it first with qemu-img convert, or import it encrypted with scstore image import FILE NAME --format raw")},

	{0, "\x7fELF", foreign("an ELF program", hintNoDisk)},
	{0, "%PDF-", foreign("a PDF document", hintNoDisk)},
	{0, "-----BEGIN", foreign("a key or a certificate", hintNoDisk)},
	{514, "HdrS", foreign("a Linux kernel", hintNoDisk)},
}

// Detect returns the kind of a file. head is the beginning of the file, at most HeadBytes.
func Detect(head []byte) Kind {
	for _, s := range signatures {
		if len(head) >= s.offset && bytes.HasPrefix(head[s.offset:], []byte(s.magic)) && s.plausible(head) {
			return s.kind
		}
	}
	if k, ok := detectText(head); ok {
		return k
	}
	if isProgram(head) {
		return foreign("a Windows program", hintNoDisk)
	}
	return Kind{Class: Raw, Name: "a raw disk"}
}

// minMagic is the length from which a magic number is trusted by itself.
const minMagic = 4

// plausible reports whether a short magic number is more than a coincidence: a disk that
// begins with a boot record ends its first sector with the record's signature.
func (s signature) plausible(head []byte) bool {
	if s.kind.ID == codecBzip2 {
		return len(head) > 9 && head[3] >= '1' && head[3] <= '9' &&
			(string(head[4:10]) == "1AY&SY" || string(head[4:10]) == "\x17\x72\x45\x38\x50\x90")
	}
	return len(s.magic) >= minMagic || s.kind.Class == Packed || !hasBootRecord(head)
}

// hasBootRecord reports whether the first sector ends like a boot record.
func hasBootRecord(head []byte) bool {
	return len(head) >= SectorSize && head[510] == 0x55 && head[511] == 0xaa
}

// isProgram reports whether head is the beginning of a Windows program that is not also a
// boot record.
func isProgram(head []byte) bool {
	if len(head) < 64 || string(head[:2]) != "MZ" || hasBootRecord(head) {
		return false
	}
	at := uint64(binary.LittleEndian.Uint32(head[60:]))
	return at+4 <= uint64(len(head)) && string(head[at:at+4]) == "PE\x00\x00"
}

// detectText recognizes documents, such as the error page of a failed download.
func detectText(head []byte) (Kind, bool) {
	text := strings.ToLower(string(bytes.TrimLeft(bytes.TrimPrefix(head[:min(len(head), 256)], []byte("\xef\xbb\xbf")), " \t\r\n")))
	switch {
	case strings.HasPrefix(text, "<!doctype html"), strings.HasPrefix(text, "<html"):
		return foreign("a web page", "the download failed: fetch the file again"), true
	case strings.HasPrefix(text, "<?xml"), strings.HasPrefix(text, "<envelope"), strings.HasPrefix(text, "<domain"):
		return foreign("an XML document", "name the file of the disk that it describes"), true
	}
	return Kind{}, false
}
