package cluster

import (
	"context"
	"fmt"

	"scstore"
	"scstore/internal/cluster/leaders"
	"scstore/propagate/quicnet"
)

// checkOpen refuses a request until the log is open. The network opens first, so a request can come before the parts that answer it
// exist. Errors: ErrBusy.
func (c *Cluster) checkOpen(from quicnet.Peer) error {
	if !c.open.Load() {
		return fmt.Errorf("%s asks while this host starts: %w", from.Host, scstore.ErrBusy)
	}
	return nil
}

// answerLead transfers the lead for a host that has no vote, and so cannot do that itself.
func (c *Cluster) answerLead(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	g, to, err := leaders.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	if err := c.checkOpen(from); err != nil {
		return nil, err
	}
	return nil, c.raft.TransferLeader(ctx, g, to)
}

func (c *Cluster) answerDigests(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	if err := c.checkOpen(from); err != nil {
		return nil, err
	}
	return c.divergence.AnswerDigests(ctx, from, request)
}

func (c *Cluster) answerEntries(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	if err := c.checkOpen(from); err != nil {
		return nil, err
	}
	return c.divergence.AnswerEntries(ctx, from, request)
}

func (c *Cluster) answerTrust(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	if err := c.checkOpen(from); err != nil {
		return nil, err
	}
	return c.trust.AnswerTrust(ctx, from, request)
}

func (c *Cluster) answerAuthority(ctx context.Context, from quicnet.Peer, request []byte) ([]byte, error) {
	if err := c.checkOpen(from); err != nil {
		return nil, err
	}
	return c.trust.AnswerAuthority(ctx, from, request)
}
