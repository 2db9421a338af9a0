package account

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
)

func TestHash_NamesItsCost(t *testing.T) {
	if want := fmt.Sprintf("$argon2id$v=19$m=%d,t=%d,p=1$", hashKiB, hashPasses); hashPrefix != want {
		t.Errorf("got %s, want %s", hashPrefix, want)
	}
}

// A thousand wrong passwords come at once: for one user from many addresses, or the other way round.
func TestPasswords_GuessingIsSlowedDown(t *testing.T) {
	for checked, guess := range map[int32]func(i int) attempt{
		freeForUser:    func(i int) attempt { return newAttempt("ann", fmt.Sprintf("[2001:db8:%d::1]:1", i)) },
		freeForAddress: func(i int) attempt { return newAttempt(fmt.Sprint("user", i), fmt.Sprintf("[2001:db8::%d]:1", i)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			p, ctx := newPasswords(), t.Context()
			stored, err := p.hash(ctx, "correct horse")
			if err != nil {
				t.Fatal(err)
			}
			var denied atomic.Int32
			var all sync.WaitGroup
			for i := range 1000 {
				all.Go(func() {
					if err := p.check(ctx, guess(i), "wrong", stored); errors.Is(err, scstore.ErrDenied) {
						denied.Add(1)
					} else if !errors.Is(err, scstore.ErrBusy) {
						t.Errorf("guess %d: %v", i, err)
					}
				})
			}
			if all.Wait(); denied.Load() != checked {
				t.Errorf("%d were checked, want %d", denied.Load(), checked)
			}
			if err := p.check(ctx, newAttempt("bob", "192.0.2.1:1"), "correct horse", stored); err != nil {
				t.Errorf("another user at another address: %v", err)
			}
			if err := p.check(ctx, guess(0), "correct horse", stored); !errors.Is(err, scstore.ErrBusy) {
				t.Errorf("the right password during the pause: %v", err)
			}
			time.Sleep(time.Second)
			if err := p.check(ctx, guess(0), "correct horse", stored); err != nil {
				t.Errorf("the right password after it: %v", err)
			}
		})
	}
}

func TestThrottle_AThousandGuessesTakeHours(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wrong, begun := newThrottle(), time.Now()
		for i := range 1000 {
			try := attempt{"ann", fmt.Sprint(i)}
			for wrong.allow(try) != nil {
				time.Sleep(time.Second)
			}
			wrong.failed(try)
		}
		if took := time.Since(begun); took < 17*time.Hour || took > 1000*maxPause {
			t.Errorf("they took %s", took)
		}
	})
}

func TestPasswords_AUserWithoutOneCannotLogIn(t *testing.T) {
	if err := newPasswords().check(t.Context(), attempt{}, "", ""); !errors.Is(err, scstore.ErrDenied) {
		t.Errorf("got %v, want ErrDenied", err)
	}
}
