package failover

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"scstore/internal/api"
	"scstore/internal/base/shell"
)

// warnings collects the names to which each warning applies, because one silent host may concern a thousand volumes. It is safe for
// concurrent use.
type warnings struct {
	mu    sync.Mutex
	names map[string][]string
}

func (w *warnings) add(name, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.names == nil {
		w.names = map[string][]string{}
	}
	w.names[text] = append(w.names[text], name)
}

// addPromote adds what the promote of one volume warns of. lost has the names of the hosts that the user has given up.
func (w *warnings) addPromote(r api.PromoteReport, lost []string) {
	others := slices.DeleteFunc(slices.Clone(r.SilentInSync), func(host string) bool { return slices.Contains(lost, host) })
	if hosts := strings.Join(others, " or "); hosts != "" && r.DryRun {
		w.add(r.Volume, "flushed writes may be left out; to keep them all, start host "+hosts+" first")
	} else if hosts != "" {
		w.add(r.Volume, "flushed writes may have been left out, because host "+hosts+" did not answer")
	}
	if r.Degraded {
		w.add(r.Volume, "a copy is out of sync, and flushes succeed without it until it catches up, even with --degrade-after never")
	}
	for _, text := range r.Warnings {
		w.add(r.Volume, text)
	}
}

// sentences returns each warning once, behind its names.
func (w *warnings) sentences() (list []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, text := range slices.Sorted(maps.Keys(w.names)) {
		list = append(list, shell.Some(slices.Sorted(slices.Values(w.names[text])))+": "+text)
	}
	return list
}
