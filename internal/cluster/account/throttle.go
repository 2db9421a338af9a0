package account

import (
	"fmt"
	"net/netip"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"scstore"
	"scstore/consensus/meta/accounts"
)

// After some wrong passwords, each further one doubles the pause before the next attempt, from one second.
const (
	freeForUser    = 5
	freeForAddress = 20 // people share addresses
	maxPause       = 64 * time.Second
	forgetAfter    = time.Hour // without a wrong password
	maxRemembered  = 1 << 14   // users, and addresses
)

// attempt says who tries a password.
type attempt struct{ user, address string }

// newAttempt takes the client's HOST:PORT. Addresses of one IPv6 subnet count as one.
func newAttempt(user, address string) attempt {
	try := attempt{user: strings.Clone(user[:min(len(user), accounts.MaxNameBytes+1)]), address: "this machine"}
	if from, err := netip.ParseAddrPort(address); err == nil {
		ip := from.Addr().Unmap()
		if try.address = ip.String(); ip.Is6() {
			try.address = netip.PrefixFrom(ip, 64).Masked().String()
		}
	}
	return try
}

// failures are the wrong passwords of a user, or from an address.
type failures struct {
	count int
	last  time.Time
}

// pause returns the time until the next attempt.
func (f failures) pause(free int) time.Duration {
	if f.count < free {
		return 0
	}
	return min(time.Second<<min(f.count-free, 16), maxPause) - time.Since(f.last)
}

// throttle slows down the guessing of passwords at this host. allow may be called at any time, the other
// methods one at a time.
type throttle struct{ users, addresses *lru.Cache[string, failures] }

func newThrottle() *throttle {
	users, _ := lru.New[string, failures](maxRemembered) // the size is valid
	addresses, _ := lru.New[string, failures](maxRemembered)
	return &throttle{users, addresses}
}

// allow refuses an attempt that comes too soon. Errors: ErrBusy.
func (t *throttle) allow(try attempt) error {
	user, _ := t.users.Get(try.user)
	address, _ := t.addresses.Get(try.address)
	if pause := max(user.pause(freeForUser), address.pause(freeForAddress)); pause > 0 {
		return scstore.Hint(fmt.Errorf("too many wrong passwords: %w", scstore.ErrBusy), "try again in %s", pause.Truncate(time.Second)+time.Second)
	}
	return nil
}

// failed counts a wrong password.
func (t *throttle) failed(try attempt) {
	count := func(all *lru.Cache[string, failures], key string) {
		f, _ := all.Get(key)
		if time.Since(f.last) > forgetAfter {
			f.count = 0
		}
		all.Add(key, failures{f.count + 1, time.Now()})
	}
	count(t.users, try.user)
	count(t.addresses, try.address)
}

// passed forgives the user. It does not forgive the address, which may guess for other users.
func (t *throttle) passed(try attempt) { t.users.Remove(try.user) }
