package audit

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"scstore"
	"scstore/internal/api"
)

// Anybody can fail to log in. So that this cannot displace other events, a host tells MaxFailedLogins at once, and
// then one in each failedLoginPeriod.
const (
	MaxFailedLogins   = 10
	failedLoginPeriod = 10 * time.Second
)

type failedLogins struct {
	limit  *rate.Limiter
	untold atomic.Int64
}

func newFailedLogins() *failedLogins {
	return &failedLogins{limit: rate.NewLimiter(rate.Every(failedLoginPeriod), MaxFailedLogins)}
}

func (r *recorder) Login(ctx context.Context, req api.Login, address string) (api.UserToken, error) {
	v, err := r.Calls.Login(ctx, req, address)
	if !errors.Is(err, scstore.ErrDenied) && !errors.Is(err, scstore.ErrBusy) {
		return v, err
	}
	if r.logins.untold.Add(1); r.logins.limit.Allow() {
		users, _ := r.Users(ctx) // without them, the name is left out
		if !slices.ContainsFunc(users, func(u api.User) bool { return u.Name == req.User }) {
			req.User = "(unknown)" // it may be a password
		}
		failures := strconv.FormatInt(r.logins.untold.Swap(0), 10)
		r.record(ctx, nil, api.Change{Kind: api.EventAccount, Subject: req.User, What: "has failed to log in", Fields: []string{"address", address, "failures", failures}})
	}
	return v, err
}
