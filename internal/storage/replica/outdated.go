package replica

import (
	"context"

	"scstore"
	"scstore/internal/storage/replica/core"
)

// outdatedCopy is the complete position of a copy that no placement asks for, while the map of a newer one is here. A
// volume that returns to a former owner finds one.
type outdatedCopy struct {
	r        *Replica
	at       scstore.Position
	replaced int64 // the bytes that only it shows
}

// giveUpOutdated gives up the outdated copies of arriving volumes, unless that would free less than is needed. Their
// unchanged blocks stay. A crash or a failed move leaves a copy that lacks blocks, and the owner has those.
func giveUpOutdated(ctx context.Context, arriving []*Replica, neededBytes int64) {
	var copies []outdatedCopy
	for _, r := range arriving {
		c, err := findOutdated(ctx, r)
		if err != nil {
			r.set.log.Warn("cannot count the data of an outdated copy", "volume", r.id, "err", err)
		} else if c.replaced > 0 && neededBytes > 0 {
			copies = append(copies, c)
			neededBytes -= c.replaced
		}
	}
	if neededBytes > 0 {
		return
	}
	for _, c := range copies {
		if err := c.giveUp(ctx); err != nil {
			c.r.set.log.Warn("an outdated copy stays", "volume", c.r.id, "err", err)
			return
		}
	}
}

// findOutdated returns the zero value if the replica has no outdated copy that may go. Replica.mu is not held.
func findOutdated(ctx context.Context, r *Replica) (outdatedCopy, error) {
	c := outdatedCopy{r: r}
	r.mu.Lock()
	t := r.table
	v, err := r.view()
	if err == nil {
		h, _ := r.retain(&v)
		c.at = core.Outdated(&v, h)
	}
	r.mu.Unlock()
	if c.at == (scstore.Position{}) {
		return outdatedCopy{}, err
	}
	missing, err := t.RemoteIn(ctx, t.Blocks())
	if err != nil {
		return outdatedCopy{}, err
	}
	replaced, err := r.follower.onlyAt(ctx, c.at, missing)
	c.replaced = bytesOf(replaced)
	return c, err
}

// giveUp waits until the log has released the position, and the review has removed it.
func (c outdatedCopy) giveUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepPatience)
	defer cancel()
	r := c.r
	r.mu.Lock()
	r.copy.Yield(c.at)
	r.mu.Unlock()
	r.scheduleReview()
	return r.wait(ctx, func() (bool, error) { return !r.table.Shows(c.at), nil })
}
