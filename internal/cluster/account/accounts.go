// Package account carries out the API's calls about users, their tokens and projects, and tells the front ends
// who a client is. The records are in the replicated state (consensus/meta/accounts). Package guard
// applies the roles.
//
// Invariants:
//
//	I1 The state has no secret: it has argon2id hashes of passwords, and SHA-256 digests of tokens
//	   and certificates.
//	I2 A host checks a token or a certificate in the state that it has applied. So clients are served
//	   without a majority, and a host that is cut off learns of a revocation only when it is back.
//	I3 The answer to a login, and its duration, do not tell whether the user exists.
//	I4 A login without a majority is in the memory of one host. It has at most the role reader, proposes
//	   nothing, and is compared with its user's record at every use.
package account

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api/caller"
	"scstore/internal/base/retry"
	"scstore/internal/cluster"
	"scstore/propagate/quicnet/authority"
)

// Signer is the cluster's certificate authority; see quicnet.Net.
type Signer interface {
	Authority() *authority.Authority
	Certify(ctx context.Context, request []byte) (der []byte, err error)
}

// Log is the replicated state. *cluster.Cluster is one, and says more about the methods.
type Log interface {
	cluster.Log
	HasMajority(g meta.GroupID) bool
}

// Accounts implements api.Accounts and api.Authenticator. Safe for concurrent use.
type Accounts struct {
	users
	tokens
	projects
	quotas
	authenticator
}

// New returns the accounts of a cluster.
func New(log Log, signer Signer) *Accounts {
	r, p, v := records{log}, newPasswords(), newVisits()
	return &Accounts{users{r, p}, tokens{r, p, signer, v}, projects{r}, quotas{r}, authenticator{r, signer, v, make(chan struct{}, maxCatchUps)}}
}

// records reads and changes the state.
type records struct{ log Log }

// catchUpTimeout limits how long a question waits for the changes that other hosts have made.
const catchUpTimeout = 2 * time.Second

// view calls f with the state that this host has applied.
func (r records) view(f func(*accounts.State)) error {
	return r.log.View(meta.GroupNamespace, func(s *meta.State) { f(s.Accounts()) })
}

// current is view after the changes so far, if a leader answers soon.
func (r records) current(ctx context.Context, f func(*accounts.State)) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = r.log.Read(retry.Look(ctx), meta.GroupNamespace, func(*meta.State) {}) // I2
	return r.view(f)
}

// propose applies an operation.
func (r records) propose(ctx context.Context, op meta.Op) error {
	if err := caller.MayChange(ctx); err != nil { // I4
		return err
	}
	_, err := r.log.Propose(retry.Ensure(ctx), meta.GroupNamespace, op)
	return err
}

// create is propose for a record that may be the first one. All hosts must know its kind before that.
func (r records) create(ctx context.Context, op meta.Op) error {
	if err := (meta.Command{Op: op}).Validate(); err != nil {
		return err
	}
	if _, err := r.log.Raise(retry.Ensure(ctx), meta.GroupNamespace, accounts.LevelFor(op)); err != nil {
		return err
	}
	return r.propose(ctx, op)
}

// user returns a user. Errors: ErrNotFound.
func (r records) user(ctx context.Context, name string) (u accounts.User, err error) {
	ok := false
	if err = r.current(ctx, func(s *accounts.State) { u, ok = s.User(name) }); err == nil && !ok {
		err = scstore.Hint(fmt.Errorf("user %q: %w", name, scstore.ErrNotFound), "list the users with scstore user ls, or add one with scstore user add")
	}
	return u, err
}

// project returns a project. Errors: ErrNotFound.
func (r records) project(ctx context.Context, name string) (p accounts.Project, err error) {
	ok := false
	if err = r.current(ctx, func(s *accounts.State) { p, ok = s.Project(name) }); err == nil && !ok {
		err = scstore.Hint(fmt.Errorf("project %q: %w", name, scstore.ErrNotFound), "list the projects with scstore project ls, or create one with scstore project create")
	}
	return p, err
}

func newID() (id accounts.ID) {
	rand.Read(id[:])
	return id
}
