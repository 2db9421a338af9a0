package libvirt

import (
	"errors"
	"log/slog"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"scstore"
	"scstore/internal/storage/guests"
)

func TestOffers_ExpireAndAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &Offers{Guests: guests.Open(t.TempDir(), nil, slog.Default()), NameOf: func(string) (string, bool) { return "", false }}
		exports := make([]string, MaxOffers)
		for i := range exports {
			exports[i] = strconv.Itoa(i)
		}
		if err := o.add("web", exports); err != nil {
			t.Fatal(err)
		}
		time.Sleep(OfferSpan - time.Second)
		if err := o.add("db", []string{"more"}); !errors.Is(err, scstore.ErrBusy) || !o.admits(os.Getpid(), "7") {
			t.Errorf("before the offers expire, one more gets %v, or an earlier one is gone", err)
		}
		time.Sleep(2 * time.Second)
		if o.admits(os.Getpid(), "7") {
			t.Error("an offer has not expired")
		}
		if err := o.add("db", []string{"more"}); err != nil {
			t.Error(err)
		}
	})
}
