package encryption

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"regexp"
	"slices"
	"strings"

	"scstore/internal/base/invariant"
	"scstore/internal/base/userinput"
)

// Secret is what opens a directory.
type Secret [32]byte

func newSecret() (s Secret) {
	rand.Read(s[:])
	return s
}

// String hides the secret from logs and messages.
func (Secret) String() string { return "(hidden)" }

// GoString is String.
func (s Secret) GoString() string { return s.String() }

func (s Secret) masterKey() masterKey {
	key, err := hkdf.Key(sha512.New, s[:], nil, "scstore fscrypt master key", len(masterKey{}))
	invariant.Check(err == nil, "derive a master key: %v", err)
	return masterKey(key)
}

const (
	recoveryPrefix     = "scstore-recovery"
	recoveryGroupBytes = 4
)

// recoveryKeys finds a recovery key among other text, such as all that setup has printed.
var recoveryKeys = regexp.MustCompile(`(?i)` + recoveryPrefix + `((?:-\s*[0-9a-f]{8}){8})`)

// RecoveryKey returns the secret as one word for people to keep.
func (s Secret) RecoveryKey() string {
	words := []string{recoveryPrefix}
	for group := range slices.Chunk(s[:], recoveryGroupBytes) {
		words = append(words, hex.EncodeToString(group))
	}
	return strings.Join(words, "-")
}

// findRecoveryKeys returns the secrets of all recovery keys in the content of a file.
func findRecoveryKeys(content []byte) (found []Secret) {
	text, err := userinput.Text(content)
	if err != nil {
		return nil
	}
	for _, match := range recoveryKeys.FindAllStringSubmatch(text, -1) {
		digits := strings.Join(strings.Fields(strings.ReplaceAll(match[1], "-", " ")), "")
		if b, err := hex.DecodeString(digits); err == nil && len(b) == len(Secret{}) {
			found = append(found, Secret(b))
		}
	}
	return found
}

// A slot is a Secret that a data key wraps. A directory has one, and a second one while its data key is changed:
//
//	 0   1  version, 1
//	 1  16  salt of PBKDF2 with HMAC-SHA-256 and 600,000 rounds, which turns the data key into a key of AES-256
//	17  60  the Secret, sealed with AES-GCM: nonce, ciphertext and tag
type slot [77]byte

const (
	slotVersion = 1
	slotSealAt  = 17
	// slotRounds slows down guessing, in case a person has made up the data key.
	slotRounds = 600_000
)

func wrap(s Secret, key Key) slot {
	out := slot{0: slotVersion}
	rand.Read(out[1:slotSealAt])
	copy(out[slotSealAt:], out.cipher(key).Seal(nil, nil, s[:], nil))
	return out
}

func (s slot) unwrap(key Key) (Secret, bool) {
	if s[0] != slotVersion {
		return Secret{}, false
	}
	plain, err := s.cipher(key).Open(nil, nil, s[slotSealAt:], nil)
	if err != nil {
		return Secret{}, false
	}
	return Secret(plain), true
}

func (s slot) cipher(key Key) cipher.AEAD {
	const aesKeyBytes = 32
	derived, err := pbkdf2.Key(sha256.New, string(key.trimmed()), s[1:slotSealAt], slotRounds, aesKeyBytes)
	invariant.Check(err == nil, "derive a key: %v", err)
	block, err := aes.NewCipher(derived)
	invariant.Check(err == nil, "use a key: %v", err)
	aead, err := cipher.NewGCMWithRandomNonce(block)
	invariant.Check(err == nil, "use a key: %v", err)
	return aead
}

// Key is what a Source has delivered: a data key, which is any text or bytes, or a text with a recovery key.
type Key []byte

// trimmed drops what editors and shells add to a text. Stored slots depend on this rule, so it must never change.
func (k Key) trimmed() []byte {
	return bytes.Trim(bytes.TrimPrefix(k, []byte("\xef\xbb\xbf")), " \t\r\n")
}

// Equal reports whether two keys open the same slots.
func (k Key) Equal(other Key) bool { return bytes.Equal(k.trimmed(), other.trimmed()) }

// String hides the key from logs and messages.
func (Key) String() string { return "(hidden)" }

// GoString is String.
func (k Key) GoString() string { return k.String() }
