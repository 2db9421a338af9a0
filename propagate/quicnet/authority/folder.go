package authority

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/shell"
)

// The files of a host's folder, in PEM form with a checksum (disk.Seal). The host's
// certificate and key share one file, so that one rename changes both. It is written last.
const (
	authorityFile    = "authority.pem"
	authorityKeyFile = "authority.key" // secret; only on hosts that may admit others
	hostFile         = "host.pem"      // secret
	joinKeyFile      = "join.key"      // secret; of a join in progress
	resetFile        = "reset.key"     // secret
)

// HostFile is the file that exists only on a host that is in a cluster.
const HostFile = hostFile

// The types of PEM blocks.
const (
	pemCertificate = "CERTIFICATE"
	pemKey         = "PRIVATE KEY"
	pemReset       = "SCSTORE RESET KEY"
)

// maxFileBytes bounds the size of each file.
const maxFileBytes = 16 << 10

type folder struct{ dir string }

// newFolder creates the folder for a host that is in no cluster, or whose certificate has
// expired at the time now.
func newFolder(dir string, now time.Time) (folder, error) {
	f := folder{dir: dir}
	_, der, err := f.loadHost()
	switch {
	case errors.Is(err, scstore.ErrNotFound):
	case err != nil:
		return folder{}, err
	default:
		cert, err := parseCertificate(der)
		if err != nil {
			return folder{}, fmt.Errorf("load %s: %w", f.path(hostFile), err)
		}
		if !now.After(cert.NotAfter) {
			return folder{}, fmt.Errorf("%s: this host is in a cluster: %w", f.path(hostFile), scstore.ErrExists)
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return folder{}, fmt.Errorf("make the folder of keys: %w", err)
	}
	return f, nil
}

func (f folder) path(name string) string { return filepath.Join(f.dir, name) }

func (f folder) saveAuthority(a *Authority) error {
	return f.save(authorityFile, &pem.Block{Type: pemCertificate, Bytes: a.Certificate()})
}

func (f folder) saveAuthorityKey(a *Authority) error { return f.saveKey(authorityKeyFile, a.key) }

func (f folder) saveReset(key [32]byte) error {
	return f.save(resetFile, &pem.Block{Type: pemReset, Bytes: key[:]})
}

func (f folder) saveKey(name string, key *ecdsa.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}
	return f.save(name, &pem.Block{Type: pemKey, Bytes: der})
}

func (f folder) saveHost(key *ecdsa.PrivateKey, cert []byte) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return fmt.Errorf("encode %s: %w", hostFile, err)
	}
	return f.save(hostFile, &pem.Block{Type: pemKey, Bytes: der}, &pem.Block{Type: pemCertificate, Bytes: cert})
}

// loadAuthority reads the certificate, and the key if there is one.
func (f folder) loadAuthority() (*Authority, error) {
	blocks, err := f.load(authorityFile, false, pemCertificate)
	if err != nil {
		return nil, err
	}
	a, err := Parse(blocks[0])
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", f.path(authorityFile), err)
	}
	key, err := f.loadKey(authorityKeyFile)
	if errors.Is(err, scstore.ErrNotFound) {
		return a, nil
	}
	if err != nil {
		return nil, err
	}
	if a, err = a.WithKey(key); err != nil {
		return nil, fmt.Errorf("load %s: %w", f.path(authorityKeyFile), err)
	}
	return a, nil
}

func (f folder) loadHost() (*ecdsa.PrivateKey, []byte, error) {
	blocks, err := f.load(hostFile, true, pemKey, pemCertificate)
	if err != nil {
		return nil, nil, err
	}
	key, err := f.parseKey(hostFile, blocks[0])
	return key, blocks[1], err
}

func (f folder) loadKey(name string) (*ecdsa.PrivateKey, error) {
	blocks, err := f.load(name, true, pemKey)
	if err != nil {
		return nil, err
	}
	return f.parseKey(name, blocks[0])
}

func (f folder) loadReset() ([32]byte, error) {
	blocks, err := f.load(resetFile, true, pemReset)
	if err != nil {
		return [32]byte{}, err
	}
	if len(blocks[0]) != 32 {
		return [32]byte{}, fmt.Errorf("load %s: key of %d bytes: %w", f.path(resetFile), len(blocks[0]), scstore.ErrCorrupt)
	}
	return [32]byte(blocks[0]), nil
}

func (f folder) parseKey(name string, der []byte) (*ecdsa.PrivateKey, error) {
	parsed, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("load %s: %v: %w", f.path(name), err, scstore.ErrInvalid)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("load %s: no ECDSA key: %w", f.path(name), scstore.ErrInvalid)
	}
	return key, nil
}

// save writes a file with its checksum, durably.
func (f folder) save(name string, blocks ...*pem.Block) error {
	var text []byte
	for _, b := range blocks {
		text = append(text, pem.EncodeToMemory(b)...)
	}
	if err := disk.ReplacePath(f.path(name), disk.Seal(text)); err != nil {
		return fmt.Errorf("save keys: %w", err)
	}
	return nil
}

func (f folder) remove(name string) error {
	if err := os.Remove(f.path(name)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", f.path(name), err)
	}
	return f.sync()
}

func (f folder) sync() error {
	d, err := os.Open(f.dir)
	if err != nil {
		return fmt.Errorf("sync %s: %w", f.dir, err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", f.dir, err)
	}
	return nil
}

// damaged adds the hint for a damaged file.
func (f folder) damaged(name string, err error) error {
	err = fmt.Errorf("load %s: %w", f.path(name), err)
	switch name {
	case resetFile, joinKeyFile:
		return scstore.Hint(err, "move this file away: a new one is created")
	case authorityKeyFile:
		return scstore.Hint(err, "restore this file from a backup, or from another host of the cluster that has it; nothing was changed")
	}
	return scstore.Hint(err, "restore this file from a backup, or move the folder %s away, create a token on another host (scstore host token) and run %s on this one",
		f.dir, shell.Host().Join())
}

// load reads a file of PEM blocks with these types, in order. It refuses a secret that
// others can read.
func (f folder) load(name string, secret bool, types ...string) ([][]byte, error) {
	file, err := os.Open(f.path(name))
	if err != nil {
		return nil, fmt.Errorf("load keys: %w", notFound(err))
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, fmt.Errorf("load keys: %w", err)
	}
	if secret && info.Mode().Perm()&0o077 != 0 {
		return nil, scstore.Hint(fmt.Errorf("load %s: mode %04o lets others read a secret: %w", f.path(name), info.Mode().Perm(), scstore.ErrInvalid),
			"chmod 600 %s, and replace any secret that others may have read", shell.Quote(f.path(name)))
	}
	sealed, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", f.path(name), err)
	}
	malformed := f.damaged(name, fmt.Errorf("malformed: %w", scstore.ErrCorrupt))
	if len(sealed) > maxFileBytes {
		return nil, malformed
	}
	text, err := disk.Unseal(sealed)
	if err != nil {
		return nil, f.damaged(name, err)
	}
	var blocks [][]byte
	for _, want := range types {
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil || b.Type != want {
			return nil, malformed
		}
		blocks = append(blocks, b.Bytes)
	}
	if len(text) != 0 {
		return nil, malformed
	}
	return blocks, nil
}
