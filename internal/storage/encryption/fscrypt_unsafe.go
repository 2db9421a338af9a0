package encryption

import (
	"crypto/hkdf"
	"crypto/sha512"
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"scstore/internal/base/invariant"
)

// masterKey is the key that the kernel gets. Before Linux 5.16, AES-256-XTS needs one of the largest size.
type masterKey [unix.FSCRYPT_MAX_KEY_SIZE]byte

// keyID is how a policy names its master key.
type keyID [unix.FSCRYPT_KEY_IDENTIFIER_SIZE]byte

// id derives the identifier as the kernel does, so that a key can be checked without handing it over.
func (k masterKey) id() keyID {
	const context = "fscrypt\x00\x01"
	id, err := hkdf.Key(sha512.New, k[:], nil, context, len(keyID{}))
	invariant.Check(err == nil, "derive the identifier of a key: %v", err)
	return keyID(id)
}

var (
	errNoPolicy    = errors.New("the directory is not encrypted")
	errUnsupported = errors.New("the file system cannot encrypt")
)

func ioctl[T any](dir *os.File, request uintptr, argument *T) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), request, uintptr(unsafe.Pointer(argument))); errno != 0 {
		return errno
	}
	return nil
}

// policyOf returns the identifier in the policy of a directory. It is zero for a policy of version 1, which only other tools set.
// Errors: errNoPolicy, errUnsupported.
func policyOf(dir *os.File) (keyID, error) {
	argument := unix.FscryptGetPolicyExArg{Size: uint64(len(unix.FscryptGetPolicyExArg{}.Policy))}
	switch err := ioctl(dir, unix.FS_IOC_GET_ENCRYPTION_POLICY_EX, &argument); {
	case errors.Is(err, unix.ENODATA):
		return keyID{}, errNoPolicy
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENOTTY), errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EINVAL):
		return keyID{}, errUnsupported
	case err != nil:
		return keyID{}, fmt.Errorf("read the encryption policy of %q: %w", dir.Name(), err)
	}
	policy := (*unix.FscryptPolicyV2)(unsafe.Pointer(&argument.Policy))
	if policy.Version != unix.FSCRYPT_POLICY_V2 {
		return keyID{}, nil
	}
	return policy.Master_key_identifier, nil
}

// setPolicy encrypts everything that is created in an empty directory from now on. The kernel must have the key.
func setPolicy(dir *os.File, id keyID) error {
	policy := unix.FscryptPolicyV2{
		Version: unix.FSCRYPT_POLICY_V2, Flags: unix.FSCRYPT_POLICY_FLAGS_PAD_32, Master_key_identifier: id,
		Contents_encryption_mode: unix.FSCRYPT_MODE_AES_256_XTS, Filenames_encryption_mode: unix.FSCRYPT_MODE_AES_256_CTS,
	}
	if err := ioctl(dir, unix.FS_IOC_SET_ENCRYPTION_POLICY, &policy); err != nil {
		return fmt.Errorf("set the encryption policy of %q: %w", dir.Name(), err)
	}
	return nil
}

// addKey unlocks all directories of a file system that have this key. It can be repeated.
func addKey(dir *os.File, key masterKey) error {
	argument := struct {
		unix.FscryptAddKeyArg
		raw masterKey
	}{raw: key}
	argument.Key_spec.Type, argument.Raw_size = unix.FSCRYPT_KEY_SPEC_TYPE_IDENTIFIER, uint32(len(key))
	if err := ioctl(dir, unix.FS_IOC_ADD_ENCRYPTION_KEY, &argument); err != nil {
		return fmt.Errorf("give the kernel the key of %q: %w", dir.Name(), err)
	}
	return nil
}

// lacksKey reports whether the kernel says that it does not have a key.
func lacksKey(dir *os.File, id keyID) bool {
	var argument unix.FscryptGetKeyStatusArg
	argument.Key_spec.Type = unix.FSCRYPT_KEY_SPEC_TYPE_IDENTIFIER
	copy(argument.Key_spec.U[:], id[:])
	return ioctl(dir, unix.FS_IOC_GET_ENCRYPTION_KEY_STATUS, &argument) == nil && argument.Status != unix.FSCRYPT_KEY_STATUS_PRESENT
}

// eraseJournal writes the journal of an ext4 to its final places, and fills it with zeros.
func eraseJournal(dir *os.File) error {
	const ext4Checkpoint, zeroOut = 0x4004662b, 2 // EXT4_IOC_CHECKPOINT and its flag, from linux/ext4.h
	if err := ioctl(dir, ext4Checkpoint, new(uint32(zeroOut))); err != nil {
		return fmt.Errorf("erase the journal of the file system: %w", err)
	}
	return nil
}
