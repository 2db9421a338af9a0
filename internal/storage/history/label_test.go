package history

import (
	"errors"
	"testing"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/base/wallclock"
	"scstore/internal/cluster"
	"scstore/internal/control"
)

// otherHost is a cluster of which only the status of one other host is known.
type otherHost struct {
	control.Membership
	status cluster.HostStatus
}

func (o otherHost) Status() cluster.Status {
	o.status.Host = meta.Host{Disk: "other", Name: "b1"}
	return cluster.Status{Hosts: []cluster.HostStatus{o.status}}
}

func TestCheckUnlocked_DoesNotRelyOnThisHostsClockAlone(t *testing.T) {
	over := Label{LockedUntilMs: wallclock.Now().Add(-time.Hour).UnixMilli()}
	for name, c := range map[string]struct {
		other cluster.HostStatus
		want  error
	}{
		"agrees":           {cluster.HostStatus{Reachable: true, Heard: true}, nil},
		"is days behind":   {cluster.HostStatus{Reachable: true, Heard: true, Skew: -72 * time.Hour}, scstore.ErrDenied},
		"is not known yet": {cluster.HostStatus{Reachable: true}, scstore.ErrBusy},
		"is switched off":  {cluster.HostStatus{}, nil},
	} {
		sweeper := New(Options{Here: "here", Log: otherHost{status: c.other}}).Sweeper
		if err := sweeper.CheckUnlocked(over); !errors.Is(err, c.want) {
			t.Errorf("the other host's clock %s: got %v, want %v", name, err, c.want)
		}
	}
}
