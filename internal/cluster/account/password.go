package account

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"
	"golang.org/x/sync/semaphore"

	"scstore"
)

// The limits of a password.
const (
	MinPasswordCharacters = 8
	MaxPasswordBytes      = 1024
)

// The cost of a hash, from OWASP's Password Storage Cheat Sheet. A hash is stored in the PHC string format,
// which names its cost.
const (
	hashPasses = 2
	hashKiB    = 19 << 10
	hashBytes  = 32
	saltBytes  = 16
	hashPrefix = "$argon2id$v=19$m=19456,t=2,p=1$"
)

// passwords hashes and checks passwords, one at a time. So strangers can use at most one core and 19 MiB.
type passwords struct {
	turn  *semaphore.Weighted
	wrong *throttle
}

func newPasswords() *passwords { return &passwords{semaphore.NewWeighted(1), newThrottle()} }

func hashOf(password string, salt []byte) string {
	key := argon2.IDKey([]byte(password), salt, hashPasses, hashKiB, 1, hashBytes)
	return hashPrefix + base64.RawStdEncoding.EncodeToString(salt) + "$" + base64.RawStdEncoding.EncodeToString(key)
}

// hash returns the stored form of a new password. Errors: ErrInvalid.
func (p *passwords) hash(ctx context.Context, password string) (string, error) {
	if utf8.RuneCountInString(password) < MinPasswordCharacters || len(password) > MaxPasswordBytes {
		return "", fmt.Errorf("a password has at least %d characters and at most %d bytes: %w", MinPasswordCharacters, MaxPasswordBytes, scstore.ErrInvalid)
	}
	if err := p.turn.Acquire(ctx, 1); err != nil {
		return "", err
	}
	defer p.turn.Release(1)
	salt := make([]byte, saltBytes)
	rand.Read(salt)
	return hashOf(password, salt), nil
}

// check compares a password with its stored form. It takes as long if that is empty (I3). Errors:
// ErrDenied, ErrBusy.
func (p *passwords) check(ctx context.Context, try attempt, password, stored string) error {
	if err := p.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer p.turn.Release(1)
	if err := p.wrong.allow(try); err != nil {
		return err
	}
	text, _, _ := strings.Cut(strings.TrimPrefix(stored, hashPrefix), "$")
	salt, _ := base64.RawStdEncoding.DecodeString(text) // with another salt the hashes differ
	if subtle.ConstantTimeCompare([]byte(hashOf(password, salt)), []byte(stored)) != 1 {
		p.wrong.failed(try)
		return fmt.Errorf("wrong user or password: %w", scstore.ErrDenied)
	}
	p.wrong.passed(try)
	return nil
}
