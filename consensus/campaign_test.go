package consensus_test

import (
	"testing"
	"time"
)

// The order to campaign arrives together with the news that the last entry is decided, so the successor has not applied
// that entry yet. The transfer must not wait for an election time.
func TestTransferLeader_RightAfterAnEntryIsQuick(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		w.begin()
		for n := range 9 {
			from, to := w.leader(), w.hosts[n%3]
			w.propose(from, createVolume(n+1))
			began := time.Now()
			if err := from.c.TransferLeader(t.Context(), theGroup, to.disk); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > 400*time.Millisecond {
				t.Errorf("transfer %d took %v", n, took)
			}
			time.Sleep(time.Second)
		}
	})
}
