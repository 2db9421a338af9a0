package logging

import (
	"cmp"
	"slices"
	"strings"
	"sync"
)

// recent has the latest lines, in two rings.
type recent struct {
	mu           sync.Mutex
	count        uint64
	debug, other ring
}

type ring struct {
	lines []line
	bytes int
}

type line struct {
	number uint64 // orders the lines of both rings, also if the clock is set back
	text   string
}

// all returns the lines in the order in which they were logged.
func (r *recent) all() []line {
	r.mu.Lock()
	lines := slices.Concat(r.debug.lines, r.other.lines)
	r.mu.Unlock()
	slices.SortFunc(lines, func(a, b line) int { return cmp.Compare(a.number, b.number) })
	return lines
}

// ringWriter adds to one of the rings. The handlers of slog write each line with one call.
type ringWriter struct {
	recent   *recent
	ring     *ring
	maxBytes int
}

func (w ringWriter) Write(p []byte) (int, error) {
	const cut = " [cut]\n"
	text := string(p[:min(len(p), MaxLineBytes)])
	if len(p) > MaxLineBytes {
		text = strings.ToValidUTF8(text[:MaxLineBytes-len(cut)], "") + cut
	}
	w.recent.mu.Lock()
	defer w.recent.mu.Unlock()
	w.recent.count++
	r := w.ring
	r.lines = append(r.lines, line{w.recent.count, text})
	r.bytes += len(text)
	for r.bytes > w.maxBytes {
		r.bytes -= len(r.lines[0].text)
		r.lines[0] = line{}
		r.lines = r.lines[1:]
	}
	return len(p), nil
}
