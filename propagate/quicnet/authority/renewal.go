package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"scstore"
)

// Renewal is a key that awaits its next certificate.
type Renewal struct {
	keys    *Keys
	key     *ecdsa.PrivateKey
	request []byte
}

// Renew starts a renewal with a fresh key. Pass the certificate issued for Request to Complete.
func (k *Keys) Renew() (*Renewal, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make a host key: %w", err)
	}
	return k.renewal(key)
}

// Extend is Renew with the key that the host has.
func (k *Keys) Extend() (*Renewal, error) { return k.renewal(k.privateKey()) }

func (k *Keys) renewal(key *ecdsa.PrivateKey) (*Renewal, error) {
	request, err := newRequest(key)
	if err != nil {
		return nil, err
	}
	return &Renewal{keys: k, key: key, request: request}, nil
}

// Request returns the certificate request in DER form.
func (r *Renewal) Request() []byte { return r.request }

// Complete puts the new certificate in force. Open connections keep the old one.
//
// Durability: it is on stable storage when Complete returns.
// Errors: ErrInvalid if it is not this host's, or not valid now; the old one then stays in
// force.
func (r *Renewal) Complete(der []byte, now time.Time) error {
	return r.CompleteUnder(r.keys.Authority(), der, now)
}

// CompleteUnder is Complete for a certificate of an authority that replaces the host's present one. The host forgets the
// present one and its key.
//
// Durability: a crash leaves the host with the old authority and certificate, or with the new ones.
func (r *Renewal) CompleteUnder(a *Authority, der []byte, now time.Time) error {
	k := r.keys
	k.mu.Lock()
	defer k.mu.Unlock()
	if a.Fingerprint() == k.authority.Fingerprint() {
		a = k.authority // Its key may have come meanwhile.
	}
	id, err := a.Verify(der, now)
	if err != nil {
		return err
	}
	if id != k.id {
		return fmt.Errorf("renewed certificate is for %q, want %q: %w", id, k.id, scstore.ErrInvalid)
	}
	leaf, err := leafFor(r.key, der)
	if err != nil {
		return err
	}
	lineage, err := k.extendLineage(KeyOf(leaf), now)
	if err != nil {
		return err
	}
	if a == k.authority {
		err = k.folder.saveHost(r.key, der)
	} else {
		err = k.folder.saveHostUnder(a, r.key, der)
	}
	if err != nil {
		return err
	}
	k.authority, k.key, k.host = a, r.key, chain(a, r.key, leaf, lineage)
	return nil
}

// extendLineage stores the successions that lead to the host's next key, and returns them. They include all that lead to the
// present key, which stays in force if a crash follows. mu is held.
func (k *Keys) extendLineage(next KeyID, now time.Time) ([]*x509.Certificate, error) {
	const leafAndAuthority = 2
	present, err := x509.ParseCertificates(slices.Concat(k.host.Certificate[leafAndAuthority:]...))
	if err != nil || next == KeyOf(k.host.Leaf) {
		return present, err
	}
	succession, err := newSuccession(k.key, next, now)
	if err != nil {
		return nil, err
	}
	lineage := append([]*x509.Certificate{succession}, present...)
	return lineage, k.folder.saveLineage(lineage)
}

// Successor returns an authority, with its key, that is to replace the present one. It creates one unless an earlier call has:
// the cluster may yet decide for that one. Nothing else changes until a renewal is completed under it.
//
// Durability: it is on stable storage when Successor returns.
func (k *Keys) Successor(now time.Time) (*Authority, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	next, err := k.folder.loadNext()
	switch {
	case err == nil && next.HoldsKey():
		return next, nil
	case err != nil && !errors.Is(err, scstore.ErrNotFound):
		return nil, err
	}
	if next, err = New(k.id.Cluster, now); err != nil {
		return nil, err
	}
	return next, k.folder.saveNext(next)
}

// Prepared returns an authority with its key if Successor has created it on this host. Otherwise it returns the argument.
func (k *Keys) Prepared(a *Authority) (*Authority, error) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	next, err := k.folder.loadNext()
	switch {
	case err == nil && next.Fingerprint() == a.Fingerprint():
		return next, nil
	case err == nil, errors.Is(err, scstore.ErrNotFound):
		return a, nil
	}
	return nil, err
}
