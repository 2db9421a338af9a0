package quicnet

import (
	"context"

	"scstore/propagate/quicnet/authority"
)

// Authority returns the cluster's authority.
func (n *Net) Authority() *authority.Authority { return n.o.Keys.Authority() }

// Certify returns the certificate for a request of authority.RequestServer or RequestAccount.
// This host signs it if it has the authority's key, or else the first holder that answers.
// Errors: ErrInvalid; ErrUnreachable if no holder answers.
func (n *Net) Certify(ctx context.Context, request []byte) (der []byte, err error) {
	a := n.Authority()
	if a.HoldsKey() {
		return a.Certify(request, n.clocks.now())
	}
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	err = n.askHolders(ctx, kindCertify, request, func(got []byte) error {
		der = got
		return a.CheckIssued(got) // While the authority is replaced, a holder may use another one.
	})
	return der, err
}

// answerCertify signs for another host.
func (n *Net) answerCertify(_ context.Context, from Peer, request []byte) ([]byte, error) {
	if err := n.o.Allowed(from); err != nil {
		return nil, err
	}
	return n.Authority().Certify(request, n.clocks.now())
}
