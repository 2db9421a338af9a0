package account

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/consensus/meta/accounts"
	"scstore/internal/api"
	"scstore/internal/base/wallclock"
)

// Without a majority no token can be recorded, and that is when people need to look. So a login then gives a visit: a
// token that only this process knows. No admin can list or revoke it, and this host may have missed a new password. That
// is why it is short, and never more than a reader's (I4).

const (
	// VisitLife is the life of a login without a majority.
	VisitLife = time.Hour
	// MaxVisits is how many of them a user has at one host. The oldest one is replaced.
	MaxVisits = 16
)

// visit is a login without a majority.
type visit struct {
	accounts.Token
	user     string
	id       accounts.ID
	password string // its stored form at the login
}

// visits are those of this host. Safe for concurrent use.
type visits struct {
	mu  sync.Mutex
	all map[accounts.Digest]visit
}

func newVisits() *visits { return &visits{all: map[accounts.Digest]visit{}} }

// begin returns a visit for a user whose password was checked.
func (vs *visits) begin(u accounts.User, t accounts.Token) api.UserToken {
	text, now := newText(), wallclock.Now()
	t.Digest, t.CreatedAtMs, t.ExpiresAtMs = sha256.Sum256([]byte(text)), now.UnixMilli(), now.Add(VisitLife).UnixMilli()
	vs.mu.Lock()
	defer vs.mu.Unlock()
	maps.DeleteFunc(vs.all, func(_ accounts.Digest, v visit) bool { return expired(v.Token) })
	own := slices.DeleteFunc(slices.Collect(maps.Values(vs.all)), func(v visit) bool { return v.user != u.Name })
	if len(own) >= MaxVisits {
		delete(vs.all, slices.MinFunc(own, func(a, b visit) int { return int(a.CreatedAtMs - b.CreatedAtMs) }).Digest)
	}
	v := visit{t, u.Name, u.ID, u.Password}
	vs.all[t.Digest] = v
	out := v.describe()
	out.Text = text
	return out
}

func (v visit) describe() api.UserToken {
	out := describeToken(v.user, v.Token)
	out.ReadOnly = true
	return out
}

func (vs *visits) find(digest accounts.Digest) (visit, bool) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	v, ok := vs.all[digest]
	return v, ok
}

func (vs *visits) end(digest accounts.Digest) {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	delete(vs.all, digest)
}

// passIn returns what a visit is worth in a state: nothing once its user is gone or has another password.
func (v visit) passIn(s *accounts.State) pass {
	u, ok := s.User(v.user)
	if !ok || u.ID != v.id || u.Password != v.password {
		return pass{}
	}
	var roles []accounts.Membership
	for _, m := range u.Roles {
		if m.Role != scstore.RoleMonitor {
			m.Role = scstore.RoleReader
		}
		roles = append(roles, m)
	}
	return pass{Token: v.Token, user: u.Name, rights: rightsOf(s, roles), visit: true}
}

// onlyLooks returns the answer to all else that a visit asks for.
func (r records) onlyLooks() error {
	if !r.log.HasMajority(meta.GroupNamespace) {
		return scstore.Hint(fmt.Errorf("this login is read-only: %w", scstore.ErrNoMajority), "nothing was changed; bring the other hosts back, and log in again")
	}
	return scstore.Hint(fmt.Errorf("this login was made without a quorum, and is read-only: %w", scstore.ErrDenied), "log in again")
}
