package problem

import (
	"cmp"
	"slices"
	"time"
)

// inheritedFor is how long the problems from before a restart have to be reported again. Their sources may need a quorum for that.
const inheritedFor = time.Hour

// Announced is a problem whose beginning has become an event. It is stored as JSON, so the names of its fields there must not change.
type Announced struct {
	Code  string `json:"code"`
	About string `json:"about"`
	Key   string `json:"key,omitempty"`
	Event string `json:"event"`
}

// Inherit takes what Announced has returned before a restart. Those problems go on without another event.
func (b *Board) Inherit(list []Announced) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inherited, b.inheritedAt = map[identity]string{}, time.Now()
	for _, a := range list {
		if i := slices.IndexFunc(catalogue, func(k *Kind) bool { return k.Code == a.Code }); i >= 0 {
			b.inherited[identity{catalogue[i], a.About, a.Key}] = a.Event
		}
	}
}

// Announced returns the problems that this host has announced, in a fixed order.
func (b *Board) Announced() (list []Announced) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if time.Since(b.inheritedAt) > inheritedFor {
		clear(b.inherited)
	}
	for id, event := range b.inherited {
		list = append(list, Announced{id.kind.Code, id.about, id.key, event})
	}
	for _, entries := range b.sources {
		for _, e := range entries {
			if e.announced != "" && !e.Quiet {
				list = append(list, Announced{e.Code, e.About, e.Key, e.announced})
			}
		}
	}
	slices.SortFunc(list, func(x, y Announced) int {
		return cmp.Or(cmp.Compare(x.Code, y.Code), cmp.Compare(x.About, y.About), cmp.Compare(x.Key, y.Key))
	})
	return list
}
