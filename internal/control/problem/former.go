package problem

import (
	"cmp"
	"context"
	"fmt"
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

// EventReader reads the recorded events in their order.
type EventReader func(ctx context.Context, which api.EventFilter, each func(api.Event) error) error

// unended returns the alerts that a host has begun and nobody has ended.
func unended(ctx context.Context, host string, events EventReader) (map[alertKey]api.Event, error) {
	begun := map[alertKey]api.Event{}
	err := events(ctx, api.EventFilter{Kind: api.EventAlert}, func(e api.Event) error {
		key := alertKey{e.Fields["code"], e.Subject}
		switch state := e.Fields["state"]; {
		case key.code == "":
		case state == "begun" && e.Host == host:
			begun[key] = e
		case state == "ended" && (e.Host == host || strings.TrimPrefix(e.Text, endPrefix) == begun[key].Text):
			delete(begun, key) // a new owner announces the end of a volume's problem
		}
		return nil
	})
	return begun, err
}

// EndFormer announces the end of the alerts that an earlier process of a host has begun, and whose problems this one does
// not have. A board lives in memory, so only the events know what that process has announced.
func (b *Board) EndFormer(ctx context.Context, host string, events EventReader) error {
	over, err := unended(ctx, host, events)
	if err != nil {
		return fmt.Errorf("read the earlier alerts: %w", err)
	}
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
	return nil
}
