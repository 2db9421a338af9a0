package archive

import (
	"sync"
	"time"
)

// Grace is how long a process has to see an attempt or a hold unchanged before it takes it for abandoned.
const Grace = 24 * time.Hour

// maxWatchedSeries limits the series that a watch remembers. The others keep their leftovers for longer.
const maxWatchedSeries = 1 << 14

// watch measures, by the monotonic clock of this process, for how long things have shown no sign of life. No other clock
// has a say in that. It is safe for concurrent use.
type watch struct {
	mu     sync.Mutex
	series map[SeriesID]map[string]sighting
}

type sighting struct {
	sign  string
	since time.Time
}

// silent takes the present signs of life of a series by their names, and returns the names of those that have not changed for Grace.
func (w *watch) silent(series SeriesID, signs map[string]string) map[string]bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	silent, sightings := map[string]bool{}, map[string]sighting{}
	for name, sign := range signs {
		seen, known := w.series[series][name]
		if !known || seen.sign != sign {
			seen = sighting{sign, time.Now()}
		}
		sightings[name] = seen
		silent[name] = time.Since(seen.since) >= Grace
	}
	delete(w.series, series)
	if len(sightings) > 0 && len(w.series) < maxWatchedSeries {
		w.series[series] = sightings
	}
	return silent
}
