package problem

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"scstore/internal/api"
)

// Rediscovery is how long a host needs after its start, with the current state of the cluster, to find all problems again.
const Rediscovery = 2 * time.Minute

const endPrefix = "no longer: "

// alertKey identifies a problem in the events, which do not have its Key.
type alertKey struct{ code, about string }

// Unended collects the alerts that one host has begun and nobody has ended. A board lives in memory, so only the events
// know what an earlier process has announced.
type Unended struct {
	host  string
	begun map[alertKey]api.Event
}

// NewUnended returns an empty collection for the host with a name.
func NewUnended(host string) *Unended { return &Unended{host, map[alertKey]api.Event{}} }

// Add takes the next event.
func (u *Unended) Add(e api.Event) {
	key := alertKey{e.Fields["code"], e.Subject}
	switch state := e.Fields["state"]; {
	case e.Kind != api.EventAlert || key.code == "":
	case state == "begun" && e.Host == u.host:
		u.begun[key] = e
	case state == "ended" && (e.Host == u.host || strings.TrimPrefix(e.Text, endPrefix) == u.begun[key].Text):
		delete(u.begun, key) // a new owner announces the end of a volume's problem
	}
}

// EndFormer announces the end of the alerts that an earlier process has begun, and whose problems this one does not have.
func (b *Board) EndFormer(ctx context.Context, u *Unended) {
	over := maps.Clone(u.begun)
	b.mu.Lock()
	for _, entries := range b.sources {
		for _, e := range entries {
			delete(over, alertKey{e.Code, e.About})
		}
	}
	b.mu.Unlock()
	byNumber := func(x, y api.Event) int { return cmp.Compare(x.Number, y.Number) }
	for _, e := range slices.SortedFunc(maps.Values(over), byNumber) {
		fields := map[string]string{"state": "ended", "code": e.Fields["code"]}
		b.tell(ctx, api.Event{Kind: api.EventAlert, Subject: e.Subject, Text: endPrefix + e.Text, Fields: fields})
	}
}
