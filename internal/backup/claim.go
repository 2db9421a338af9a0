package backup

import (
	"context"
	"errors"
	"sync"
	"time"

	"scstore"
	"scstore/consensus/meta"
)

const (
	// claimKey, with the id of a target and a name, is the entry of the annex that says which host has claimed that name.
	claimKey = "backup/claim/"
	// A claim ends when its host has not renewed it for claimLease.
	claimLease = 30 * time.Second
	claimPoll  = 50 * time.Millisecond
)

// claims lets the hosts of a cluster take turns at a target: to send a base, to prune a series, or to change an index.
type claims struct {
	state *state

	mu   sync.Mutex      // is a leaf
	held map[string]bool // by this process, also while it waits for another host
}

// claim is archive.Options.Claim for the target with an id.
func (c *claims) claim(ctx context.Context, targetID, name string) (release func(), err error) {
	key := claimKey + targetID + "/" + name
	for !c.setHeld(key, true) {
		if !sleep(ctx, claimPoll) {
			return nil, context.Cause(ctx)
		}
	}
	if err := c.take(ctx, key); err != nil {
		c.setHeld(key, false)
		return nil, err
	}
	holding, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for sleep(holding, claimLease/3) {
			c.replace(ctx, key, &c.state.Here)
		}
	})
	return func() {
		stop()
		renewing.Wait()
		soon, cancel := context.WithTimeout(context.WithoutCancel(ctx), currentTimeout)
		defer cancel()
		c.replace(soon, key, nil)
		c.setHeld(key, false)
	}, nil
}

// setHeld reports whether it has changed anything.
func (c *claims) setHeld(key string, held bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	was := c.held[key]
	if held {
		c.held[key] = true
	} else {
		delete(c.held, key)
	}
	return was != held
}

// take enters this host in the log. An entry that names it already is from before its restart.
func (c *claims) take(ctx context.Context, key string) error {
	var seen uint64
	for since := time.Now(); ; {
		host, version := entry[meta.HostID](c.state, key)
		if version != seen {
			seen, since = version, time.Now()
		}
		if version == 0 || host == c.state.Here || time.Since(since) > claimLease {
			if err := putEntry(ctx, c.state, key, version, &c.state.Here); !errors.Is(err, scstore.ErrBusy) {
				return err
			}
		}
		if !sleep(ctx, claimPoll) {
			return context.Cause(ctx)
		}
	}
}

func (c *claims) replace(ctx context.Context, key string, next *meta.HostID) {
	if host, version := entry[meta.HostID](c.state, key); host == c.state.Here {
		_ = putEntry(ctx, c.state, key, version, next) // at worst, another host waits for the lease or does the same work
	}
}
