package archive

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/crypto/chacha20poly1305"
)

// MaxFrameBytes limits a frame before it is compressed.
const MaxFrameBytes = 16 << 20

// Key is the secret of an archive.
type Key [32]byte

// ID names a key without giving it away.
func (k Key) ID() string { return k.derive().id() }

// keys are derived from a Key, one for each purpose.
type keys struct {
	content cipher.AEAD
	names   []byte
}

func (k Key) derive() (out keys) {
	// These calls fail only for other lengths.
	content, _ := hkdf.Key(sha256.New, k[:], nil, "scstore backup 1 content", chacha20poly1305.KeySize)
	out.names, _ = hkdf.Key(sha256.New, k[:], nil, "scstore backup 1 names", sha256.Size)
	out.content, _ = chacha20poly1305.NewX(content)
	return out
}

// hide returns a keyed hash of some texts, for the name of an object.
func (k keys) hide(texts ...string) []byte {
	mac := hmac.New(sha256.New, k.names)
	mac.Write([]byte(strings.Join(texts, "\x00")))
	return mac.Sum(nil)
}

func (k keys) id() string { return hex.EncodeToString(k.hide("key")[:8]) }

// seal compresses and encrypts a frame, and binds it to a text. The nonce is random, because a host that is restored from
// a snapshot would repeat any counter.
func (k keys) seal(plain []byte, boundTo string) []byte {
	n := k.content.NonceSize()
	e := encoder()
	frame := make([]byte, n, n+e.MaxEncodedSize(len(plain))+k.content.Overhead())
	rand.Read(frame)
	frame = e.EncodeAll(plain, frame)
	return k.content.Seal(frame[:n], frame[:n], frame[n:], []byte(boundTo))
}

// open is the reverse of seal. It overwrites the frame.
func (k keys) open(frame []byte, boundTo string) (plain []byte, ok bool) {
	return k.openWith(decoder(), frame, boundTo)
}

func (k keys) openWith(d *zstd.Decoder, frame []byte, boundTo string) (plain []byte, ok bool) {
	n := k.content.NonceSize()
	if len(frame) < n {
		return nil, false
	}
	compressed, err := k.content.Open(frame[n:n], frame[:n], frame[n:], []byte(boundTo))
	if err == nil {
		plain, err = d.DecodeAll(compressed, nil)
	}
	return plain, err == nil
}

// Sum is the first half of the SHA-256 hash of encrypted bytes.
type Sum [16]byte

func sumOf(sealed []byte) Sum {
	hash := sha256.Sum256(sealed)
	return Sum(hash[:])
}
