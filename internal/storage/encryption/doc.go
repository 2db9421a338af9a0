// Package encryption encrypts a data directory with the kernel's fscrypt, unlocks it, and finds out whether a directory is encrypted
// (docs/decisions/087-the-kernel-encrypts-the-directory.md).
//
// # Keys
//
// A directory has a random Secret, which never changes. Its printed form is the recovery key, and the kernel's master key is derived
// from it. The data key, which comes from a Source, only wraps the Secret. So it can be changed without rewriting any file.
//
// The wrapped Secret is in an extended attribute of the directory. The kernel does not encrypt attributes, so it can be read while the
// directory is locked, and it moves with the disk.
//
// # Invariants
//
//	I1 A directory gets its policy only after its wrapped Secret is on stable storage.
//	I2 A key is checked against the directory's policy before the kernel gets it. A wrong key changes nothing.
//	I3 The caller says whether a directory must be encrypted. The disk does not decide that.
//	I4 While the data key is changed, the old one or the new one opens the directory at every moment. The recovery key always does.
//
// The directory stays unlocked until its file system is unmounted, because guests outlive their host and have files in it.
//
// Sources: Linux's Documentation/filesystems/fscrypt.rst; RFC 5869 (HKDF); RFC 8018 (PBKDF2).
package encryption
