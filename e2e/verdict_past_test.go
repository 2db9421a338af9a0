package e2e_test

import (
	"context"
	"errors"
	"slices"
	"time"

	"scstore/internal/api"
)

const brokenPoint = "a restore point has a content that its time has not seen"

func (w *trial) keepHistory(name string) {
	w.command("history", name, func(ctx context.Context, c *api.Client) error {
		_, err := c.SetHistory(ctx, api.SetHistory{Name: name, Policy: &api.HistoryPolicy{KeepMs: time.Hour.Milliseconds()}})
		return err
	})
}

// lookBack gives a ward a history under load, and reads it.
func (w *trial) lookBack(v *ward, d time.Duration) {
	w.keepHistory(v.name)
	w.work(d)
	w.expectPoints(v, v.host)
}

// expectPoints reads the newest restore points that a host is said to have. Each has to show all disks in one state of the
// state log, which was not made after the point's time.
func (w *trial) expectPoints(v *ward, host string) {
	h, err := w.clients[host].History(w.ctx, api.HistoryQuery{Name: v.name})
	if err != nil || v.torn {
		return
	}
	points := slices.DeleteFunc(h.Points, func(p api.RestorePoint) bool { return !slices.Contains(p.Hosts, placeOf(host)) })
	for _, p := range points[:max(len(points)-1, 0)][max(len(points)-6, 0):] { // the last may be of a torn successor
		s, err := w.open(w.ctx, host, v, "@"+p.Name, false)
		if err != nil { // a takeover may have left it out meanwhile
			w.note("%s@%s at %s: %v", v.name, p.Name, host, err)
			w.tally.add("restore points that were gone")
			continue
		}
		s.close()
		w.tally.add("restore points read")
		v.mu.Lock()
		seen := slices.ContainsFunc(v.entries, func(e stateEntry) bool { return e.after == s.picture && !e.sent.After(p.At) })
		if v.mu.Unlock(); !seen {
			w.broken(brokenPoint, "%s@%s at %s", v.name, p.Name, host)
		}
	}
}

// undelete removes a ward with its disks, and brings it back. It has to have all writes, and to keep its promises.
func (w *trial) undelete(v *ward) {
	check(w.t, w.inspect(v, false))
	req := api.Undelete{Kind: api.SubjectVolume, Name: v.name}
	w.command("remove and undelete", v.name, func(ctx context.Context, c *api.Client) (err error) {
		if v.isVM() {
			req.Kind = api.SubjectVM
			_, err = c.RemoveVM(ctx, v.name, api.RemoveOptions{})
		}
		for i := 0; i < len(v.disks) && err == nil; i++ { // one with snapshots is refused
			_, err = c.Remove(ctx, api.KindVolume, v.disks[i], api.RemoveOptions{})
		}
		_, failed := c.Undelete(ctx, req)
		return errors.Join(err, failed)
	})
	v.steady = false
	check(w.t, w.inspect(v, true))
}

// drill boots a clone of the VM while its client writes. Its disks have no system, so no guest answers.
func (w *trial) drill() {
	v := w.wards[0]
	w.work(0)
	w.command("drill", v.name, func(ctx context.Context, c *api.Client) error {
		r, err := c.Drill(ctx, v.name, api.Drill{WithinMs: 1})
		if w.note("%+v", r); r.Passed {
			w.broken(brokenCommand, "%s has passed a drill without a guest", v.name)
		}
		return err
	})
	check(w.t, w.inspect(v, true))
}
