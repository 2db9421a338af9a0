package volumes

import (
	"context"
	"errors"
	"testing"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/cluster/peers"
)

// failingHosts send packets all the time, and answer with an error.
type failingHosts struct {
	Hosts
	err   error
	heard uint64
}

func (h *failingHosts) Heard(meta.HostID) uint64 { h.heard++; return h.heard }

func (h *failingHosts) At(context.Context, meta.HostID) (peers.Host, error) { return nil, h.err }

// A new file of a host that runs seems to be empty only if that host does not know the question.
func TestPublishAt_HidesNoError(t *testing.T) {
	for answer, want := range map[error]error{
		scstore.ErrVersion: nil, scstore.ErrNotFound: nil,
		scstore.ErrBusy: scstore.ErrNoMajority, scstore.ErrClosed: scstore.ErrNoMajority,
		scstore.ErrNoSpace: scstore.ErrNoSpace,
	} {
		v := &FileVolumes{state: &state{Hosts: &failingHosts{err: answer}}}
		if has, err := v.publishAt(t.Context(), meta.Host{}, scstore.VolumeID{}); has || !errors.Is(err, want) {
			t.Errorf("for %v: content %v, %v; want %v", answer, has, err, want)
		}
	}
}
