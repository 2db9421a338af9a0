package backup

import (
	"sync"
	"time"

	"scstore/internal/api"
)

// rateWindow is about how far the rate of a transfer looks back.
const rateWindow = 10 * time.Second

// gauge has the progress of a transfer. It is safe for concurrent use.
type gauge struct {
	tell func(done, total int64) // may be nil

	mu           sync.Mutex
	done, total  int64
	older, newer sample
}

type sample struct {
	at   time.Time
	done int64
}

func (g *gauge) set(done, total int64) {
	if g.tell != nil {
		g.tell(done, total)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if now := (sample{time.Now(), done}); g.total == 0 || done < g.done {
		g.older, g.newer = now, now
	} else if now.at.Sub(g.newer.at) >= rateWindow {
		g.older, g.newer = g.newer, now
	}
	g.done, g.total = done, total
}

// read returns nil until the total is known.
func (g *gauge) read() *api.Transfer {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.total == 0 {
		return nil
	}
	t := &api.Transfer{DoneBytes: g.done, TotalBytes: g.total, BytesPerSecond: (g.done - g.older.done) * 1000 / max(time.Since(g.older.at).Milliseconds(), 1)}
	if t.BytesPerSecond > 0 {
		t.LeftMs = (g.total - g.done) * 1000 / t.BytesPerSecond
	}
	return t
}
