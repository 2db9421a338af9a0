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
	"slices"
	"time"

	"scstore"
	"scstore/fs/block/disk"
	"scstore/internal/base/failpoint"
	"scstore/internal/base/shell"
)

// The files of a host's folder, in PEM form with a checksum (disk.Seal). The host's
// certificate and key share one file, so that one rename changes both.
const (
	authorityFile    = "authority.pem"
	authorityKeyFile = "authority.key" // secret; only on hosts that may admit others
	hostFile         = "host.pem"      // secret
	joinKeyFile      = "join.key"      // secret; of a join in progress
	resetFile        = "reset.key"     // secret
	lineageFile      = "lineage.pem"   // the successions of the host's keys
	nextFile         = "next.pem"      // secret; an authority that is about to replace the present one, maybe with its key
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
		return folder{}, fmt.Errorf("make the directory of keys: %w", err)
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

// saveHostUnder stores a host's certificate with the authority that has issued it, which may be another one than the folder has.
// That takes several files. So the authority is first stored beside the present one, and the host's certificate decides which of
// them counts: after a crash, Load either ignores the first step or does the last one.
func (f folder) saveHostUnder(a *Authority, key *ecdsa.PrivateKey, cert []byte) error {
	if err := f.saveNext(a); err != nil {
		return err
	}
	failpoint.Hit("authority:staged")
	if err := f.saveHost(key, cert); err != nil {
		return err
	}
	failpoint.Hit("authority:certified")
	return f.finishChange(a)
}

// finishChange is the last step of saveHostUnder. It can be repeated.
func (f folder) finishChange(a *Authority) (err error) {
	if a.HoldsKey() {
		err = f.saveAuthorityKey(a)
	} else {
		err = f.remove(authorityKeyFile)
	}
	if err != nil {
		return err
	}
	if err := f.saveAuthority(a); err != nil {
		return err
	}
	return f.remove(nextFile)
}

func (f folder) saveNext(a *Authority) error {
	blocks := []*pem.Block{{Type: pemCertificate, Bytes: a.Certificate()}}
	if a.HoldsKey() {
		der, err := a.Key()
		if err != nil {
			return fmt.Errorf("encode %s: %w", nextFile, err)
		}
		blocks = append(blocks, &pem.Block{Type: pemKey, Bytes: der})
	}
	return f.save(nextFile, blocks...)
}

func (f folder) loadNext() (*Authority, error) {
	blocks, err := f.loadBlocks(nextFile, true)
	if err != nil {
		return nil, err
	}
	if len(blocks) == 0 || len(blocks) > 2 {
		return nil, f.malformed(nextFile)
	}
	a, err := Parse(blocks[0].Bytes)
	if err != nil {
		return nil, f.damaged(nextFile, err)
	}
	if len(blocks) == 1 {
		return a, nil
	}
	key, err := f.parseKey(nextFile, blocks[1].Bytes)
	if err != nil {
		return nil, err
	}
	return a.WithKey(key)
}

// loadIssuer returns the authority that counts for a host's certificate, and whether that is the next one.
func (f folder) loadIssuer(cert []byte) (a *Authority, isNext bool, err error) {
	next, err := f.loadNext()
	if err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return nil, false, err
	}
	if next != nil {
		if _, err := next.Identify(cert); err == nil {
			return next, true, nil
		}
	}
	a, err = f.loadAuthority()
	return a, false, err
}

func (f folder) saveLineage(lineage []*x509.Certificate) error {
	var blocks []*pem.Block
	for _, cert := range lineage {
		blocks = append(blocks, &pem.Block{Type: pemCertificate, Bytes: cert.Raw})
	}
	return f.save(lineageFile, blocks...)
}

// loadLineage returns nothing for a host that still has its first key.
func (f folder) loadLineage() (lineage []*x509.Certificate, err error) {
	blocks, err := f.loadBlocks(lineageFile, false)
	if errors.Is(err, scstore.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for _, b := range blocks {
		cert, err := parseCertificate(b.Bytes)
		if err != nil {
			return nil, f.damaged(lineageFile, err)
		}
		lineage = append(lineage, cert)
	}
	return lineage, nil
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
	case resetFile, joinKeyFile, lineageFile, nextFile:
		return scstore.Hint(err, "move this file away: a new one is created")
	case authorityKeyFile:
		return scstore.Hint(err, "restore this file from a backup, or from another host of the cluster that has it; nothing was changed")
	}
	return scstore.Hint(err, "restore this file from a backup, or move the directory %s away, "+
		"create a token on another host (scstore host token) and run %s on this one",
		f.dir, shell.Host().Join())
}

func (f folder) malformed(name string) error {
	return f.damaged(name, fmt.Errorf("malformed: %w", scstore.ErrCorrupt))
}

// load reads a file of PEM blocks with these types, in order.
func (f folder) load(name string, secret bool, types ...string) (contents [][]byte, err error) {
	blocks, err := f.loadBlocks(name, secret)
	if err != nil {
		return nil, err
	}
	if !slices.EqualFunc(blocks, types, func(b *pem.Block, want string) bool { return b.Type == want }) {
		return nil, f.malformed(name)
	}
	for _, b := range blocks {
		contents = append(contents, b.Bytes)
	}
	return contents, nil
}

// loadBlocks reads a file of PEM blocks. It refuses a secret that others can read.
func (f folder) loadBlocks(name string, secret bool) (blocks []*pem.Block, err error) {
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
	if len(sealed) > maxFileBytes {
		return nil, f.malformed(name)
	}
	text, err := disk.Unseal(sealed)
	if err != nil {
		return nil, f.damaged(name, err)
	}
	for len(text) > 0 {
		var b *pem.Block
		if b, text = pem.Decode(text); b == nil {
			return nil, f.malformed(name)
		}
		blocks = append(blocks, b)
	}
	return blocks, nil
}
