// Package listing is what the cluster's log says about the secrets of a host: which key proves its identity, whether it may have the
// authority's key, and how its data directory is encrypted.
//
// A listing is stored in the field meta.Host.Fingerprint, which all releases replicate. Releases up to 0.5 keep a digest of their
// certificate there, and nobody reads it. So a listing needs no feature level, and it disappears when its host is downgraded:
//
//	0   5  "SCKEY"
//	5   1  bit 0: Own; bit 1: MayHoldAuthority; bits 2 and 3: Encryption; the others are ignored
//	6  26  the beginning of the SHA-256 digest of the host's public key
package listing

import (
	"bytes"

	"scstore/consensus/meta"
	"scstore/propagate/quicnet/authority"
)

const (
	tag      = "SCKEY"
	flagsAt  = len(tag)
	keyAt    = flagsAt + 1
	keyBytes = len(meta.Fingerprint{}) - keyAt

	flagOwn         = 1 << 0
	flagAuthority   = 1 << 1
	encryptionShift = 2
	encryptionMask  = 3
)

// Encryption says what keeps a host's data directory secret once the host is off.
type Encryption uint8

// The kinds; stored, never renumber.
const (
	NotEncrypted Encryption = 0
	Fscrypt      Encryption = 1 // The file system encrypts the directory.
	Device       Encryption = 2 // A device below the file system encrypts all of it.
)

// Key is as much of an authority.KeyID as a listing has.
type Key [keyBytes]byte

// KeyOf shortens the id of a key.
func KeyOf(id authority.KeyID) Key { return Key(id[:keyBytes]) }

// Listing is the content of a fingerprint.
type Listing struct {
	Key Key
	// Own says that the host has recorded the listing itself. Otherwise the host that admitted it has, which knows neither its
	// release nor its encryption.
	Own bool
	// MayHoldAuthority is recorded before the host gets the authority's key.
	MayHoldAuthority bool
	Encryption       Encryption
}

// Of returns the listing of a host, or false if the host last ran a release without listings.
func Of(h meta.Host) (Listing, bool) {
	f := h.Fingerprint
	if !bytes.HasPrefix(f[:], []byte(tag)) {
		return Listing{}, false
	}
	flags := f[flagsAt]
	return Listing{
		Key: Key(f[keyAt:]), Own: flags&flagOwn != 0, MayHoldAuthority: flags&flagAuthority != 0,
		Encryption: Encryption(flags >> encryptionShift & encryptionMask),
	}, true
}

// Fingerprint returns the listing in the form in which it is stored.
func (l Listing) Fingerprint() (f meta.Fingerprint) {
	copy(f[:], tag)
	f[flagsAt] = byte(l.Encryption) << encryptionShift
	if l.Own {
		f[flagsAt] |= flagOwn
	}
	if l.MayHoldAuthority {
		f[flagsAt] |= flagAuthority
	}
	copy(f[keyAt:], l.Key[:])
	return f
}

// MayHoldAuthority reports whether a host's disk may have the authority's key. Earlier releases do not record that, and keep the key
// when a host loses its vote.
func MayHoldAuthority(h meta.Host) bool {
	l, listed := Of(h)
	return !listed || l.MayHoldAuthority
}

// Admitted returns the fingerprint to record for a host that joins with a key. before is its record, which is zero for a new host.
func Admitted(before meta.Host, key authority.KeyID) meta.Fingerprint {
	return Listing{Key: KeyOf(key), MayHoldAuthority: before.Disk != "" && MayHoldAuthority(before)}.Fingerprint()
}

// HasKey reports whether a host has joined with a key, or has listed it since.
func HasKey(h meta.Host, key authority.KeyID) bool {
	l, listed := Of(h)
	return listed && l.Key == KeyOf(key) || h.Fingerprint == meta.Fingerprint(key) // Earlier releases admit with the whole digest.
}
