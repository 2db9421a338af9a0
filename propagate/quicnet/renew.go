package quicnet

import (
	"context"
	"errors"
	"fmt"
	"time"

	"scstore"
	"scstore/propagate/quicnet/authority"
)

// Times of renewals.
const (
	renewTimeout  = time.Minute // of one attempt
	minRenewRetry = time.Minute
	maxRenewRetry = time.Hour
)

// renew renews the host's certificate at half of its life, until the Net is closed.
func (n *Net) renew() {
	first := n.untilRenewal()
	if !within(n.o.Keys.Certificate().Leaf, n.clocks.now()) {
		first = 2 * clockPeriod // it may be this host's clock that is wrong: the others tell
	}
	wait := time.NewTimer(first)
	defer wait.Stop()
	retry := minRenewRetry
	for {
		select {
		case <-wait.C:
		case <-n.ctx.Done():
			return
		}
		if left := n.untilRenewal(); left > 0 { // a timer does not see that the host was asleep or the clock was changed
			wait.Reset(left)
			continue
		}
		err := n.renewable()
		if err == nil {
			err = n.RenewCertificate(n.ctx)
		}
		n.metrics.renewed(err)
		if err == nil {
			retry = minRenewRetry
			wait.Reset(n.untilRenewal())
			n.log.Info("certificate renewed", "until", n.o.Keys.Certificate().Leaf.NotAfter)
			continue
		}
		if errors.Is(err, scstore.ErrBusy) { // until the clocks are set
			retry = minRenewRetry
		}
		n.log.Warn("certificate not renewed", "until", n.o.Keys.Certificate().Leaf.NotAfter, "err", err)
		wait.Reset(retry + n.stagger(retry))
		retry = min(2*retry, maxRenewRetry)
	}
}

// stagger returns up to a quarter of d, always the same on one host, so that hosts that
// failed together do not retry together.
func (n *Net) stagger(d time.Duration) time.Duration {
	disk := n.o.Keys.Identity().Disk
	return d / 1024 * time.Duration(disk[len(disk)-1])
}

// maxRenewalSleep is the longest time between checks of the clock.
const maxRenewalSleep = time.Minute

// untilRenewal returns the time until the next check. A certificate that begins in the
// future was issued by a clock that was ahead. It is renewed at once, because no other host
// accepts it.
func (n *Net) untilRenewal() time.Duration {
	now := n.clocks.now()
	if now.Before(n.o.Keys.Certificate().Leaf.NotBefore) {
		return 0
	}
	return min(n.o.Keys.RenewAt().Sub(now), maxRenewalSleep)
}

// renewable returns an error unless the certificate may be renewed now. A renewal waits until the
// clocks agree, and as long as one of them says that the old certificate is valid: a host with a
// wrong clock could lock itself out by issuing itself a certificate.
func (n *Net) renewable() error {
	leaf := n.o.Keys.Certificate().Leaf
	if !within(leaf, n.clocks.now()) && n.clocks.validBySome(leaf) {
		return fmt.Errorf("by some hosts' clocks the certificate is valid, by most it is not: %w", scstore.ErrBusy)
	}
	return n.clocks.agreed(len(n.all()) == 0)
}

// RenewCertificate replaces the host's certificate now, and its key unless Options.KeepHostKey
// objects. The host issues the certificate itself if it has the authority's key. Otherwise the
// first of Options.KeyHolders that answers does. Open connections keep the old one.
//
// Durability: the new one is on stable storage when RenewCertificate returns.
// Errors: ErrUnreachable if no holder of the key answers; otherwise the holder's. The old
// certificate then stays in force.
func (n *Net) RenewCertificate(ctx context.Context) error {
	n.renewing.Lock()
	defer n.renewing.Unlock()
	return n.renewUnder(ctx, n.Authority())
}

