package backup

import (
	"context"
	"errors"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
	"scstore/internal/backup/archive"
)

const (
	// claimKey, with the id of a target and a series, is the entry of the annex that says which host is sending a base.
	claimKey = "backup/claim/"
	// A claim ends when its host has not renewed it for claimLease.
	claimLease = 30 * time.Second
	claimPoll  = 200 * time.Millisecond
)

// claimBase is archive.WriteOptions.ClaimBase. Without it, a policy for many clones would make each host send their image.
func (a *attempt) claimBase(ctx context.Context, base archive.SeriesID) (release func(), err error) {
	st, key := a.job.state, claimKey+a.subject.place.ID+"/"+base.String()
	var seen uint64
	for since := time.Now(); ; {
		_, version := entry[meta.HostID](st, key)
		if version != seen {
			seen, since = version, time.Now()
		}
		if version == 0 || time.Since(since) > claimLease {
			if err := putEntry(ctx, st, key, version, &st.Here); err == nil {
				return st.holdClaim(ctx, key), nil
			} else if !errors.Is(err, scstore.ErrBusy) {
				return nil, err
			}
		}
		if !sleep(ctx, claimPoll) {
			return nil, context.Cause(ctx)
		}
	}
}

// holdClaim renews a claim until the caller releases it.
func (st *state) holdClaim(ctx context.Context, key string) (release func()) {
	replace := func(next *meta.HostID) {
		if host, version := entry[meta.HostID](st, key); host == st.Here {
			_ = putEntry(ctx, st, key, version, next) // at worst, another host waits for the lease or sends the base too
		}
	}
	holding, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for sleep(holding, claimLease/3) {
			replace(&st.Here)
		}
	})
	return func() {
		stop()
		renewing.Wait()
		replace(nil)
	}
}
