package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"scstore"
)

// Keys has the keys and certificates of one host: the authority, the host's identity,
// certificate and key, and the folder in which they are stored.
type Keys struct {
	folder folder
	id     Identity
	reset  [32]byte

	mu        sync.RWMutex // guards everything below; held during file I/O, which happens at most every few days
	authority *Authority
	key       *ecdsa.PrivateKey
	host      *tls.Certificate
}

// Create creates a new cluster's authority and this host's certificate in the folder, and
// the folder if necessary.
//
// Durability: everything is on stable storage when Create returns.
// Errors: ErrExists if the folder has a host's certificate already; ErrInvalid.
func Create(dir string, id Identity, now time.Time) (*Keys, error) {
	if err := id.Validate(); err != nil {
		return nil, err
	}
	f, err := newFolder(dir, now)
	if err != nil {
		return nil, err
	}
	a, err := New(id.Cluster, now)
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make a host key: %w", err)
	}
	request, err := newRequest(key)
	if err != nil {
		return nil, err
	}
	der, err := a.Issue(request, id, now, DefaultLifetime)
	if err != nil {
		return nil, err
	}
	return install(f, a, key, der)
}

// Admission is the state of a host that wants to join: its key, and a certificate request
// for it.
type Admission struct {
	folder  folder
	key     *ecdsa.PrivateKey
	request []byte
}

// NewAdmission creates the key of a host that is to join. After an interrupted join it
// returns the existing key, so that the host repeats its request with the same key. A host
// whose certificate has expired, because it was off for a long time, joins again.
//
// Durability: the key is on stable storage.
// Errors: ErrExists if the folder has a host's certificate that is valid at the time now;
// ErrInvalid if others can read a key.
func NewAdmission(dir string, now time.Time) (*Admission, error) {
	f, err := newFolder(dir, now)
	if err != nil {
		return nil, err
	}
	return f.admission()
}

// NewReadmission is NewAdmission for a member of an earlier incarnation, whose certificate may be valid.
func NewReadmission(dir string) (*Admission, error) { return folder{dir: dir}.admission() }

// Readmission is NewAdmission for a member that joins again. It keeps its key, so the cluster accepts it whether or not the
// answer arrives.
func (k *Keys) Readmission() (*Admission, error) {
	key := k.privateKey()
	request, err := newRequest(key)
	if err != nil {
		return nil, err
	}
	return &Admission{folder: k.folder, key: key, request: request}, nil
}

func (f folder) admission() (*Admission, error) {
	key, err := f.loadKey(joinKeyFile)
	switch {
	case errors.Is(err, scstore.ErrNotFound):
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			return nil, fmt.Errorf("make a host key: %w", err)
		}
		if err := f.saveKey(joinKeyFile, key); err != nil {
			return nil, err
		}
	case err != nil:
		return nil, err
	}
	request, err := newRequest(key)
	if err != nil {
		return nil, err
	}
	return &Admission{folder: f, key: key, request: request}, nil
}

// Request returns the certificate request in DER form.
func (a *Admission) Request() []byte { return a.request }

// Install stores the cluster's answer: the authority that the token pinned, and this host's
// certificate. It accepts a certificate that is not valid by this host's clock, because the
// clock may be wrong.
//
// Durability: everything is on stable storage when Install returns. Use Load from the next
// start on.
// Errors: ErrInvalid if the certificate does not match the authority, identity and key.
func (a *Admission) Install(from *Authority, id Identity, der []byte) (*Keys, error) {
	got, err := from.Identify(der)
	if err != nil {
		return nil, err
	}
	if got != id {
		return nil, fmt.Errorf("certificate is for %q, want %q: %w", got, id, scstore.ErrInvalid)
	}
	k, err := install(a.folder, from, a.key, der)
	if err != nil {
		return nil, err
	}
	return k, a.folder.remove(joinKeyFile)
}

// install writes the reset key, the authority and the host's certificate. A folder with the last of these is complete.
func install(f folder, a *Authority, key *ecdsa.PrivateKey, der []byte) (*Keys, error) {
	if _, err := f.drawReset(); err != nil {
		return nil, err
	}
	if old, err := f.loadAuthority(); err == nil && old.Fingerprint() == a.Fingerprint() {
		a = old // A host that joins again keeps the authority's key.
	}
	if err := f.saveHostUnder(a, key, der); err != nil {
		return nil, err
	}
	return Load(f.dir)
}

// drawReset creates a reset key.
func (f folder) drawReset() (key [32]byte, err error) {
	rand.Read(key[:])
	return key, f.saveReset(key)
}

// Load reads the keys of a host that is in a cluster. It accepts an expired certificate:
// that proves nothing any more, but the host can still report it. Errors: ErrNotFound if a
// certificate or the host's key is missing; ErrCorrupt if a file is damaged; ErrInvalid if
// the files do not belong together or others can read a secret.
func Load(dir string) (*Keys, error) {
	k, unfinished, err := load(dir)
	if err == nil && unfinished {
		err = k.folder.finishChange(k.authority)
	}
	if err != nil {
		return nil, err
	}
	k.reset, err = k.folder.loadReset()
	if errors.Is(err, scstore.ErrNotFound) { // it is only random, so a new one works as well
		k.reset, err = k.folder.drawReset()
	}
	if err != nil {
		return nil, err
	}
	return k, nil
}