// NextAuthority returns the authority with which this host proposes to replace the present one; see authority.Keys.Successor.
// Errors: ErrBusy while the clocks of the hosts disagree.
func (n *Net) NextAuthority() (*authority.Authority, error) {
	if err := n.clocks.agreed(true); err != nil {
		return nil, err
	}
	return n.o.Keys.Successor(n.clocks.now())
}

// AdoptAuthority replaces this host's certificate authority, and gets a certificate from the new one. Peers that use another authority
// accept the host only if they list its key.
//
// Durability and errors: as RenewCertificate.
func (n *Net) AdoptAuthority(ctx context.Context, next *authority.Authority) error {
	n.renewing.Lock()
	defer n.renewing.Unlock()
	next, err := n.o.Keys.Prepared(next)
	if err != nil {
		return err
	}
	return n.renewUnder(ctx, next)
}

// renewUnder gets a certificate of an authority, and puts both in force. renewing is held.
func (n *Net) renewUnder(ctx context.Context, a *authority.Authority) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	begin := n.o.Keys.Renew
	if n.o.KeepHostKey() {
		begin = n.o.Keys.Extend
	}
	renewal, err := begin()
	if err != nil {
		return err
	}
	complete := func(der []byte) error { return renewal.CompleteUnder(a, der, n.clocks.now()) }
	if !a.HoldsKey() {
		return n.askHolders(ctx, kindRenew, renewal.Request(), complete)
	}
	der, err := a.Issue(renewal.Request(), n.o.Keys.Identity(), n.clocks.now(), n.o.Lifetime)
	if err != nil {
		return err
	}
	return complete(der)
}

// askHolders requests a certificate from the holders of the authority's key, until take
// accepts one. Errors: ErrUnreachable if no holder answers; otherwise the holders'.
func (n *Net) askHolders(ctx context.Context, kind Kind, request []byte, take func(der []byte) error) error {
	failed := []error{fmt.Errorf("no host that holds the authority's key answers: %w", scstore.ErrUnreachable)}
	for _, disk := range n.o.KeyHolders() {
		der, err := n.Request(ctx, disk, ClassRaft, kind, request)
		if err == nil {
			err = take(der)
		}
		if err == nil {
			return nil
		}
		failed = append(failed, err)
	}
	return fmt.Errorf("get a certificate: %w", all(failed))
}

// answerRenew issues a certificate for the identity of the connection, whatever the request
// claims.
func (n *Net) answerRenew(_ context.Context, from Peer, request []byte) ([]byte, error) {
	if err := n.o.Allowed(from); err != nil {
		return nil, err
	}
	keys := n.o.Keys
	id := keys.Identity()
	id.Disk, id.Host = from.Disk, from.Host
	if err := n.clocks.agreed(false); err != nil {
		return nil, err
	}
	return keys.Authority().Issue(request, id, n.clocks.now(), n.o.Lifetime)
}

// FetchAuthority fetches the authority's key from a host that has it, so that this host can
// admit others. The other host's Options.MayHoldKey decides.
//
// Durability: the key is on stable storage when FetchAuthority returns.
// Errors: ErrReadOnly if this host may not have it; as Request.
func (n *Net) FetchAuthority(ctx context.Context, holder scstore.StoreID) error {
	key, err := n.Request(ctx, holder, ClassRaft, kindAuthorityKey, nil)
	if err != nil {
		return fmt.Errorf("fetch the authority's key: %w", err)
	}
	return n.o.Keys.HoldKey(key)
}

// answerAuthorityKey sends the authority's key to a host that may have it.
func (n *Net) answerAuthorityKey(_ context.Context, from Peer, _ []byte) ([]byte, error) {
	if err := n.o.Allowed(from); err != nil {
		return nil, err
	}
	if !n.o.MayHoldKey(from) {
		return nil, fmt.Errorf("%s may not hold the authority's key: %w", from.Host, scstore.ErrReadOnly)
	}
	key, err := n.o.Keys.Authority().Key()
	if err == nil {
		n.log.Info("authority's key handed out", "peer", from.Host, "peer_id", from.Disk.String())
	}
	return key, err
}
