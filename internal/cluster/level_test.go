package cluster

import (
	"context"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/reach"
	"scstore/propagate/quicnet"
)

// A group gets the rules of a later release once every host knows them, and not before.
func TestRaise_WaitsForTheLastHost(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b, c := w.three()
		w.eventually("the hosts know each other's addresses", func() bool { return a.c.Answers(t.Context(), c.id()) })
		raise := func(h *host) (bool, error) {
			return h.c.Raise(within(t, time.Minute), meta.GroupNamespace, meta.MaxLevel)
		}

		c.c.net.Answer(quicnet.KindHello, func(context.Context, quicnet.Peer, []byte) ([]byte, error) { return nil, nil }) // as release 0.1 does
		_, err := raise(a)
		wantErr(t, "with a host of an earlier release", err, scstore.ErrBusy)
		w.wan.setCut(true, c)
		_, err = raise(b)
		wantErr(t, "with a host that does not answer", err, scstore.ErrBusy)
		w.wan.setCut(false, c)
		c.c.net.Answer(quicnet.KindHello, reach.AnswerHello)

		for i, want := range []bool{true, false} {
			w.eventually("all hosts answer", func() bool {
				raised, err := raise(b)
				if err == nil && raised != want {
					t.Errorf("call %d: raised %v, want %v", i+1, raised, want)
				}
				return err == nil
			})
		}
		w.stop(c)
		w.open(c, nil)
		for _, h := range w.hosts {
			w.eventually("every host has the level", func() (ok bool) {
				if err := h.c.View(meta.GroupNamespace, func(s *meta.State) { ok = s.Level() == meta.MaxLevel }); err != nil {
					t.Fatal(err)
				}
				return ok
			})
		}
	})
}