// Check reads the keys like Load, without changing anything, and returns the host's
// identity. Errors: as Load.
func Check(dir string) (Identity, error) {
	k, _, err := load(dir)
	if err != nil {
		return Identity{}, err
	}
	if _, err := k.folder.loadReset(); err != nil && !errors.Is(err, scstore.ErrNotFound) {
		return Identity{}, err
	}
	return k.id, nil
}

// load reads everything except the reset key. unfinished reports that a crash has interrupted saveHostUnder after its decisive step.
func load(dir string) (k *Keys, unfinished bool, err error) {
	k = &Keys{folder: folder{dir: dir}}
	f := k.folder
	var der []byte
	if k.key, der, err = f.loadHost(); err != nil {
		return nil, false, err
	}
	if k.authority, unfinished, err = f.loadIssuer(der); err != nil {
		return nil, false, err
	}
	if k.id, err = k.authority.Identify(der); err != nil { // other hosts judge whether it has expired
		return nil, false, fmt.Errorf("load %s: %w", f.path(hostFile), err)
	}
	leaf, err := leafFor(k.key, der)
	if err != nil {
		return nil, false, fmt.Errorf("load %s: %w", f.path(hostFile), err)
	}
	stored, err := f.loadLineage()
	if err != nil {
		return nil, false, err
	}
	k.host = chain(k.authority, k.key, leaf, stored)
	return k, unfinished, nil
}

// leafFor parses a host's certificate. Errors: ErrInvalid, also if it is for another key.
func leafFor(key *ecdsa.PrivateKey, der []byte) (*x509.Certificate, error) {
	leaf, err := parseCertificate(der)
	if err != nil {
		return nil, err
	}
	if public, ok := leaf.PublicKey.(*ecdsa.PublicKey); !ok || !public.Equal(key.Public()) {
		return nil, fmt.Errorf("certificate is for another key: %w", scstore.ErrInvalid)
	}
	return leaf, nil
}

// chain returns what a host shows in TLS: its certificate, the authority's, which a joining host compares with its token, and the
// successions that lead to its key.
func chain(a *Authority, key *ecdsa.PrivateKey, leaf *x509.Certificate, lineage []*x509.Certificate) *tls.Certificate {
	certs := [][]byte{leaf.Raw, a.Certificate()}
	for _, succession := range successions(KeyOf(leaf), lineage) {
		certs = append(certs, succession.Raw)
	}
	return &tls.Certificate{Certificate: certs, PrivateKey: key, Leaf: leaf}
}

func (k *Keys) privateKey() *ecdsa.PrivateKey {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.key
}

// Identity returns this host's identity.
func (k *Keys) Identity() Identity { return k.id }

// ResetKey returns the secret for stateless resets (RFC 9000 10.3). With them, peers notice
// a restart of this host at once.
func (k *Keys) ResetKey() [32]byte { return k.reset }

// Authority returns the cluster's authority, with its key if this host has it.
func (k *Keys) Authority() *Authority {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.authority
}

// Certificate returns the host's certificate and key. Do not modify them.
func (k *Keys) Certificate() *tls.Certificate {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.host
}

// RenewAt returns the middle of the certificate's life.
func (k *Keys) RenewAt() time.Time {
	leaf := k.Certificate().Leaf
	begin := leaf.NotBefore.Add(Backdate)
	return begin.Add(leaf.NotAfter.Sub(begin) / 2)
}

// HoldKey stores the authority's key, in the form in which Authority.Key returned it on
// another host.
//
// Durability: it is on stable storage when HoldKey returns.
// Errors: ErrInvalid if it is not this authority's.
func (k *Keys) HoldKey(pkcs8 []byte) error {
	parsed, err := x509.ParsePKCS8PrivateKey(pkcs8)
	if err != nil {
		return fmt.Errorf("read the authority's key: %v: %w", err, scstore.ErrInvalid)
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return fmt.Errorf("the authority's key is not an ECDSA key: %w", scstore.ErrInvalid)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	a, err := k.authority.WithKey(key)
	if err != nil {
		return err
	}
	if err := k.folder.saveAuthorityKey(a); err != nil {
		return err
	}
	k.authority = a
	return nil
}

// RequestID returns the digest of a request's key. It is the same for all join requests of
// one host. So a repeated join, after a lost answer, can be told from a second use of the
// token. Errors: ErrInvalid.
func RequestID(der []byte) ([sha256.Size]byte, error) {
	public, err := ParseRequest(der)
	if err != nil {
		return [sha256.Size]byte{}, err
	}
	b, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return [sha256.Size]byte{}, fmt.Errorf("encode a public key: %w", err)
	}
	return sha256.Sum256(b), nil
}

// notFound adds ErrNotFound to the error of a missing file.
func notFound(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%v: %w", err, scstore.ErrNotFound)
	}
	return err
}
